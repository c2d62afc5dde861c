//! The objects that a list, the start of a watch or a deletion sends, and the memory for sending them.
//!
//! A slow response must not hold a [`State`], which would keep its whole history and all objects that were replaced
//! since. It holds only the selected objects. If the budget has no room for those, its references are weak: the state
//! and the history keep the objects, and the response fails like an expired page token if one of them is replaced and
//! compacted before it is sent.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use objects::{Key, Status};
use registry::custom_resources::conversion;
use state::{Revision, State, Stored};

use super::revision;
use super::selection::{Rest, SCAN_MAX, Selection, Start};
use crate::access::pacer::Pacer;
use crate::context::RequestContext;
use crate::http::body::DECODING_FACTOR;
use crate::memory::Reservation;
use crate::options::SEND_BUFFER_BYTES;

/// Size at which a chunk is full; the object that reaches it is the last.
pub const CHUNK_BYTES: usize = 64 << 10;
/// The chunks of a response that exist at once: one is rendered, one waits in hyper, and two are partly in its send
/// buffer.
const CHUNKS_IN_FLIGHT: usize = 4;
/// Room for what is sent with each object: its resource version, and the type of an event or the cells of a row.
const ITEM_OVERHEAD_BYTES: usize = 256;

/// The request that needs a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    List,
    /// A watch converts and selects custom resources itself, one chunk at a time.
    Watch,
    Deletion,
}

/// The part of a collection that a snapshot has.
#[derive(Clone)]
pub struct Scope {
    pub purpose: Purpose,
    pub selection: Selection,
    pub start: Start,
    pub limit: usize,
    /// The revision to read, unless any is right that is not older than the given state.
    pub exact: Option<Revision>,
}

/// The objects of a response that are still to be sent.
pub struct Snapshot {
    pub revision: Revision,
    /// The objects behind the limit.
    pub rest: Option<Rest>,
    entries: VecDeque<Entry>,
    /// Covers the entries and the chunks in flight.
    buffers: Arc<Reservation>,
    /// Covers the objects, if the references to them are strong.
    _objects: Option<Reservation>,
}

enum Entry {
    Strong(Arc<Stored>),
    Weak(Weak<Stored>),
}

impl Entry {
    fn object(&self) -> Result<Arc<Stored>, Status> {
        match self {
            Self::Strong(stored) => Ok(Arc::clone(stored)),
            Self::Weak(stored) => stored
                .upgrade()
                .ok_or_else(|| Status::expired("objects were replaced before the client read them: list again")),
        }
    }
}

/// Selected objects with their sizes.
#[derive(Default)]
struct Selected {
    objects: Vec<Arc<Stored>>,
    total_bytes: usize,
    largest_bytes: usize,
}

impl Selected {
    fn push(&mut self, stored: &Arc<Stored>) {
        let bytes = stored.object.size() + ITEM_OVERHEAD_BYTES;
        self.total_bytes += bytes;
        self.largest_bytes = self.largest_bytes.max(bytes);
        self.objects.push(Arc::clone(stored));
    }

    /// The memory for sending the objects.
    fn buffer_bytes(&self) -> usize {
        let chunks = CHUNKS_IN_FLIGHT * (CHUNK_BYTES + self.largest_bytes) + SEND_BUFFER_BYTES;
        chunks.min(self.total_bytes) + self.objects.len() * size_of::<Entry>()
    }
}

impl Scope {
    /// All selected objects.
    pub fn all(purpose: Purpose, selection: Selection) -> Self {
        Self { purpose, selection, start: Start::default(), limit: usize::MAX, exact: None }
    }

    /// Whether a webhook converts all objects before the response begins.
    fn is_converted(&self) -> bool {
        self.purpose != Purpose::Watch && conversion::is_needed(self.selection.kind())
    }

    /// The memory to wait for.
    fn needed_bytes(&self, selected: &Selected) -> usize {
        let conversion = if self.is_converted() { selected.total_bytes * DECODING_FACTOR } else { 0 };
        selected.buffer_bytes() + conversion
    }

    /// Adds objects from `from` on. Returns where to continue if `examined_max` candidates were not enough.
    fn scan(&self, state: &State, from: Option<Key>, examined_max: usize, selected: &mut Selected) -> Option<Key> {
        // Selectors apply to the converted objects.
        let takes_all = conversion::is_needed(self.selection.kind());
        for (examined, stored) in self.selection.candidates(state, from).enumerate() {
            if selected.objects.len() == self.limit {
                break;
            }
            if examined == examined_max {
                return Some(stored.key.clone());
            }
            if takes_all || self.selection.matches(stored) {
                selected.push(stored);
            }
        }
        None
    }

    /// The state at the wanted revision, and its selected objects.
    async fn select(
        &self,
        context: &RequestContext,
        pacer: &Pacer,
        mut state: State,
    ) -> Result<(State, Selected), Status> {
        if let Some(exact) = self.exact {
            state = revision::rewind(context, pacer, state, self.selection.kind().resource(), exact).await?;
        }
        let mut selected = Selected::default();
        let Some(next) = self.scan(&state, self.start.from.clone(), SCAN_MAX, &mut selected) else {
            return Ok((state, selected));
        };
        state = state.objects_only();
        let scope = self.clone();
        let scan_rest = move || {
            scope.scan(&state, Some(next), usize::MAX, &mut selected);
            (state, selected)
        };
        pacer.spawn_blocking(scan_rest).await
    }

    /// As [`Self::select`], with the memory for the objects. After a wait for that, the state is a newer one.
    async fn select_and_reserve(
        &self,
        context: &RequestContext,
        pacer: &Pacer,
        state: State,
    ) -> Result<(State, Selected, Reservation), Status> {
        let (state, selected) = self.select(context, pacer, state).await?;
        let needed = self.needed_bytes(&selected);
        if let Some(reservation) = context.memory.try_reserve(needed) {
            return Ok((state, selected, reservation));
        }
        drop((state, selected));
        let mut reservation = context.reserve(needed).await?;
        reservation.set_awaits_client(false);
        let (state, selected) = self.select(context, pacer, context.api.store.current()).await?;
        Ok((state, selected, reservation))
    }

    async fn rest(&self, pacer: &Pacer, state: &State) -> Result<Option<Rest>, Status> {
        if self.selection.is_rest_cheap(state, &self.start, self.limit) {
            return Ok(self.selection.rest(state, self.start.clone(), self.limit));
        }
        let scope = self.clone();
        let state = state.clone();
        pacer.spawn_blocking(move || scope.selection.rest(&state, scope.start, scope.limit)).await
    }
}

impl Snapshot {
    /// Selects objects of `state` or of a later state, and reserves the memory for sending them.
    ///
    /// # Errors
    /// 429 without memory, 410 for an exact revision that is compacted, 500 when a webhook does not convert them.
    pub async fn take(context: &RequestContext, pacer: &Pacer, state: State, scope: &Scope) -> Result<Self, Status> {
        let (state, mut selected, mut buffers) = scope.select_and_reserve(context, pacer, state).await?;
        buffers.set_awaits_client(false);
        let rest = if scope.is_converted() {
            let (converted, rest) = scope.selection.shown(context, &state, scope.start.clone(), scope.limit).await?;
            selected = Selected::default();
            converted.iter().for_each(|stored| selected.push(stored));
            rest
        } else {
            scope.rest(pacer, &state).await?
        };
        if rest.is_some() {
            context.api.paged_states.keep(scope.selection.kind().resource(), &state);
        }

        // The state has neither converted nor deleted objects.
        let must_keep = scope.is_converted() || scope.purpose == Purpose::Deletion;
        let objects = if must_keep || selected.total_bytes <= CHUNK_BYTES {
            let mut charge = context.memory.charge(selected.total_bytes);
            charge.set_awaits_client(false);
            Some(charge)
        } else {
            context.memory.try_reserve_optional(selected.total_bytes)
        };
        buffers.resize(selected.buffer_bytes());
        let entry = |stored: Arc<Stored>| match objects {
            Some(_) => Entry::Strong(stored),
            None => Entry::Weak(Arc::downgrade(&stored)),
        };
        let entries = selected.objects.into_iter().map(entry).collect();
        Ok(Self { revision: state.revision(), rest, entries, buffers: Arc::new(buffers), _objects: objects })
    }

    /// Whether all objects were taken.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Takes the next object.
    ///
    /// # Errors
    /// 410 when it is not in memory any more.
    pub fn pop(&mut self) -> Result<Option<Arc<Stored>>, Status> {
        self.entries.pop_front().map(|entry| entry.object()).transpose()
    }

    /// The remaining objects, with the errors of [`Self::pop`].
    pub fn objects(&self) -> impl Iterator<Item = Result<Arc<Stored>, Status>> {
        self.entries.iter().map(Entry::object)
    }

    /// Declares that the response begins, so that its progress depends on the client.
    pub fn begin_response(&mut self) {
        if let Some(buffers) = Arc::get_mut(&mut self.buffers) {
            buffers.set_awaits_client(true);
        }
    }

    /// Makes a chunk of the response keep the reservation until it is sent.
    pub fn attach(&self, chunk: Bytes) -> Bytes {
        self.buffers.attach_shared(chunk)
    }
}
