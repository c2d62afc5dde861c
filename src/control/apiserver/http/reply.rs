//! Responses: JSON bodies, statuses, warnings.

use std::io;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderName, HeaderValue, RETRY_AFTER};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::Frame;
use objects::{Kind, Status};
use serde_json::{Value, json};
use tokio::fs::File;
use tokio::io::AsyncReadExt;
use tokio::sync::mpsc;

/// A response's body.
pub type Body = UnsyncBoxBody<Bytes, io::Error>;

/// A response.
pub type Response = http::Response<Body>;

/// Most warnings in one response, and bytes of one; headers have limits of their own at clients.
pub const WARNINGS_MAX: usize = 32;
const WARNING_BYTES_MAX: usize = 256;
/// The number of bytes of a file that are read and sent at once.
const FILE_CHUNK_BYTES: usize = 256 << 10;

/// A body of bytes.
pub fn full(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).map_err(|never| match never {}).boxed_unsync()
}

/// A response of any media type.
pub fn of(code: u16, content_type: &'static str, bytes: impl Into<Bytes>) -> Response {
    let mut response = Response::new(full(bytes));
    *response.status_mut() = http::StatusCode::from_u16(code).unwrap_or(http::StatusCode::INTERNAL_SERVER_ERROR);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-cache, private"));
    response
}

/// Marks a JSON response of this server's own, which may be indented and compressed; see [`super::compression`].
#[derive(Debug, Clone, Copy)]
pub struct Formattable;

/// A JSON response.
pub fn json(code: u16, bytes: impl Into<Bytes>) -> Response {
    let mut response = of(code, "application/json", bytes);
    response.extensions_mut().insert(Formattable);
    response
}

/// A list that is sent while it is rendered. Each chunk of `rest` says whether it is the last; if the sender ends before
/// that one, the response breaks off.
pub fn json_in_chunks(first: Bytes, rest: mpsc::Receiver<io::Result<(Bytes, bool)>>) -> Response {
    let rest = stream::try_unfold((rest, false), |(mut rest, ended)| async move {
        if ended {
            return Ok::<_, io::Error>(None);
        }
        let late = || io::Error::new(io::ErrorKind::TimedOut, "timed out reading the list");
        let (bytes, last) = rest.recv().await.ok_or_else(late)??;
        Ok(Some((bytes, (rest, last))))
    });
    let body = stream::once(async move { Ok(first) }).chain(rest);
    let mut response = json(200, Bytes::new());
    *response.body_mut() = StreamBody::new(body.map_ok(Frame::data)).boxed_unsync();
    response
}

/// A response that sends a file in chunks, because it can be too large for memory. `held` is dropped when the response ends.
pub fn file(file: File, held: impl Send + 'static) -> Response {
    let chunks = stream::try_unfold((file, held), |(mut file, held)| async move {
        let mut chunk = vec![0; FILE_CHUNK_BYTES];
        let length = file.read(&mut chunk).await?;
        if length == 0 {
            return Ok::<_, io::Error>(None);
        }
        chunk.truncate(length);
        Ok(Some((Bytes::from(chunk), (file, held))))
    });
    let mut response = of(200, "application/octet-stream", Bytes::new());
    *response.body_mut() = StreamBody::new(chunks.map_ok(Frame::data)).boxed_unsync();
    response
}

/// A JSON response of a value.
pub fn value(code: u16, value: &Value) -> Response {
    json(code, value.to_string())
}

/// The response to a request that failed.
pub fn status(status: &Status) -> Response {
    let mut response = value(status.code, &status.to_value());
    if status.details.retry_after_seconds > 0 {
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(status.details.retry_after_seconds));
    }
    response
}

/// The Status of success that answers deletions and bindings.
pub fn success(code: u16, kind: &Kind, name: &str, uid: &str) -> Response {
    let mut details = json!({"name": name, "kind": kind.plural});
    if !kind.group.is_empty() {
        details["group"] = json!(kind.group);
    }
    if !uid.is_empty() {
        details["uid"] = json!(uid);
    }
    let body = json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "details": details});
    value(code, &body)
}

/// Adds `Warning` headers (RFC 7234).
pub fn warn(mut response: Response, warnings: &[String]) -> Response {
    for warning in warnings.iter().take(WARNINGS_MAX) {
        let mut text = String::new();
        for letter in warning.chars().filter(|letter| !letter.is_control()) {
            if text.len() > WARNING_BYTES_MAX {
                break;
            }
            if matches!(letter, '"' | '\\') {
                text.push('\\');
            }
            text.push(letter);
        }
        if let Ok(header) = HeaderValue::from_bytes(format!("299 - \"{text}\"").as_bytes()) {
            response.headers_mut().append(HeaderName::from_static("warning"), header);
        }
    }
    response
}
