//! The interface of a store.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::Error;

/// The directory with the owner files. A directory store without it is not mounted.
pub const OWNERS: &str = "owners/";
/// How long one request may take: a pack of 8 MiB at 14 KB/s.
pub(crate) const DEADLINE: Duration = Duration::from_secs(600);

/// The result of an operation.
pub type Pending<'a, T> = BoxFuture<'a, Result<T, Error>>;

/// A part of a listing.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Page {
    /// Paths and sizes.
    pub files: Vec<(String, u64)>,
    /// The token for the next page.
    pub next: Option<String>,
}

/// The operations on a store. None is retried.
pub trait Files: Send + Sync {
    /// Reads a file, or a part of it. A part that extends beyond the file's end is cut.
    fn read<'a>(&'a self, path: &'a str, range: Option<Range<u64>>) -> Pending<'a, Bytes>;

    /// Creates a file durably. Returns false if it exists, and leaves it as it is.
    fn create<'a>(&'a self, path: &'a str, content: Bytes) -> Pending<'a, bool>;

    /// Lists the files below `prefix`, which ends with a slash.
    fn page<'a>(&'a self, prefix: &'a str, after: Option<&'a str>) -> Pending<'a, Page>;

    /// Deletes a file, if it exists.
    fn delete<'a>(&'a self, path: &'a str) -> Pending<'a, ()>;

    /// All pages of a listing.
    fn list<'a>(&'a self, prefix: &'a str) -> Pending<'a, Vec<(String, u64)>> {
        Box::pin(async move {
            let mut all = self.page(prefix, None).await?;
            while let Some(after) = all.next {
                let page = self.page(prefix, Some(&after)).await?;
                all.files.extend(page.files);
                all.next = page.next.filter(|next| *next != after);
            }
            Ok(all.files)
        })
    }
}

/// A store that is accessed with its own credentials.
pub trait Bucket: Files {
    /// A URL that reads this file, or creates it; `None` for a directory.
    fn presign(&self, path: &str, creates: bool) -> Option<String>;

    /// Checks that files can be created, read and deleted. Returns whether presigned URLs cannot overwrite one.
    fn probe(&self) -> Pending<'_, bool>;
}

/// A path for [`Bucket::probe`].
pub(crate) fn probe_path() -> String {
    format!("{OWNERS}probe-{}", base::random::suffix(12))
}
