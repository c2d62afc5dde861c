//! A view of a repository for the library: it has the listings that the caller chooses, and never changes the store. Files
//! that the library writes stay in memory.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use rustic_core::{BytesList, FileType, Id, ReadBackend, RusticResult, WriteBackend};

use crate::backend::{Backend, lock};

/// The ids and sizes of the files of one type.
type Listing = Vec<(Id, u32)>;

pub(crate) struct Overlay {
    backend: Arc<Backend>,
    /// Other types are listed by the store.
    listings: Mutex<Vec<(FileType, Listing)>>,
    written: Mutex<HashMap<Id, Bytes>>,
}

impl Overlay {
    pub fn new(backend: Arc<Backend>, listings: Vec<(FileType, Listing)>) -> Self {
        Self { backend, listings: Mutex::new(listings), written: Mutex::default() }
    }

    fn edit_listing(&self, kind: FileType, edit: impl FnOnce(&mut Listing)) {
        if let Some((_, listing)) = lock(&self.listings).iter_mut().find(|(listed, _)| *listed == kind) {
            edit(listing);
        }
    }
}

impl ReadBackend for Overlay {
    fn location(&self) -> String {
        self.backend.location()
    }

    fn list_with_size(&self, kind: FileType) -> RusticResult<Listing> {
        let chosen = lock(&self.listings).iter().find(|(listed, _)| *listed == kind).cloned();
        chosen.map_or_else(|| self.backend.list_with_size(kind), |(_, listing)| Ok(listing))
    }

    fn read_full(&self, kind: FileType, id: &Id) -> RusticResult<Bytes> {
        let written = lock(&self.written).get(id).cloned();
        written.map_or_else(|| self.backend.read_full(kind, id), Ok)
    }

    fn read_partial(&self, kind: FileType, id: &Id, is_tree: bool, offset: u32, length: u32) -> RusticResult<Bytes> {
        self.backend.read_partial(kind, id, is_tree, offset, length)
    }

    fn warmup_path(&self, kind: FileType, id: &Id) -> String {
        self.backend.warmup_path(kind, id)
    }
}

impl WriteBackend for Overlay {
    fn write_bytes(&self, kind: FileType, id: &Id, _: bool, content: BytesList) -> RusticResult<()> {
        let content = Bytes::from(content.into_vec().concat());
        self.edit_listing(kind, |listing| listing.push((*id, content.len() as u32)));
        lock(&self.written).insert(*id, content);
        Ok(())
    }

    fn remove(&self, kind: FileType, id: &Id, _: bool) -> RusticResult<()> {
        self.edit_listing(kind, |listing| listing.retain(|(listed, _)| listed != id));
        Ok(())
    }
}
