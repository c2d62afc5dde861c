//! Proxied responses with their links rewritten: the `Location` header, or the body of an HTML page.

use std::io::Read;
use std::time::Duration;

use bytes::Bytes;
use flate2::{Compression, read};
use futures::{StreamExt, stream};
use http::header::{CONTENT_ENCODING, CONTENT_LENGTH, LOCATION};
use http::{HeaderValue, StatusCode};
use http_body_util::{BodyExt, BodyStream, StreamBody};
use hyper::body::Frame;
use objects::Status;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use super::links::Links;
use crate::http::body::media_type;
use crate::http::reply::{self, Response};
use crate::memory::{Account, Reservation};

/// Largest page that is rewritten, compressed or not; a larger one is passed on unchanged.
const PAGE_BYTES_MAX: usize = 8 << 20;

/// How long the end of a page is waited for; after that it is streamed unchanged.
const PAGE_DEADLINE: Duration = Duration::from_secs(30);

/// Limits the pages that are rewritten at a time: a few compressed kilobytes can take a core and tens of megabytes.
static REWRITING: Semaphore = Semaphore::const_new(2);

/// Whether a response may contain links.
pub fn has_links(response: &Response) -> bool {
    // Ranges count the bytes of the original.
    let is_whole = !matches!(response.status(), StatusCode::SWITCHING_PROTOCOLS | StatusCode::PARTIAL_CONTENT);
    response.headers().contains_key(LOCATION) || is_whole && media_type(response.headers()) == "text/html"
}

/// Rewrites the links of a response that [has some](has_links). A page for which there is no memory is passed on
/// unchanged.
///
/// # Errors
/// 503 when the server breaks off in a page.
pub async fn rewrite(memory: &Account, response: Response, links: Links) -> Result<Response, Status> {
    let (mut parts, mut body) = response.into_parts();
    if let Some(location) = parts.headers.get(LOCATION) {
        let rewritten = std::str::from_utf8(location.as_bytes()).ok().and_then(|location| links.rewrite_url(location));
        if let Some(location) = rewritten.and_then(|location| HeaderValue::from_bytes(location.as_bytes()).ok()) {
            parts.headers.insert(LOCATION, location);
        }
        return Ok(Response::from_parts(parts, body));
    }
    let (mut page, deadline) = (Page { bytes: Vec::new(), reserved: None }, Instant::now() + PAGE_DEADLINE);
    while page.bytes.len() <= PAGE_BYTES_MAX
        && page.reserve(memory)
        && let Ok(frame) = timeout_at(deadline, body.frame()).await
    {
        let Some(frame) = frame else {
            // A body ends early when this master stops. The client has to see that by its length.
            let length = parts.headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
            if length.is_some_and(|length: usize| length != page.bytes.len()) {
                break;
            }
            let Ok(Ok(turn)) = timeout_at(deadline, REWRITING.acquire()).await else { break };
            let encoding = parts.headers.get(CONTENT_ENCODING).map(|name| name.as_bytes().to_ascii_lowercase());
            let memory = memory.clone();
            let rewriting = move || {
                let _turn = turn;
                let rewritten = rewrite_encoded(&page.bytes, &encoding.unwrap_or_default(), &links);
                let Some(mut rewritten) = rewritten.map(|bytes| Page { bytes, reserved: None }) else { return page };
                if rewritten.reserve(&memory) { rewritten } else { page }
            };
            let page = base::spawn_blocking(rewriting).await.map_err(Status::internal)?;
            parts.headers.remove(CONTENT_LENGTH);
            return Ok(Response::from_parts(parts, reply::full(Bytes::from_owner(page))));
        };
        let frame = frame.map_err(|error| Status::unavailable(format!("failed to read the proxied page: {error}")))?;
        if let Some(bytes) = frame.data_ref() {
            page.bytes.extend_from_slice(bytes);
        }
    }
    let frames = stream::iter([Ok(Frame::data(Bytes::from_owner(page)))]).chain(BodyStream::new(body));
    Ok(Response::from_parts(parts, StreamBody::new(frames).boxed_unsync()))
}

/// A buffered page. It counts against the memory budget until it has been sent.
struct Page {
    bytes: Vec<u8>,
    reserved: Option<Reservation>,
}

impl Page {
    /// Reserves memory for the bytes that have none yet; false if not enough is left.
    fn reserve(&mut self, memory: &Account) -> bool {
        let missing = self.bytes.len() - self.reserved.as_ref().map_or(0, Reservation::bytes);
        let Some(more) = memory.try_reserve_optional(missing) else { return false };
        match &mut self.reserved {
            Some(reserved) => reserved.resize(self.bytes.len()),
            None => self.reserved = Some(more),
        }
        true
    }
}

impl AsRef<[u8]> for Page {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// The rewritten page in its content encoding; `None` for one that cannot be decoded or is too large.
fn rewrite_encoded(page: &[u8], encoding: &[u8], links: &Links) -> Option<Vec<u8>> {
    let rewrite = |page: &[u8]| links.rewrite_page(page, 4 * PAGE_BYTES_MAX);
    let level = Compression::fast();
    match encoding {
        _ if page.is_empty() => None,
        b"" | b"identity" => rewrite(page),
        b"gzip" => all(read::GzEncoder::new(&rewrite(&all(read::MultiGzDecoder::new(page))?)?[..], level)),
        // The standard means zlib's format; some servers send a bare stream.
        b"deflate" => match all(read::ZlibDecoder::new(page)) {
            Some(plain) => all(read::ZlibEncoder::new(&rewrite(&plain)?[..], level)),
            None => all(read::DeflateEncoder::new(&rewrite(&all(read::DeflateDecoder::new(page))?)?[..], level)),
        },
        _ => None,
    }
}

fn all(reader: impl Read) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    reader.take(PAGE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes).ok()?;
    Some(bytes).filter(|bytes| bytes.len() <= PAGE_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &[u8] = br#"<a href="/a">"#;

    async fn rewritten(encoding: &'static str, page: Vec<u8>) -> Vec<u8> {
        let mut response = reply::of(200, "text/html", page);
        response.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static(encoding));
        content(rewrite(&account(512 << 20), response, links()).await.unwrap()).await
    }

    fn account(budget: usize) -> Account {
        crate::memory::Budget::new(budget).account("user", std::sync::Arc::default())
    }

    fn links() -> Links {
        Links { prefix: "/p".into(), servers: Vec::new(), requested_host: None }
    }

    async fn content(response: Response) -> Vec<u8> {
        response.into_body().collect().await.unwrap().to_bytes().to_vec()
    }

    #[tokio::test]
    async fn html_is_not_rewritten_while_unsent_pages_exhaust_the_memory_budget() {
        // Enough for one page and its rewritten form.
        let memory = account(10 * PAGE.len());
        let respond = async || rewrite(&memory, reply::of(200, "text/html", PAGE), links()).await.unwrap();
        for _ in 0..2 {
            let (first, second, third) = (respond().await, respond().await, respond().await);
            assert_eq!(content(first).await, br#"<a href="/p/a">"#);
            assert_eq!(content(second).await, PAGE);
            assert_eq!(content(third).await, PAGE);
        }
    }

    #[tokio::test]
    async fn a_truncated_page_keeps_its_declared_length() {
        let mut response = reply::of(200, "text/html", PAGE);
        response.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from_static("100"));
        let response = rewrite(&account(512 << 20), response, links()).await.unwrap();
        assert_eq!(response.headers()[CONTENT_LENGTH], "100");
        assert_eq!(content(response).await, PAGE);
    }

    #[tokio::test]
    async fn compressed_pages_keep_their_encoding() {
        let (level, expected) = (Compression::fast(), br#"<a href="/p/a">"#);
        let page = rewritten("gzip", all(read::GzEncoder::new(PAGE, level)).unwrap()).await;
        assert_eq!(all(read::GzDecoder::new(&page[..])).unwrap(), expected);
        let page = rewritten("deflate", all(read::ZlibEncoder::new(PAGE, level)).unwrap()).await;
        assert_eq!(all(read::ZlibDecoder::new(&page[..])).unwrap(), expected);
        let page = rewritten("deflate", all(read::DeflateEncoder::new(PAGE, level)).unwrap()).await;
        assert_eq!(all(read::DeflateDecoder::new(&page[..])).unwrap(), expected);
    }

    #[tokio::test]
    async fn undecodable_and_large_pages_are_unchanged() {
        let large = [PAGE, &vec![b' '; PAGE_BYTES_MAX][..]].concat();
        let bomb = all(read::GzEncoder::new(&large[..], Compression::fast())).unwrap();
        for (encoding, page) in [("br", PAGE.to_vec()), ("gzip", PAGE.to_vec()), ("gzip", bomb), ("identity", large)] {
            assert!(rewritten(encoding, page.clone()).await == page, "{encoding}");
        }
    }
}
