//! A cache of tokens whose signature was verified. Most requests carry the same few tokens, and verifying a signature
//! costs more than all other checks of a token.

use std::collections::HashSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use sha2::{Digest, Sha256};

/// Tokens remembered, 32 bytes each; beyond it the table starts over, which only has some checked once more.
const TOKENS_MAX: usize = 8_192;

/// The tokens whose signature a key ring has verified. A valid signature stays valid; all other checks of a token are
/// repeated.
#[derive(Default)]
pub(crate) struct VerifiedTokens(Mutex<HashSet<Fingerprint>>);

/// The hash of a token: no token itself stays in memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Fingerprint([u8; 32]);

impl Fingerprint {
    /// The hash of a whole token, its signature included.
    pub fn of(token: &str) -> Self {
        Self(Sha256::digest(token).into())
    }
}

impl VerifiedTokens {
    /// Whether the signature of this token was verified before.
    pub fn holds(&self, token: &Fingerprint) -> bool {
        self.lock().contains(token)
    }

    /// Remembers that the signature of this token is valid.
    pub fn add(&self, token: Fingerprint) {
        let mut tokens = self.lock();
        if tokens.len() >= TOKENS_MAX {
            tokens.clear();
        }
        tokens.insert(token);
    }

    fn lock(&self) -> MutexGuard<'_, HashSet<Fingerprint>> {
        // A set stays consistent whatever panics while it is held.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cache_holds_the_newest_token_and_never_exceeds_its_capacity() {
        let verified = VerifiedTokens::default();
        for number in 0..=TOKENS_MAX {
            let token = Fingerprint::of(&number.to_string());
            assert!(!verified.holds(&token));
            verified.add(token);
            assert!(verified.holds(&token));
            assert!(verified.lock().len() <= TOKENS_MAX);
        }
    }
}
