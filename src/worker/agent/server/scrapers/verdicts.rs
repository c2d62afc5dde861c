//! A bounded cache of what the masters said about tokens. Pure. It holds hashes of tokens, never tokens.

use crate::limits::{VERDICT_ALLOWED_TTL, VERDICT_DENIED_TTL, VERDICTS_MAX};
use sha2::{Digest, Sha256};
use std::collections::HashMap;
use tokio::time::Instant;

/// Whether a token may read a subresource of this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Verdict {
    Allowed,
    /// The token is not valid.
    InvalidToken,
    /// The token's user lacks the right.
    Denied {
        user: String,
    },
}

/// A token's hash and a subresource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Key([u8; 32], &'static str);

impl Key {
    pub fn new(token: &str, subresource: &'static str) -> Self {
        Self(Sha256::digest(token).into(), subresource)
    }
}

/// Verdicts with their expiry times.
#[derive(Debug, Default)]
pub(super) struct Verdicts(HashMap<Key, (Verdict, Instant)>);

impl Verdicts {
    /// The verdict, unless it has expired.
    pub fn get(&self, key: &Key, now: Instant) -> Option<Verdict> {
        self.0.get(key).filter(|(_, expires)| now < *expires).map(|(verdict, _)| verdict.clone())
    }

    /// Stores a verdict. In a full cache refusals go first, so that invalid tokens cannot displace valid ones.
    pub fn insert(&mut self, key: Key, verdict: Verdict, now: Instant) {
        let ttl = if verdict == Verdict::Allowed { VERDICT_ALLOWED_TTL } else { VERDICT_DENIED_TTL };
        self.0.retain(|_, (_, expires)| now < *expires);
        self.0.insert(key, (verdict, now + ttl));
        if self.0.len() > VERDICTS_MAX {
            let least = self.0.iter().min_by_key(|(_, (verdict, expires))| (*verdict == Verdict::Allowed, *expires));
            if let Some(key) = least.map(|(key, _)| *key) {
                self.0.remove(&key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn auth_decision_is_cached_per_token_and_subresource_and_expires() {
        let (mut verdicts, now) = (Verdicts::default(), Instant::now());
        let (good, bad) = (Key::new("good", "metrics"), Key::new("bad", "metrics"));
        verdicts.insert(good, Verdict::Allowed, now);
        verdicts.insert(bad, Verdict::InvalidToken, now);
        assert_eq!(verdicts.get(&Key::new("good", "stats"), now), None);
        let both = |after| [good, bad].map(|key| verdicts.get(&key, now + after));
        assert_eq!(both(VERDICT_DENIED_TTL / 2), [Some(Verdict::Allowed), Some(Verdict::InvalidToken)]);
        assert_eq!(both(VERDICT_DENIED_TTL), [Some(Verdict::Allowed), None]);
        assert_eq!(both(VERDICT_ALLOWED_TTL), [None, None]);
    }

    #[test]
    fn cache_is_bounded_and_denials_evict_no_allowed_entry() {
        let (mut verdicts, start) = (Verdicts::default(), Instant::now());
        let good = Key::new("good", "metrics");
        verdicts.insert(good, Verdict::Allowed, start);
        // From here on the permission is the entry that expires first.
        let now = start + VERDICT_ALLOWED_TTL - VERDICT_DENIED_TTL / 2;
        for (verdict, kept) in [(Verdict::InvalidToken, Some(Verdict::Allowed)), (Verdict::Allowed, None)] {
            for number in 0..2 * VERDICTS_MAX {
                verdicts.insert(Key::new(&number.to_string(), "metrics"), verdict.clone(), now);
            }
            assert_eq!((verdicts.0.len(), verdicts.get(&good, now)), (VERDICTS_MAX, kept));
        }
    }
}
