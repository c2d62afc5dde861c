//! The response to a LIST, rendered in chunks while the client reads.

use std::io;
use std::pin::pin;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use objects::{Kind, Status, sealing};
use serde_json::Value;
use state::Stored;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use super::snapshot::{CHUNK_BYTES, Snapshot};
use crate::access::limiter::Permit;
use crate::access::pacer::Pacer;
use crate::describe::object;
use crate::describe::table::{self, Include};
use crate::http::metered;
use crate::http::negotiate::Form;
use crate::http::reply::{self, Response};

/// The default size limit of an HTTP/2 frame. Each frame takes a system call, so full chunks are multiples of it.
const FRAME_BYTES: usize = 16 * 1024;
/// Space for a full chunk with its last object, unless that is unusually large.
const BUFFER_BYTES: usize = CHUNK_BYTES + FRAME_BYTES;
/// What follows the last object of a list.
const TAIL: &[u8] = b"]}";

/// The form of a page of a collection.
pub struct Page {
    /// The kind, in the requested version.
    pub kind: Arc<Kind>,
    /// The form in which the client accepts the objects.
    pub form: Form,
    /// How much of its object a table row carries.
    pub include: Include,
}

/// A page that is being sent.
struct Renderer {
    page: Page,
    snapshot: Snapshot,
    has_items: bool,
    /// Unsent bytes before the next object: the head of the list, or the remainder of the previous chunk.
    unsent: Bytes,
}

impl Page {
    /// Answers with the objects of a snapshot. What does not fit into one chunk is rendered while the client reads, which
    /// has to end by `deadline`. `permit` is held until then.
    ///
    /// # Errors
    /// 500 when stored bytes are damaged or cannot be decrypted.
    pub async fn answer(
        self,
        metadata: &Value,
        mut snapshot: Snapshot,
        deadline: Instant,
        permit: Permit,
    ) -> Result<Response, Status> {
        if sealing::is_sealed(&self.kind.resource()) {
            // A list that breaks off at an object that cannot be decrypted would have no error message.
            snapshot = permit.pacer.spawn_blocking(move || check_sealed(&snapshot).map(|()| snapshot)).await??;
        }
        snapshot.begin_response();
        let renderer = Renderer { unsent: self.head(metadata).into(), page: self, snapshot, has_items: false };
        let (first, rest) = renderer.next_chunk(&permit.pacer).await?;
        let Some(rest) = rest else { return Ok(metered::already_reserved(reply::json(200, first))) };
        let (sender, receiver) = mpsc::channel(1);
        tokio::spawn(rest.send_all(sender, deadline, permit));
        Ok(metered::already_reserved(reply::json_in_chunks(first, receiver)))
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

/// Checks that all objects can be decrypted.
fn check_sealed(snapshot: &Snapshot) -> Result<(), Status> {
    snapshot.objects().try_for_each(|stored| stored?.content().map_err(Status::internal).map(drop))
}

impl Renderer {
    /// Renders each chunk when the previous one was taken. Ends early if the client has gone, or reads too slowly.
    async fn send_all(mut self, sender: mpsc::Sender<io::Result<(Bytes, bool)>>, deadline: Instant, permit: Permit) {
        while let Ok(Ok(slot)) = timeout_at(deadline, sender.reserve()).await {
            let rendered = permit.pacer.run_stream(pin!(self.next_chunk(&permit.pacer))).await;
            match rendered {
                Ok((chunk, Some(rest))) => {
                    slot.send(Ok((chunk, false)));
                    self = rest;
                }
                Ok((chunk, None)) => return slot.send(Ok((chunk, true))),
                Err(status) => return slot.send(Err(io::Error::other(status.message))),
            }
        }
    }

    /// The next chunk, and the renderer of the rest; the last chunk closes the list.
    async fn next_chunk(self, pacer: &Pacer) -> Result<(Bytes, Option<Self>), Status> {
        // Copying stored bytes is cheap; anything else is done on a thread for blocking work.
        if self.page.form == Form::Object && self.page.kind.is_served_as_stored() {
            return self.render();
        }
        pacer.spawn_blocking(move || self.render()).await?
    }

    fn render(mut self) -> Result<(Bytes, Option<Self>), Status> {
        let mut out = new_buffer(&std::mem::take(&mut self.unsent), self.has_items);
        while out.len() < CHUNK_BYTES
            && let Some(stored) = self.snapshot.pop()?
        {
            if self.has_items {
                out.reserve(BUFFER_BYTES - out.len());
                out.put_u8(b',');
            }
            self.page.put(&stored, &mut out)?;
            self.has_items = true;
        }
        if self.snapshot.is_empty() {
            out.put_slice(TAIL);
            return Ok((self.snapshot.attach(out.freeze()), None));
        }
        let mut chunk = out.freeze();
        self.unsent = chunk.split_off(chunk.len() - chunk.len() % FRAME_BYTES);
        Ok((self.snapshot.attach(chunk), Some(self)))
    }
}

/// A buffer for a chunk. Many lists have one object or none, so the whole size is allocated only from the second one on.
fn new_buffer(unsent: &[u8], has_items: bool) -> BytesMut {
    let mut buffer = BytesMut::with_capacity(if has_items { BUFFER_BYTES } else { unsent.len() + TAIL.len() });
    buffer.put_slice(unsent);
    buffer
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_list_does_not_reserve_a_whole_chunk() {
        assert!(new_buffer(br#"{"items":["#, false).capacity() < 1024);
    }
}
