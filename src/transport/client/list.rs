//! Lists, which are read page by page.
//!
//! A parsed object takes about ten times the memory of its text, and the allocator is slow to return it. So pages stay
//! text, and a reflector parses one object at a time.

use base::percent;
use identity::Epoch;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::limits::PAGE_OBJECTS;
use crate::newest_epoch::epoch_of;
use crate::{Address, Call, Client, Error, Response};

/// All pages of a list.
pub(crate) struct Pages {
    /// The request, for messages.
    what: String,
    earlier: Vec<Response>,
    last: Response,
}

/// A page whose objects are not parsed.
#[derive(Deserialize)]
struct Page<'a> {
    #[serde(default)]
    metadata: Value,
    #[serde(borrow)]
    items: Option<Vec<&'a RawValue>>,
}

impl Client {
    /// Reads a whole list, page by page, all of one revision.
    ///
    /// # Errors
    /// As [`get`](Self::get); 410 when the revision of the first page is gone before the last.
    pub async fn list(&self, path: &str) -> Result<Value, Error> {
        self.pages(path).await?.join()
    }

    /// As [`list`](Self::list), without parsing the objects.
    pub(crate) async fn pages(&self, path: &str) -> Result<Pages, Error> {
        let separator = if path.contains('?') { '&' } else { '?' };
        let what = format!("GET {path}");
        let mut earlier = Vec::new();
        let mut position = String::new();
        loop {
            let more =
                if position.is_empty() { String::new() } else { format!("&continue={}", percent::encode(&position)) };
            let response = self.request(Call::get(format!("{path}{separator}limit={PAGE_OBJECTS}{more}"))).await?;
            let next = Page::read(&response, &what)?.metadata["continue"].as_str().unwrap_or_default().to_owned();
            if next.is_empty() || next == position {
                return Ok(Pages { what, earlier, last: response });
            }
            earlier.push(response);
            position = next;
        }
    }
}

impl<'a> Page<'a> {
    fn read(response: &'a Response, what: &str) -> Result<Self, Error> {
        if !response.status.is_success() {
            return Err(response.refusal());
        }
        serde_json::from_slice(&response.body)
            .map_err(|error| Error::Answer { what: what.to_owned(), reason: format!("invalid JSON: {error}") })
    }
}

impl Pages {
    /// The master that sent the last page.
    pub fn master(&self) -> &Address {
        &self.last.master
    }

    /// The epoch of that master.
    pub fn epoch(&self) -> Epoch {
        epoch_of(&self.last.headers)
    }

    /// The revision of the list.
    pub fn revision(&self) -> Result<u64, Error> {
        let first = Page::read(self.first(), &self.what)?;
        let revision = first.metadata["resourceVersion"].as_str().and_then(|version| version.parse().ok());
        revision.ok_or_else(|| self.unusable("the list has no numeric resourceVersion"))
    }

    /// Parses each object in turn and passes it to `visit`. Stops at the first error.
    pub fn for_each(&self, mut visit: impl FnMut(Value) -> Result<(), Error>) -> Result<(), Error> {
        for response in self.earlier.iter().chain([&self.last]) {
            let items = Page::read(response, &self.what)?.items.ok_or_else(|| self.unusable("it is not a list"))?;
            for item in items {
                let parsed = views::from_bytes(item.get().as_bytes());
                visit(parsed.map_err(|error| self.unusable(&format!("invalid JSON: {error}")))?)?;
            }
        }
        Ok(())
    }

    /// An error about the content of the list.
    pub fn unusable(&self, reason: &str) -> Error {
        Error::Answer { what: self.what.clone(), reason: reason.to_owned() }
    }

    fn first(&self) -> &Response {
        self.earlier.first().unwrap_or(&self.last)
    }

    /// The first page with the objects of all pages.
    fn join(&self) -> Result<Value, Error> {
        let mut list = self.first().json(&self.what)?;
        for response in self.earlier.iter().chain([&self.last]).skip(1) {
            let mut page = response.json(&self.what)?;
            match (list.get_mut("items"), page.get_mut("items")) {
                (Some(Value::Array(all)), Some(Value::Array(more))) => all.append(more),
                _ => return Err(self.unusable("it is not a list")),
            }
        }
        if let Some(metadata) = list.get_mut("metadata").and_then(Value::as_object_mut) {
            metadata.remove("continue");
            metadata.remove("remainingItemCount");
        }
        Ok(list)
    }
}
