//! Request bodies: read within a limit, decoded by their content type.

use bytes::Bytes;
use http::HeaderMap;
use http::header::CONTENT_TYPE;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::Body as _;
use objects::canonical::{self, Warning};
use objects::{Kind, Status, protobuf, yaml};
use serde_json::Value;

/// A request's body.
pub type Incoming = UnsyncBoxBody<Bytes, std::io::Error>;

/// The memory for handling an object that consists mostly of text, as a multiple of its size: the body, the decoded
/// value and its copies, the stored form, the log entry and the response.
pub const DECODING_FACTOR: usize = 8;
/// The memory of a decoded member or element, and of a decoded map, each with one copy.
const MEMBER_BYTES: usize = 128;
const MAP_BYTES: usize = 1024;
/// The size above which a body can take significant memory.
const SMALL_BYTES: usize = 32 << 10;

/// The encoding of a body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Encoding {
    /// JSON.
    Json,
    /// YAML.
    Yaml,
    /// Kubernetes' protobuf envelope.
    Protobuf,
}

/// Reads a whole body of at most `max` bytes.
///
/// # Errors
/// 413 when it is longer, 400 when the client breaks off.
pub async fn read(body: Incoming, max: usize) -> Result<Bytes, Status> {
    match Limited::new(body, max).collect().await {
        Ok(collected) => Ok(collected.to_bytes()),
        Err(error) if error.is::<LengthLimitError>() => {
            Err(Status::new(413, "RequestEntityTooLarge", format!("Request entity too large: limit is {max}")))
        }
        Err(_) => Err(Status::bad_request("the request body ended early")),
    }
}

/// The length that a request declares for its body, but at most `max`.
pub fn declared_length(body: &Incoming, max: usize) -> Option<usize> {
    body.size_hint().exact().map(|length| length.min(max as u64) as usize)
}

/// Whether a body is known to be small.
pub fn is_small(body: &Incoming) -> bool {
    body.size_hint().exact().is_some_and(|length| length <= SMALL_BYTES as u64)
}

/// An estimate of the memory for handling a body. Many small values take far more than their text.
pub fn decoding_bytes(bytes: &[u8]) -> usize {
    let of_text = bytes.len() * DECODING_FACTOR;
    if bytes.len() <= SMALL_BYTES {
        return of_text;
    }
    let mut of_values = 0;
    for byte in bytes {
        match byte {
            b',' | b'\n' => of_values += MEMBER_BYTES,
            b'{' => of_values += MAP_BYTES,
            _ => {}
        }
    }
    of_text.max(of_values)
}

/// The media type of the body, without parameters and in lower case; empty when none is given.
pub fn media_type(headers: &HeaderMap) -> String {
    let given = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or("");
    given.split(';').next().unwrap_or("").trim().to_ascii_lowercase()
}

/// The encoding that the content type names; JSON when there is none.
///
/// # Errors
/// 415 for any other.
pub fn encoding(headers: &HeaderMap) -> Result<Encoding, Status> {
    match media_type(headers).as_str() {
        "" | "application/json" => Ok(Encoding::Json),
        "application/yaml" | "application/x-yaml" | "text/yaml" => Ok(Encoding::Yaml),
        "application/vnd.kubernetes.protobuf" => Ok(Encoding::Protobuf),
        _ => Err(unsupported("application/json, application/yaml, application/vnd.kubernetes.protobuf")),
    }
}

/// 415 that names what would be accepted.
pub fn unsupported(accepted: &str) -> Status {
    let message =
        format!("the body of the request was in an unknown format - accepted media types include: {accepted}");
    Status::new(415, "UnsupportedMediaType", message)
}

/// Reads a body as an object of `kind`, with warnings about unknown and repeated fields.
///
/// # Errors
/// 400 for bodies that do not decode as that kind, 415 for content types that are not known.
pub fn object(kind: &Kind, headers: &HeaderMap, bytes: &[u8]) -> Result<(Value, Vec<Warning>), Status> {
    match encoding(headers)? {
        Encoding::Protobuf if kind.custom.is_some() => Err(unsupported("application/json, application/yaml")),
        Encoding::Json => canonical::decode(kind, bytes),
        Encoding::Yaml => {
            let (value, mut odd) = yaml::parse(bytes)?;
            let (value, more) = canonical::decode_value(kind, value)?;
            odd.extend(more);
            Ok((value, odd))
        }
        Encoding::Protobuf => {
            let (value, unknown) = protobuf::decode(bytes)?;
            // Protobuf names unknown fields by number only. A warning could not say what was dropped, so they are
            // refused.
            canonical::strict(kind, &unknown).map_or(Ok(()), Err)?;
            canonical::decode_value(kind, value)
        }
    }
}

/// Reads a body as any value, for options and for subresources; an empty body is null.
///
/// # Errors
/// As [`object`].
pub fn value(headers: &HeaderMap, bytes: &[u8]) -> Result<Value, Status> {
    if bytes.is_empty() {
        return Ok(Value::Null);
    }
    match encoding(headers)? {
        Encoding::Json => canonical::parse(bytes)
            .map(|(value, _)| value)
            .map_err(|reason| Status::bad_request(format!("failed to decode the request body: {reason}"))),
        Encoding::Yaml => yaml::parse(bytes).map(|(value, _)| value),
        Encoding::Protobuf => match protobuf::decode(bytes)? {
            (value, unknown) if unknown.is_empty() => Ok(value),
            (_, unknown) => {
                let list: Vec<String> = unknown.iter().map(Warning::to_string).collect();
                Err(Status::bad_request(format!("strict decoding error: {}", list.join(", "))))
            }
        },
    }
}

/// Reads the body of a subresource or a review: a value of one kind and API version, both filled in where they are
/// missing.
///
/// # Errors
/// 400 for bodies that do not decode or are of another kind, 415 for content types that are not known.
pub fn of_kind(
    headers: &HeaderMap,
    bytes: &[u8],
    message: &str,
    api_version: &str,
    kind: &str,
) -> Result<Value, Status> {
    let mut value = value(headers, bytes)?;
    let given = |key: &str| value[key].as_str().unwrap_or("").to_owned();
    let (given_version, given_kind) = (given("apiVersion"), given("kind"));
    let other = (!given_kind.is_empty() && given_kind != kind)
        || (!given_version.is_empty() && given_version != api_version)
        || !value.is_object();
    if other {
        return Err(Status::bad_request(format!("the object provided is unrecognized (must be of type {kind})")));
    }
    canonical::check_message(message, &value)?;
    value["apiVersion"] = api_version.into();
    value["kind"] = kind.into();
    Ok(value)
}
