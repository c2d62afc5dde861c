//! The interface of a store.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::{Checksum, Error};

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

    /// Whether a file exists. The answer does not depend on a listing, which may be incomplete.
    fn exists<'a>(&'a self, path: &'a str) -> Pending<'a, bool> {
        Box::pin(async move {
            match self.read(path, Some(0..1)).await {
                Ok(_) => Ok(true),
                Err(Error::NotFound(_)) => Ok(false),
                Err(error) => Err(error),
            }
        })
    }

    /// All pages of a listing. A server may omit files without saying so: confirm an absence with [`Self::exists`].
    fn list<'a>(&'a self, prefix: &'a str) -> Pending<'a, Vec<(String, u64)>> {
        Box::pin(async move {
            let mut all = self.page(prefix, None).await?;
            let mut tokens = BTreeSet::new();
            while let Some(after) = all.next {
                if !tokens.insert(after.clone()) {
                    return Err(Error::Unavailable(format!(
                        "the store's listing of {prefix} repeats a page, and is incomplete: check the server"
                    )));
                }
                let page = self.page(prefix, Some(&after)).await?;
                all.files.extend(page.files);
                all.next = page.next;
            }
            Ok(all.files)
        })
    }
}

/// A store that is accessed with its own credentials.
pub trait Bucket: Files {
    /// Creates or overwrites a file in one step. Not for the files of a repository.
    fn replace<'a>(&'a self, path: &'a str, content: Bytes) -> Pending<'a, ()>;

    /// A URL that reads this file; `None` for a directory.
    fn presign_read(&self, path: &str) -> Option<String>;

    /// A URL that creates this file; `None` for a directory. Agents before release 0.5.0 send no checksum.
    fn presign_create(&self, path: &str, checksum: Option<&Checksum>) -> Option<String>;

    /// Checks that files can be created, listed, read and deleted. Returns whether presigned URLs cannot overwrite one.
    fn probe(&self) -> Pending<'_, bool>;

    /// Whether the store is a directory on the same file system as this path.
    fn shares_disk_with<'a>(&'a self, path: &'a Path) -> Pending<'a, bool>;
}

/// A path for [`Bucket::probe`].
pub(crate) fn probe_path() -> String {
    format!("{OWNERS}probe-{}", base::random::suffix(12))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A server that answers every request for a listing with its first page.
    struct Repeating;

    impl Files for Repeating {
        fn read<'a>(&'a self, path: &'a str, _: Option<Range<u64>>) -> Pending<'a, Bytes> {
            Box::pin(async { Err(Error::NotFound(path.to_owned())) })
        }

        fn create<'a>(&'a self, _: &'a str, _: Bytes) -> Pending<'a, bool> {
            Box::pin(async { Ok(true) })
        }

        fn page<'a>(&'a self, _: &'a str, _: Option<&'a str>) -> Pending<'a, Page> {
            Box::pin(async { Ok(Page { files: vec![("a".into(), 1)], next: Some("b".into()) }) })
        }

        fn delete<'a>(&'a self, _: &'a str) -> Pending<'a, ()> {
            Box::pin(async { Ok(()) })
        }
    }

    #[tokio::test]
    async fn listing_that_repeats_a_page_fails() {
        assert!(Repeating.list(OWNERS).await.unwrap_err().to_string().contains("is incomplete"));
    }
}
