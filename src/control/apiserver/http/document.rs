//! Documents with an ETag, for discovery and OpenAPI: made once, the same on every master.

use bytes::Bytes;
use http::HeaderMap;
use http::header::{ETAG, HeaderValue, IF_NONE_MATCH, VARY};
use serde::Serialize;
use sha2::{Digest, Sha256};

use super::reply::{self, Response};

/// A body with its ETag.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Document {
    /// Media type, parameters included.
    pub content_type: &'static str,
    /// The body.
    pub body: Bytes,
    /// Hash of the body in hex, without quotes.
    pub etag: String,
}

/// A document that is kept compressed.
pub struct CompressedDocument {
    /// The body.
    pub gzip: Bytes,
    /// Hash of what was compressed.
    pub etag: String,
}

impl Document {
    /// A JSON document; keys come in the order in which `value` serializes them.
    pub fn json(content_type: &'static str, value: &impl Serialize) -> Self {
        // Values made here always serialize; an empty body would show at once in any client.
        let body = serde_json::to_vec(value).unwrap_or_default();
        Self::new(content_type, body.into())
    }

    /// A document of any media type.
    pub fn new(content_type: &'static str, body: Bytes) -> Self {
        let etag = tag(&Sha256::digest(&body));
        Self { content_type, body, etag }
    }

    /// The response to a client that may have the document already.
    pub fn answer(self, headers: &HeaderMap) -> Response {
        let Self { content_type, body, etag } = self;
        answer(headers, &etag, content_type, || reply::of(200, content_type, body))
    }
}

/// A hash as an ETag spells it.
pub fn tag(hash: &[u8]) -> String {
    hash.iter().fold(String::new(), |hex, byte| hex + &format!("{byte:02X}"))
}

/// The response with a document of this ETag, or 304 for a client that has it already.
pub fn answer(
    headers: &HeaderMap,
    etag: &str,
    content_type: &'static str,
    send: impl FnOnce() -> Response,
) -> Response {
    let tag = format!("\"{etag}\"");
    let known = headers
        .get(IF_NONE_MATCH)
        .and_then(|value| value.to_str().ok())
        .is_some_and(|given| given.split(',').any(|one| one.trim().trim_start_matches("W/") == tag));
    let mut response = if known { reply::of(304, content_type, Vec::new()) } else { send() };
    if let Ok(tag) = HeaderValue::from_str(&tag) {
        response.headers_mut().insert(ETAG, tag);
    }
    response.headers_mut().insert(VARY, HeaderValue::from_static("Accept"));
    response
}
