//! The newest epoch of the cluster that a process has seen: masters of an older one are refused, which were given up for lost
//! when the cluster was rebuilt or restored.

use http::{HeaderMap, HeaderValue};
use identity::Epoch;
use identity::epoch::EPOCH_HEADER;
use tokio::sync::watch;

/// The newest epoch seen, shared by the clients and the gateway of a process. Its owner keeps it over restarts.
#[derive(Debug, Clone, Default)]
pub struct NewestEpoch {
    newest: watch::Sender<Epoch>,
}

impl NewestEpoch {
    /// The newest epoch seen.
    pub fn get(&self) -> Epoch {
        self.newest.borrow().clone()
    }

    /// Notes that an epoch was seen; an older one changes nothing.
    pub fn raise(&self, epoch: Epoch) {
        self.newest.send_if_modified(|newest| {
            let is_newer = epoch.is_after(newest);
            if is_newer {
                *newest = epoch;
            }
            is_newer
        });
    }

    /// Wakes when a newer one is seen.
    pub fn subscribe(&self) -> watch::Receiver<Epoch> {
        self.newest.subscribe()
    }

    /// Names the newest epoch in a request: a master of an older one refuses it.
    pub(crate) fn name_in(&self, headers: &mut HeaderMap) {
        let newest = self.get();
        // Digits, letters and a hyphen.
        if let Some(value) = (!newest.is_first()).then(|| HeaderValue::try_from(newest.to_string()).ok()).flatten() {
            headers.insert(EPOCH_HEADER, value);
        }
    }

    /// Checks the epoch of a master by the headers of its answer.
    ///
    /// # Errors
    /// The reason why the answer must not be used.
    pub(crate) fn check(&self, headers: &HeaderMap) -> Result<(), String> {
        let found = epoch_of(headers);
        self.raise(found.clone());
        let newest = self.newest.borrow();
        if found == *newest {
            return Ok(());
        }
        let began = newest.began().map(|at| format!(" at {at}")).unwrap_or_default();
        Err(format!(
            "it belongs to the cluster from before it was rebuilt or restored{began}: empty its data directory and join it again"
        ))
    }
}

/// The epoch of the master that sent these headers.
pub(crate) fn epoch_of(headers: &HeaderMap) -> Epoch {
    let text = headers.get(EPOCH_HEADER).and_then(|value| value.to_str().ok()).unwrap_or_default();
    // Text is always an epoch.
    text.parse().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_masters_of_the_newest_epoch_are_used() {
        let seen = NewestEpoch::default();
        let check = |epoch: &str| {
            let value = HeaderValue::from_str(epoch).unwrap();
            seen.check(&HeaderMap::from_iter([(http::HeaderName::from_static(EPOCH_HEADER), value)]))
        };
        assert_eq!(seen.check(&HeaderMap::new()), Ok(()));
        assert_eq!([check("20-a-1"), check("20-a-1")], [Ok(()), Ok(())]);
        for refused in [seen.check(&HeaderMap::new()), check("10-a-1"), check("20-b-1")] {
            assert!(refused.unwrap_err().contains("before it was rebuilt or restored at 1970-01-01T00:00:20Z"));
        }
        assert_eq!(check("30-b-1"), Ok(()));
        assert!(check("20-a-1").is_err());
        assert_eq!(seen.get(), "30-b-1".parse().unwrap());
    }
}
