//! The response to a LIST, rendered in chunks while the client reads: twenty concurrent lists of a large collection
//! take the memory of twenty chunks.

use std::io;
use std::pin::pin;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use objects::{Key, Kind, Status, sealing};
use serde_json::Value;
use state::{State, Stored};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use super::selection::{SCAN_MAX, Selection};
use crate::access::limiter::Permit;
use crate::access::pacer::Pacer;
use crate::describe::object;
use crate::describe::table::{self, Include};
use crate::http::negotiate::Form;
use crate::http::reply::{self, Response};

/// The default size limit of an HTTP/2 frame. Each frame takes a system call, so full chunks are multiples of it.
const FRAME_BYTES: usize = 16 * 1024;
/// Size at which a chunk is full; the object that reaches it is the last.
const CHUNK_BYTES: usize = 4 * FRAME_BYTES;
/// Space for a full chunk with its last object, unless that is unusually large.
const BUFFER_BYTES: usize = CHUNK_BYTES + FRAME_BYTES;
/// What follows the last object of a list.
const TAIL: &[u8] = b"]}";

/// A page of a collection at one revision, in one form.
pub struct Page {
    /// The kind, in the requested version.
    pub kind: Arc<Kind>,
    /// The selected objects.
    pub selection: Selection,
    /// The state at the revision of the list.
    pub state: State,
    /// The objects of the page, where a webhook had to convert them.
    pub converted: Option<Vec<Arc<Stored>>>,
    /// The form in which the client accepts them.
    pub form: Form,
    /// How much of its object a table row carries.
    pub include: Include,
}

/// A position in a page.
#[derive(Debug, Clone, Default)]
struct Position {
    /// The next object; `None` for the first one of the collection.
    from: Option<Key>,
    /// Objects before it on this page.
    before: usize,
    /// Unsent bytes before it: the head of the list, or the remainder of the previous chunk.
    unsent: Bytes,
}

impl Page {
    /// Answers with at most `limit` objects from `from` on. What does not fit into one chunk is rendered while the
    /// client reads, which has to end by `deadline`. `permit` is held until then.
    ///
    /// # Errors
    /// 500 when stored bytes are damaged or cannot be decrypted.
    pub async fn answer(
        self,
        metadata: &Value,
        from: Option<Key>,
        limit: usize,
        deadline: Instant,
        permit: Permit,
    ) -> Result<Response, Status> {
        let page = Arc::new(self);
        if sealing::is_sealed(&page.kind.resource()) {
            // A list that breaks off at an object that cannot be decrypted would have no error message.
            let (page, from) = (Arc::clone(&page), from.clone());
            permit.pacer.spawn_blocking(move || page.check_sealed(from, limit)).await??;
        }
        let start = Position { from, before: 0, unsent: page.head(metadata).into() };
        let (first, next) = page.chunk(&permit.pacer, start, limit).await?;
        let Some(mut position) = next else { return Ok(reply::json(200, first)) };

        // One chunk waits while the next is rendered.
        let (chunks, read) = mpsc::channel(1);
        tokio::spawn(async move {
            let permit = permit;
            loop {
                let rendered = permit.pacer.run_stream(pin!(page.chunk(&permit.pacer, position, limit))).await;
                let (chunk, next) = match rendered {
                    Ok((chunk, Some(next))) if chunk.is_empty() => {
                        position = next;
                        continue;
                    }
                    Ok((chunk, next)) => (Ok(chunk), next),
                    Err(status) => (Err(io::Error::other(status.message)), None),
                };
                let chunk = chunk.map(|bytes| (bytes, next.is_none()));
                // The client has closed the connection, or reads too slowly.
                if !matches!(timeout_at(deadline, chunks.send(chunk)).await, Ok(Ok(()))) {
                    return;
                }
                match next {
                    Some(next) => position = next,
                    None => return,
                }
            }
        });
        Ok(reply::json_in_chunks(first, read))
    }

    /// Checks that all objects of the page can be decrypted.
    fn check_sealed(&self, from: Option<Key>, limit: usize) -> Result<(), Status> {
        let mut objects = self.selection.of(&self.state, from).take(limit);
        objects.try_for_each(|stored| stored.content().map_err(Status::internal).map(drop))
    }

    /// The list up to its first object.
    fn head(&self, metadata: &Value) -> String {
        let kind = &self.kind;
        match self.form {
            Form::Object => format!(
                "{{\"kind\":\"{}\",\"apiVersion\":\"{}\",\"metadata\":{metadata},\"items\":[",
                kind.list_kind,
                kind.api_version()
            ),
            Form::Metadata(version) => format!(
                "{{\"kind\":\"PartialObjectMetadataList\",\"apiVersion\":\"meta.k8s.io/{version}\",\"metadata\":{metadata},\"items\":["
            ),
            Form::Table(version) => {
                let columns = Value::Array(table::columns(kind));
                format!(
                    "{{\"kind\":\"Table\",\"apiVersion\":\"meta.k8s.io/{version}\",\"metadata\":{metadata},\"columnDefinitions\":{columns},\"rows\":["
                )
            }
        }
    }

    /// The chunk at a position, and the position of the next one; the last chunk closes the list.
    async fn chunk(
        self: &Arc<Self>,
        pacer: &Pacer,
        position: Position,
        limit: usize,
    ) -> Result<(Bytes, Option<Position>), Status> {
        // Copying stored bytes is cheap; anything else is done on a thread for blocking work.
        if self.form == Form::Object && self.kind.is_served_as_stored() {
            return self.render(position, limit);
        }
        let page = Arc::clone(self);
        pacer.spawn_blocking(move || page.render(position, limit)).await?
    }

    fn render(&self, position: Position, limit: usize) -> Result<(Bytes, Option<Position>), Status> {
        // Many lists have one object or none, so the whole buffer is reserved only from the second one on.
        let capacity = if position.before == 0 { position.unsent.len() + TAIL.len() } else { BUFFER_BYTES };
        let mut out = BytesMut::with_capacity(capacity);
        out.put_slice(&position.unsent);
        let objects: Box<dyn Iterator<Item = &Arc<Stored>> + '_> = match &self.converted {
            Some(converted) => Box::new(converted.iter().skip(position.before)),
            None => self.selection.candidates(&self.state, position.from),
        };
        let mut before = position.before;
        for (examined, stored) in objects.enumerate() {
            if before == limit {
                break;
            }
            let is_full = out.len() >= CHUNK_BYTES;
            if is_full || examined == SCAN_MAX {
                let end = if is_full { out.len() - out.len() % FRAME_BYTES } else { out.len() };
                let mut chunk = out.freeze();
                let unsent = chunk.split_off(end);
                return Ok((chunk, Some(Position { from: Some(stored.key.clone()), before, unsent })));
            }
            if self.converted.is_none() && !self.selection.matches(stored) {
                continue;
            }
            if before > 0 {
                out.reserve(BUFFER_BYTES - out.len());
                out.put_u8(b',');
            }
            self.put(stored, &mut out)?;
            before += 1;
        }
        out.put_slice(TAIL);
        Ok((out.freeze(), None))
    }

    fn put(&self, stored: &Stored, out: &mut BytesMut) -> Result<(), Status> {
        match self.form {
            Form::Object => object::write_item(&self.kind, stored, out),
            Form::Metadata(version) => stored.write_partial(version, out).map_err(Status::internal),
            Form::Table(version) => {
                let row = table::row(&self.kind, &stored.to_value().map_err(Status::internal)?, self.include, version);
                out.put_slice(row.to_string().as_bytes());
                Ok(())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use registry::Target;

    use super::*;
    use crate::http::query::Query;

    #[test]
    fn empty_list_does_not_reserve_a_whole_chunk() {
        let kind = objects::kind::by_kind("v1", "ConfigMap").unwrap();
        let target = Target { kind: Arc::clone(kind), namespace: String::new(), name: None, subresource: None };
        let selection = Selection::parse(&target, &Query::parse(None).unwrap()).unwrap();
        let page = Page {
            kind: target.kind,
            selection,
            state: State::default(),
            converted: None,
            form: Form::Object,
            include: Include::Metadata,
        };
        let start = Position { unsent: page.head(&Value::Null).into(), ..Position::default() };
        let (list, next) = page.render(start, usize::MAX).unwrap();
        assert!(list.ends_with(b"[]}") && next.is_none());
        assert!(list.try_into_mut().unwrap().capacity() < 1024);
    }
}
