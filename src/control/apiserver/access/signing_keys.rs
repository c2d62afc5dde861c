//! The keys that sign tokens of service accounts, as this master's copy of the state has them.

use std::sync::{Arc, Mutex, PoisonError};

use identity::signing::SECRET_NAME;
use identity::{KeyRing, Seal, token};
use objects::{Key, Status};
use state::{Revision, State};

/// Decrypts the keys once after each change.
pub struct SigningKeys {
    seal: Arc<Seal>,
    opened: Mutex<Option<(Revision, Option<Arc<KeyRing>>)>>,
}

impl SigningKeys {
    /// Keys that are encrypted with `seal`.
    pub fn new(seal: Arc<Seal>) -> Self {
        Self { seal, opened: Mutex::default() }
    }

    /// The keys in `state`; `None` when the leader has made none yet, or they cannot be decrypted.
    pub fn ring(&self, state: &State) -> Option<Arc<KeyRing>> {
        let stored = state.get(&Key::new("secrets", token::NAMESPACE, SECRET_NAME))?;
        let mut opened = self.opened.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((revision, ring)) = &*opened
            && *revision == stored.revision
        {
            return ring.clone();
        }
        let ring = stored.to_value().ok().and_then(|secret| match KeyRing::of_secret(&secret, &self.seal) {
            Ok(ring) if !ring.is_empty() => Some(Arc::new(ring)),
            Ok(_) => None,
            Err(error) => {
                tracing::error!(%error, "failed to decrypt token signing keys, rejecting tokens");
                None
            }
        });
        *opened = Some((stored.revision, ring.clone()));
        ring
    }
}

/// 503: there are no keys.
pub fn no_keys() -> Status {
    Status::unavailable("the cluster has no token signing keys yet; try again shortly")
}
