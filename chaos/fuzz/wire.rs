//! Fuzz targets for frames and messages: WebSockets and SPDY from kubectl, commands and snapshots from other masters,
//! refusals of agents, tokens and signing requests.

use std::sync::LazyLock;

use agent::Decoders;
use apiserver::decoders;
use bytes::BytesMut;
use identity::service_account::{Claims, ISSUER};
use identity::{JoinToken, KeyRing, SigningRequest, bootstrap};
use jiff::Timestamp;
use rcgen::{CertificateParams, CustomExtension, KeyPair};
use spdy::Limits;
use spdy::codec::Decoder;
use spdy::frame::Frame;
use spdy::portforward::StreamRequest;
use spdy::remotecommand::SizeDecoder;
use state::{Command, Row, State, Table};

pub const CHANNELS: &[&[u8]] = &[
    b"\0ls\n",
    b"\xff\0",
    b"\x04{\"Width\":80,\"Height\":24}",
    b"\x07{\"Width\":80,\"Height\":24}\n {\"Width\":81,\"Height\":25}\n[]",
];
pub const SPDY: &[&[u8]] = &[
    // A DATA frame, SETTINGS, PING, GOAWAY, and the beginning of a SYN_STREAM.
    b"\x07\0\0\0\x01\x01\0\0\x02hi\x80\x03\0\x04\0\0\0\x0c\0\0\0\x01\0\0\0\x04\0\0\0\x64\x80\x03\0\x06\0\0\0\x04\0\0\0\x01",
    b"\x05\x80\x03\0\x07\0\0\0\x08\0\0\0\x01\0\0\0\0\x80\x03\0\x01\x01\0\0\x12\0\0\0\x01\0\0\0\0\0\0\x78\xbb\xe3\xc6\xa7\xc2\x02",
    // The two streams of a forwarded connection; their headers are not compressed, so that they can be changed.
    b"\xff\x80\x03\0\x01\0\0\0P\0\0\0\x01\0\0\0\0\0\0x\xbb\xe3\xc6\xa7\xc2\0;\0\xc4\xff\0\0\0\x03\0\0\0\x0astreamtype\0\0\0\x05error\0\0\0\x04port\0\0\0\x0280\0\0\0\x09requestid\0\0\0\x010\
\x80\x03\0\x01\0\0\0I\0\0\0\x03\0\0\0\0\0\0\0:\0\xc5\xff\0\0\0\x03\0\0\0\x0astreamtype\0\0\0\x04data\0\0\0\x04port\0\0\0\x0280\0\0\0\x09requestid\0\0\0\x010",
];
pub const COMMAND: &[&[u8]] = &[
    // Puts a ConfigMap where there is none, and removes it.
    b"\x01\0\x01\x07\x01\x01n\x05\x02\0\nconfigmaps\x01d\x01a\x03\nnamespaces\0\x01d\x02\0\nconfigmaps\x01d\x01a\x01u\0\0\0\0\0\0X{\"apiVersion\":\"v1\",\"kind\":\"ConfigMap\",\"metadata\":{\"name\":\"a\",\"namespace\":\"d\",\"uid\":\"u\"}}2\x01\nconfigmaps\x01d\x01a",
    // Master 3 leads.
    &[1, 1, 3, 1],
];
pub const SNAPSHOT: &[&[u8]] = &[
    // A ConfigMap that was changed once, both changes, the answer to one, and the machine's counters.
    b"\0\x0ftconfigmaps\0d\0a\0\x01\nconfigmaps\x01d\x01a\x01\x02\x01u\0\0\0\0\0\0X{\"apiVersion\":\"v1\",\"kind\":\"ConfigMap\",\"metadata\":{\"name\":\"a\",\"namespace\":\"d\",\"uid\":\"u\"}}2\x01\x08\x86\0\0\0\0\0\0\0\x02\x01\x05\nconfigmaps\x01d\x01a\0\x01\nconfigmaps\x01d\x01a\x01\x01\x01u\0\0\0\0\0\0X{\"apiVersion\":\"v1\",\"kind\":\"ConfigMap\",\"metadata\":{\"name\":\"a\",\"namespace\":\"d\",\"uid\":\"u\"}}2\x01\x08\x13\0\0\0\0\0\0\0\x01\x01\x04\nconfigmaps\x01d\x01a\0\0\x02\x08\x06\0\0\0\0\0\0\0\0\x01\x07\x05\0\x01\x02\x03\x07'machine\x01\x02\0\x01\x01\x01\tcccccccccccccccccccccccccccccccc",
];
pub const REFUSAL: &[&[u8]] = &[
    br#"{"apiVersion":"v1","kind":"Status","metadata":{},"status":"Failure","message":"too many sessions","code":503,"reason":"ServiceUnavailable"}"#,
    b"404 page not found\n",
];
pub const TOKEN: &[&[u8]] = &[
    br#"{"aud":["https://kubernetes.default.svc.cluster.local"],"exp":9999999999,"iat":1,"iss":"https://kubernetes.default.svc.cluster.local","jti":"a",
"kubernetes.io":{"namespace":"a","serviceaccount":{"name":"b","uid":"c"},"pod":{"name":"d","uid":"e"}},"nbf":1,"sub":"system:serviceaccount:a:b"}"#,
    b"barque-node-abcdef-0123456789abcdef-0123",
    b"abcdef.0123456789abcdef",
    // {"alg":"ES256","kid":"a"}, {} and a byte of a signature.
    b"eyJhbGciOiJFUzI1NiIsImtpZCI6ImEifQ.e30.AA",
    // {} and a whole signature, as they come behind the head of a token.
    b"e30.AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA",
];

// Alternative names: a DNS name, an address, a mail address and a URI.
pub const SIGNING_REQUEST: &[&[u8]] = &[b"\x30\x15\x82\x03a.b\x87\x04\x01\x02\x03\x04\x81\x03a@b\x86\x03u:a"];

/// Where it is that extensions have their alternative names.
const ALTERNATIVE_NAMES: &[u64] = &[2, 5, 29, 17];
static KEY: LazyLock<KeyPair> = LazyLock::new(|| KeyPair::generate().expect("a key"));

/// Keys that sign tokens of service accounts, and the head of the tokens that they sign.
static KEYS: LazyLock<(KeyRing, String)> = LazyLock::new(|| {
    let now = Timestamp::UNIX_EPOCH;
    let keys = KeyRing::default().renewed(now).expect("randomness").expect("a first key");
    let token = keys.sign(&(), now).expect("a token");
    let (head, _) = token.split_once('.').expect("three parts");
    let head = head.to_owned();
    (keys, head)
});

/// The last size that a terminal gets by a SPDY stream which brings these bytes in pieces.
fn last_size(bytes: &[u8], piece: usize) -> Option<(u16, u16)> {
    let mut sizes = SizeDecoder::default();
    let last = bytes.chunks(piece).fold(None, |last, piece| sizes.read(piece).or(last));
    last.map(|size| (size.width, size.height))
}

/// What is sent to a program. Only the first channel is its input, and all of that; its terminal gets one size, whether by WebSocket or by
/// SPDY, and however the bytes are cut.
pub fn channels(data: &[u8]) {
    let Some((&first, rest)) = data.split_first() else { return };
    for v5 in [true, false] {
        let (input, size) = Decoders::message(data, v5);
        assert_eq!(input, (first == 0).then_some(rest));
        assert!(size.is_none() || size == last_size(rest, data.len()), "{size:?}");
    }
    // A longer one is no size, and may be given up where it is cut.
    if rest.len() <= 256 {
        assert_eq!(last_size(rest, usize::from(first).max(1)), last_size(rest, data.len()));
    }
}

/// A peer's bytes, in pieces as long as the first byte says. What a stream asks to be forwarded to can be said again.
pub fn spdy(data: &[u8]) {
    let Some((&piece, rest)) = data.split_first() else { return };
    let (mut decoder, mut buffer) = (Decoder::new(&Limits::default()), BytesMut::new());
    let mut read = || {
        for piece in rest.chunks(usize::from(piece).max(1)) {
            buffer.extend_from_slice(piece);
            while let Some(frame) = decoder.decode(&mut buffer)? {
                if let Frame::SynStream { stream, headers, .. } = frame
                    && let Ok(wish) = StreamRequest::read(&headers, stream)
                {
                    assert_eq!(StreamRequest::read(&wish.headers(), stream), Ok(wish));
                }
            }
        }
        Ok::<(), spdy::Error>(())
    };
    if let Err(error) = read() {
        assert!(error.is_protocol(), "{error}");
    }
}

/// What another master forwards, or a log holds.
pub fn command(data: &[u8]) {
    let Ok(command) = Command::decode(data) else { return };
    let bytes = command.encode().expect("it was decoded");
    assert_eq!(Command::decode(&bytes).expect("its own bytes"), command);
}

/// The rows of a leader's snapshot: a state that is made of them can be written again.
pub fn snapshot(data: &[u8]) {
    if let Ok(state) = State::load(rows(data).into_iter(), None) {
        assert!(state.rows().all(|row| row.is_ok()), "a state cannot be written");
    }
}

/// Rows, each as the number of its table, the lengths of its key and its value, and these.
fn rows(mut data: &[u8]) -> Vec<Row> {
    let mut rows = Vec::new();
    while let [table, key, value, rest @ ..] = data {
        let (key, rest) = rest.split_at(usize::from(*key).min(rest.len()));
        let (value, rest) = rest.split_at(usize::from(*value).min(rest.len()));
        let table = Table::ALL[usize::from(*table) % Table::ALL.len()];
        rows.push(Row { table, key: key.to_vec(), value: value.to_vec() });
        data = rest;
    }
    rows
}

/// What an agent answers instead of what it was asked for: a failure whatever its code, and in the API's words what it said in them.
pub fn refusal(data: &[u8]) {
    for code in [200, 302, 400, 404, 429, 500, 503] {
        let status = decoders::refused(code, data);
        assert!(status.code >= 400, "{status:?} for {code}");
        let again = decoders::refused(status.code, status.to_value().to_string().as_bytes());
        assert_eq!((again.code, again.reason, again.message), (status.code, status.reason, status.message));
    }
}

/// Claims of tokens, tokens that people type, and those of service accounts: none is believed that the cluster's keys did not sign.
pub fn token(data: &[u8]) {
    let _ = Claims::read(data, &[ISSUER], Timestamp::UNIX_EPOCH);
    if let Ok(text) = std::str::from_utf8(data) {
        if let Ok(token) = text.parse::<JoinToken>() {
            assert_eq!(token.expose(), text.trim());
        }
        let _ = bootstrap::BootstrapToken::parse(text);
        let (keys, head) = &*KEYS;
        for token in [text, &format!("{head}.{text}")] {
            assert!(keys.verify(token).is_err(), "{token} is believed");
        }
    }
}

/// A request for a certificate: as it comes, and signed in good order with these bytes as its alternative names.
pub fn signing_request(data: &[u8]) {
    let _ = SigningRequest::parse(data);
    let mut wanted = CertificateParams::default();
    wanted.custom_extensions = vec![CustomExtension::from_oid_content(ALTERNATIVE_NAMES, data.to_vec())];
    let signed = wanted.serialize_request(&*KEY).and_then(|request| request.pem()).expect("a request");
    let _ = SigningRequest::parse(signed.as_bytes());
}

#[cfg(test)]
mod tests {
    use state::Revision;

    use super::*;

    #[test]
    fn command_and_snapshot_samples_decode() {
        for sample in COMMAND {
            Command::decode(sample).unwrap();
        }
        let state = State::load(rows(SNAPSHOT[0]).into_iter(), None).unwrap();
        assert_eq!((state.len(), state.revision(), state.history_size().0), (1, Revision(2), 2));
    }
}
