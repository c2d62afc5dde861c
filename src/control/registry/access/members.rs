//! The list of revoked nodes and masters, which agents get in the responses to their heartbeats.

use std::sync::{Arc, Mutex, PoisonError};

use access_model::{KnownCertificate, MemberRevocations, Record, Revocation};
use identity::names;
use objects::records::removed_masters;
use state::{Revision, State};
use store::Store;
use tokio::time::Instant;

use super::records;
use super::validity::check_certificate;

/// A master's cache of the list, with the revision up to which it is known to hold.
#[derive(Debug, Default)]
pub struct RevokedMembers(Mutex<Option<(Revision, Arc<MemberRevocations>)>>);

impl RevokedMembers {
    /// The list for an agent that has the version `known`; `None` if this master has the same one, or has no quorum.
    pub async fn update(&self, store: &Store, known: &str, deadline: Instant) -> Option<Arc<MemberRevocations>> {
        if self.list(&store.shared()).version == known {
            return None;
        }
        // A linearizable read, so that a master that lags takes no revocation back.
        Some(self.list(&store.fresh(deadline).await.ok()?))
    }

    /// The list as of `state` or later.
    fn list(&self, state: &State) -> Arc<MemberRevocations> {
        let mut cached = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_unchanged = |since: Revision| {
            since >= state.revision()
                || [Revocation::RESOURCE.into(), removed_masters::resource()].iter().all(|resource| {
                    state.events_after(resource, since).is_some_and(|mut events| events.next().is_none())
                })
        };
        let current = match cached.take().filter(|(since, _)| is_unchanged(*since)) {
            Some((since, list)) => (since.max(state.revision()), list),
            None => (state.revision(), Arc::new(member_revocations(state))),
        };
        Arc::clone(&cached.insert(current).1)
    }
}

pub(super) fn member_revocations(state: &State) -> MemberRevocations {
    let removed = state.list(&removed_masters::resource()).filter_map(|record| removed_masters::id_of(&record.key));
    let mut nodes = Vec::new();
    for revocation in records::list::<Revocation>(state, Revocation::NODE_PREFIX) {
        // Agents know only times, which miss a certificate from a clock that was ahead.
        for known in records::of_user::<KnownCertificate>(state, &revocation.user) {
            if !revocation.covers(known.certificate.issued) && check_certificate(state, &known.certificate).is_err() {
                nodes.push(Revocation { serial: Some(known.certificate.serial.clone()), ..Revocation::default() });
            }
        }
        nodes.push(Arc::unwrap_or_clone(revocation));
    }
    MemberRevocations::new(removed.map(names::master_user).collect(), nodes)
}
