//! DNS messages of clients: which questions are taken, and how answers are written.

use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{DNSClass, Record, RecordType};
use hickory_proto::serialize::binary::{BinEncodable, BinEncoder};

/// The longest question that is read, far more than a name, a type and options need.
pub(super) const LONGEST_QUESTION: usize = 1232;
/// The longest answer over UDP: it fits every link without fragments.
pub(super) const LONGEST_DATAGRAM: u16 = 1232;
/// What clients take that do not say more.
const PLAIN_DATAGRAM: u16 = 512;
const HEADER: usize = 12;

/// A client's question.
#[derive(Debug, Clone)]
pub(super) struct Request {
    id: u16,
    recursion: bool,
    /// The longest datagram that the client takes, if it says so by EDNS.
    payload: Option<u16>,
    /// The question itself.
    pub(super) question: Query,
}

/// What to do with a message that came.
#[derive(Debug)]
pub(super) enum Incoming {
    /// It is to be answered.
    Question(Request),
    /// It is refused, by this message.
    Refused(Vec<u8>),
    /// It gets no answer, for it is none of a client's.
    Dropped,
}

/// The content of an answer.
#[derive(Debug, Clone, Default)]
pub(super) struct Reply {
    pub(super) code: ResponseCode,
    /// Whether the answer is the cluster's own.
    pub(super) own: bool,
    pub(super) answers: Vec<Record>,
    pub(super) authorities: Vec<Record>,
    pub(super) additionals: Vec<Record>,
}

impl Reply {
    /// An answer without records.
    pub(super) fn code(code: ResponseCode) -> Self {
        Self { code, ..Self::default() }
    }
}

/// Reads a message that a client sent.
pub(super) fn read(bytes: &[u8]) -> Incoming {
    // An answer to an answer could go back and forth for ever.
    if bytes.len() < HEADER || bytes[2] & 0x80 != 0 {
        return Incoming::Dropped;
    }
    if (bytes[2] >> 3) & 0x0f != 0 {
        return Incoming::Refused(bare(bytes, ResponseCode::NotImp));
    }
    if bytes.len() > LONGEST_QUESTION || bytes[4..6] != [0, 1] {
        return Incoming::Refused(bare(bytes, ResponseCode::FormErr));
    }
    let Ok(mut message) = Message::from_vec(bytes) else {
        return Incoming::Refused(bare(bytes, ResponseCode::FormErr));
    };
    let Some(question) = message.queries.pop() else {
        return Incoming::Refused(bare(bytes, ResponseCode::FormErr));
    };
    let (class, kind) = (question.query_class(), question.query_type());
    let request = Request {
        id: message.metadata.id,
        recursion: message.metadata.recursion_desired,
        payload: message.edns.as_ref().map(Edns::max_payload),
        question,
    };
    let code = if message.edns.as_ref().is_some_and(|edns| edns.version() > 0) {
        ResponseCode::BADVERS
    } else if class != DNSClass::IN || matches!(kind, RecordType::AXFR | RecordType::IXFR) {
        ResponseCode::Refused
    } else {
        return Incoming::Question(request);
    };
    Incoming::Refused(request.datagram(Reply::code(code)))
}

impl Request {
    /// The answer for UDP: with the TC bit if the client does not take it whole.
    pub(super) fn datagram(&self, reply: Reply) -> Vec<u8> {
        self.write(reply, self.payload.map_or(PLAIN_DATAGRAM, |most| most.clamp(PLAIN_DATAGRAM, LONGEST_DATAGRAM)))
    }

    /// The answer for TCP, without its length before it.
    pub(super) fn whole(&self, reply: Reply) -> Vec<u8> {
        self.write(reply, u16::MAX)
    }

    fn write(&self, reply: Reply, most: u16) -> Vec<u8> {
        let mut message = Message::new(self.id, MessageType::Response, OpCode::Query);
        message.metadata.recursion_desired = self.recursion;
        message.metadata.recursion_available = true;
        message.metadata.authoritative = reply.own;
        message.metadata.response_code = reply.code;
        message.queries.push(self.question.clone());
        message.answers = reply.answers;
        message.authorities = reply.authorities;
        message.additionals = reply.additionals;
        if self.payload.is_some() {
            let mut edns = Edns::new();
            edns.set_max_payload(LONGEST_DATAGRAM);
            message.edns = Some(edns);
        }
        let mut bytes = encode(&message, most);
        let is_cut = bytes.as_ref().is_none_or(|bytes| bytes[2] & 0x02 != 0);
        if is_cut && !message.additionals.is_empty() {
            // Nobody asked for these: an answer without them is whole.
            message.additionals.clear();
            bytes = encode(&message, most);
        }
        bytes.unwrap_or_else(|| {
            let [high, low] = self.id.to_be_bytes();
            bare(&[high, low, u8::from(self.recursion)], ResponseCode::ServFail)
        })
    }
}

/// Writes as much of a message as fits into `most` bytes, with the TC bit if that is not all.
fn encode(message: &Message, most: u16) -> Option<Vec<u8>> {
    let mut bytes = Vec::with_capacity(usize::from(PLAIN_DATAGRAM));
    let mut encoder = BinEncoder::new(&mut bytes);
    encoder.set_max_size(most);
    message.emit(&mut encoder).ok()?;
    Some(bytes)
}

/// A header alone, for a message of which no more was understood than its first bytes.
fn bare(request: &[u8], code: ResponseCode) -> Vec<u8> {
    let mut header = vec![0; HEADER];
    header[..2].copy_from_slice(&request[..2]);
    // The kind of message and whether recursion is desired are repeated.
    header[2] = 0x80 | (request[2] & 0x79);
    header[3] = 0x80 | code.low();
    header
}

#[cfg(test)]
mod tests {
    use super::*;
    use hickory_proto::rr::{Name, RData};
    use std::net::{IpAddr, Ipv4Addr};

    fn question(payload: Option<u16>) -> Message {
        let mut message = Message::new(7, MessageType::Query, OpCode::Query);
        message.metadata.recursion_desired = true;
        message.queries.push(Query::query(Name::from_ascii("wEb.Example.").unwrap(), RecordType::A));
        message.edns = payload.map(|payload| {
            let mut edns = Edns::new();
            edns.set_max_payload(payload);
            edns
        });
        message
    }

    fn request(payload: Option<u16>) -> Request {
        match read(&question(payload).to_vec().unwrap()) {
            Incoming::Question(request) => request,
            other => panic!("{other:?}"),
        }
    }

    fn addresses(count: u8) -> Reply {
        let name = Name::from_ascii("wEb.Example.").unwrap();
        let record = |last| {
            let address = IpAddr::from(Ipv4Addr::new(10, 0, 0, last));
            Record::from_rdata(name.clone(), 5, RData::from(address))
        };
        Reply { answers: (0..count).map(record).collect(), ..Reply::default() }
    }

    #[test]
    fn non_query_messages_are_refused_or_dropped() {
        let good = question(None).to_vec().unwrap();
        let changed = |change: &dyn Fn(&mut Vec<u8>)| {
            let mut bytes = good.clone();
            change(&mut bytes);
            match read(&bytes) {
                Incoming::Question(_) => "taken".to_owned(),
                Incoming::Dropped => "dropped".to_owned(),
                Incoming::Refused(refusal) => {
                    let refusal = Message::from_vec(&refusal).unwrap();
                    assert_eq!((refusal.id, refusal.message_type), (7, MessageType::Response));
                    format!("{:?}", refusal.response_code)
                }
            }
        };
        let type_at = good.len() - 4;
        assert_eq!(changed(&|_| {}), "taken");
        assert_eq!(changed(&|bytes| bytes.truncate(11)), "dropped");
        assert_eq!(changed(&|bytes| bytes[2] |= 0x80), "dropped", "an answer");
        assert_eq!(changed(&|bytes| bytes[2] |= 5 << 3), "NotImp", "an update");
        assert_eq!(changed(&|bytes| bytes[5] = 2), "FormErr", "two questions");
        assert_eq!(changed(&|bytes| bytes[5] = 0), "FormErr", "no question");
        assert_eq!(changed(&|bytes| bytes.truncate(20)), "FormErr", "half a name");
        assert_eq!(changed(&|bytes| bytes.resize(LONGEST_QUESTION + 1, 0)), "FormErr", "too long");
        assert_eq!(changed(&|bytes| bytes[type_at + 3] = 3), "Refused", "class CH");
        assert_eq!(changed(&|bytes| bytes[type_at + 1] = 252), "Refused", "a transfer of the zone");
        let mut newer = question(Some(1232));
        newer.edns.as_mut().unwrap().set_version(1);
        let Incoming::Refused(refusal) = read(&newer.to_vec().unwrap()) else { panic!("EDNS 1 is taken") };
        assert_eq!(u16::from(Message::from_vec(&refusal).unwrap().response_code), 16, "a version that we lack");
    }

    #[test]
    fn udp_response_fits_the_client_limit_and_the_mtu() {
        for (payload, most) in [(None, 512), (Some(100), 512), (Some(800), 800), (Some(4096), 1232)] {
            let bytes = request(payload).datagram(addresses(200));
            let answer = Message::from_vec(&bytes).unwrap();
            assert!(bytes.len() <= most && answer.truncation, "{payload:?}: {}", bytes.len());
            assert_eq!(answer.edns.is_some(), payload.is_some());
        }
        let whole = Message::from_vec(&request(None).whole(addresses(200))).unwrap();
        assert_eq!((whole.truncation, whole.answers.len()), (false, 200));
        assert_eq!(whole.queries[0].name().to_string(), "wEb.Example.");
        // What nobody asked for is left out before the client has to ask again.
        let mut reply = addresses(20);
        reply.additionals = addresses(30).answers;
        let answer = Message::from_vec(&request(None).datagram(reply)).unwrap();
        assert_eq!((answer.truncation, answer.answers.len(), answer.additionals.len()), (false, 20, 0));
    }

    #[test]
    fn decoder_never_panics_on_arbitrary_bytes() {
        let mut state: u64 = 0x5eed;
        let mut draw = |limit: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            usize::try_from(state >> 33).unwrap() % limit
        };
        let asked = request(Some(1232));
        let samples = [question(Some(1232)).to_vec().unwrap(), asked.whole(addresses(9)), vec![0; 40]];
        for _ in 0..50_000 {
            let mut bytes = samples[draw(samples.len())].clone();
            for _ in 0..draw(8) {
                let position = draw(bytes.len());
                bytes[position] = [0, 1, 41, 0xc0, 0x0c, 0xff, u8::try_from(draw(256)).unwrap()][draw(7)];
            }
            let length = if draw(4) == 0 { draw(bytes.len()) } else { bytes.len() };
            if let Incoming::Question(request) = read(&bytes[..length]) {
                let answer = request.datagram(addresses(3));
                assert!(Message::from_vec(&answer).is_ok(), "{bytes:?}");
            }
            // Answers of name servers are read by the same decoder, and written again.
            if let Ok(message) = Message::from_vec(&bytes[..length]) {
                let _ = message.to_vec();
            }
        }
    }
}
