//! Remembers that the engine has reported damage, because openraft passes errors on only as text.

use std::sync::{Arc, OnceLock};

use crate::batch::Durability;
use crate::engine::{Change, Engine, Family, Scan};
use crate::error::Error;

/// The first damage that a read or write has met. Does not keep the database open.
#[derive(Clone, Default)]
pub struct Corruption(Arc<OnceLock<String>>);

impl Corruption {
    /// Its [description](Error::damage), if there was any.
    pub fn found(&self) -> Option<&str> {
        self.0.get().map(String::as_str)
    }

    fn record(&self, error: &Error) {
        if let Some(damage) = error.damage() {
            self.0.get_or_init(|| damage);
        }
    }
}

/// An engine whose errors are recorded.
pub(crate) struct Observed(pub Arc<dyn Engine>, pub Corruption);

impl Engine for Observed {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        self.0.get(family, key).inspect_err(|error| self.1.record(error))
    }

    fn scan(&self, family: Family, from: &[u8]) -> Scan<'_> {
        Box::new(self.0.scan(family, from).map(|item| item.inspect_err(|error| self.1.record(error))))
    }

    fn last_key(&self, family: Family) -> Result<Option<Box<[u8]>>, Error> {
        self.0.last_key(family).inspect_err(|error| self.1.record(error))
    }

    fn write(&self, changes: &[(Family, Change<'_>)], durability: Durability) -> Result<(), Error> {
        self.0.write(changes, durability).inspect_err(|error| self.1.record(error))
    }

    fn compaction_bytes(&self) -> u64 {
        self.0.compaction_bytes()
    }

    fn check_files(&self) -> Result<(), Error> {
        self.0.check_files()
    }

    fn drop_cache(&self) {
        self.0.drop_cache();
    }
}
