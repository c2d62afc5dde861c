//! Which authorities a cluster has, while one generation replaces another. Pure.
//!
//! Masters first take the next generation, so that each of them trusts its certificates and opens what is sealed under it.
//! Then it takes over: it issues and seals. The former one stays trusted until every agent, user and pod knows the new one.

use crate::{CaBundle, Credential, Error};
use serde::{Deserialize, Serialize};

/// The certificate authorities that belong together, with their keys. Secret; `Debug` shows no key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Generation {
    /// For connections between masters.
    pub(crate) peers: Credential,
    /// For callers of the API and of agents.
    pub(crate) clients: Credential,
    /// For the API ports of masters and the ports of agents.
    pub(crate) serving: Credential,
}

/// An [`Authority`](crate::Authority) as data, for its file and for a master that joins. Secret; `Debug` shows no key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AuthorityBundle {
    pub(crate) cluster_id: String,
    #[serde(flatten)]
    pub(crate) current: Generation,
    /// The one that is about to take over.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    next: Option<Generation>,
    /// The one that was replaced, while it is still trusted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    former: Option<Generation>,
    /// Hashes of the `serving` authorities that were replaced, which join tokens of before carry.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    replaced: Vec<String>,
}

impl Generation {
    /// What tells it from others: the hash of the `peers` authority, from whose key the seals are derived.
    ///
    /// # Errors
    /// [`Error::Certificate`] when the certificate is damaged.
    pub fn fingerprint(&self) -> Result<String, Error> {
        CaBundle::from_pem(self.peers.certificate_pem())?.hash()
    }
}

impl AuthorityBundle {
    pub(crate) fn new(cluster_id: String, current: Generation) -> Self {
        Self { cluster_id, current, next: None, former: None, replaced: Vec::new() }
    }

    /// The generation that issues certificates and seals.
    pub fn current(&self) -> &Generation {
        &self.current
    }

    /// The generation whose certificates masters show to those who may not know a newer one. Until the replacement is in
    /// the state, that is sealed by it as well.
    pub fn shown(&self) -> &Generation {
        self.former.as_ref().unwrap_or(&self.current)
    }

    /// The generation that is about to take over.
    pub fn next(&self) -> Option<&Generation> {
        self.next.as_ref()
    }

    /// Whether the replaced generation is still trusted.
    pub fn is_replacing(&self) -> bool {
        self.former.is_some()
    }

    /// What others are told to trust, the newest last.
    pub(crate) fn published(&self) -> impl Iterator<Item = &Generation> {
        self.former.iter().chain([&self.current])
    }

    /// What masters trust, the newest last.
    pub(crate) fn trusted(&self) -> impl Iterator<Item = &Generation> {
        self.published().chain(&self.next)
    }

    /// Those whose seals open, the one that seals first.
    pub(crate) fn sealing(&self) -> impl Iterator<Item = &Generation> {
        [&self.current].into_iter().chain(&self.next).chain(&self.former)
    }

    /// Takes the generation that is to take over from the present one, which has the fingerprint `in_use`. Does nothing if
    /// another one is present.
    pub fn prepare(&mut self, in_use: &str, next: Generation) {
        if self.current.fingerprint().is_ok_and(|own| own == in_use) {
            // It may still be here when its replacement has just ended.
            self.forget_former();
            self.next = Some(next);
        }
    }

    /// Drops all generations but the present one.
    pub(crate) fn keep_only_current(&mut self) {
        self.next = None;
        self.forget_former();
    }

    /// The next generation takes over; the former one stays trusted.
    pub fn take_over(&mut self) {
        if let Some(next) = self.next.take() {
            self.former = Some(std::mem::replace(&mut self.current, next));
        }
    }

    /// Trusts only the present generation from now on.
    pub fn forget_former(&mut self) {
        self.replaced.extend(self.former.take().as_ref().and_then(serving_hash));
    }

    /// Whether a join token with this hash was made for this cluster, before or after its authorities were replaced.
    pub fn made_token_with(&self, hash: &str) -> bool {
        let known = self.trusted().filter_map(serving_hash);
        known.chain(self.replaced.iter().cloned()).any(|known| known == hash)
    }

    /// The generation that was replaced and is still trusted.
    pub fn former(&self) -> Option<&Generation> {
        self.former.as_ref()
    }
}

/// What join tokens carry; every certificate that was read has one.
fn serving_hash(generation: &Generation) -> Option<String> {
    CaBundle::from_pem(generation.serving.certificate_pem()).and_then(|serving| serving.hash()).ok()
}

impl std::fmt::Debug for Generation {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Generation").finish_non_exhaustive()
    }
}

impl std::fmt::Debug for AuthorityBundle {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("AuthorityBundle").field("cluster_id", &self.cluster_id).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Authority;

    fn generation() -> Generation {
        Authority::generate("c1").unwrap().next_generation().unwrap()
    }

    #[test]
    fn rotation_trusts_the_next_ca_before_it_issues_and_the_former_until_forgotten() {
        let (old, new) = (generation(), generation());
        let mut bundle = AuthorityBundle::new("c1".into(), old.clone());
        let text = serde_json::to_string(&bundle).unwrap();
        assert!(["next", "former", "replaced"].iter().all(|key| !text.contains(key)), "as older releases write it");
        let count = |bundle: &AuthorityBundle| (bundle.published().count(), bundle.trusted().count());
        bundle.take_over();
        assert_eq!((bundle.current(), count(&bundle)), (&old, (1, 1)), "there is no other one");
        for _ in 0..2 {
            bundle.prepare(&old.fingerprint().unwrap(), new.clone());
            assert_eq!((bundle.current(), bundle.shown(), count(&bundle)), (&old, &old, (1, 2)));
        }
        bundle.take_over();
        assert_eq!((bundle.current(), bundle.shown(), count(&bundle)), (&new, &old, (2, 2)));
        assert!(bundle.is_replacing() && bundle.published().last() == Some(&new));
        let text = serde_json::to_string(&bundle).unwrap();
        assert_eq!(serde_json::from_str::<AuthorityBundle>(&text).unwrap(), bundle);
        bundle.forget_former();
        assert_eq!((bundle.shown(), count(&bundle), bundle.is_replacing()), (&new, (1, 1), false));
        let made_with = |generation: &Generation| bundle.made_token_with(&serving_hash(generation).unwrap());
        assert_eq!([&old, &new, &generation()].map(made_with), [true, true, false]);
    }

    #[test]
    fn ca_replacement_starts_only_from_the_current_generation() {
        let (first, second, third) = (generation(), generation(), generation());
        let fingerprints = [&first, &second].map(|one| one.fingerprint().unwrap());
        let mut bundle = AuthorityBundle::new("c1".into(), first.clone());
        bundle.prepare(&fingerprints[0], generation());
        bundle.prepare(&fingerprints[0], second.clone());
        assert_eq!(bundle.next(), Some(&second), "the later one counts");
        bundle.take_over();
        bundle.prepare(&fingerprints[0], third.clone());
        assert_eq!((bundle.current(), bundle.next(), bundle.former()), (&second, None, Some(&first)));
        bundle.prepare(&fingerprints[1], third.clone());
        assert_eq!((bundle.current(), bundle.next(), bundle.former()), (&second, Some(&third), None));
    }
}
