//! Join tokens: a token is checked against the record in its Secret, and each use is counted exactly once. Expired
//! Secrets are deleted by the controllers.

use std::sync::Arc;

use identity::token::{NAMESPACE, joiner, secret_name};
use identity::{JoinRole, JoinToken, JoinTokenRecord};
use objects::managed_fields::{self, Manager};
use objects::{Key, Object, Status, kind};
use state::{Change, Origin, Precondition, Refusal, Stored};
use store::Store;
use tokio::time::Instant;

/// No name is reserved in a record with this many entries. A token has at most 1,000 uses, with three entries each.
const JOINED_MAX: usize = 3_000;

/// Checks whether a token is valid for this joiner now. Changes nothing.
///
/// # Errors
/// 401 with the reason; 503 when the cluster cannot be asked.
pub async fn check(store: &Store, token: &JoinToken, role: JoinRole, joiner: &str) -> Result<(), Status> {
    read_record(store, token, role, joiner, Instant::now() + store::DEADLINE).await.map(|_| ())
}

/// As [`check`] for any new joiner. With `may_be_used_up`, a token without uses left is accepted.
///
/// # Errors
/// As [`check`].
pub async fn check_unclaimed(store: &Store, token: &JoinToken, may_be_used_up: bool) -> Result<(), Status> {
    let record = find(store, token, Instant::now() + store::DEADLINE).await?.map(|(_, record)| record);
    match token.verify(record.as_ref(), token.role(), "", base::clock::now()) {
        Err(identity::Error::TokenUsedUp) if may_be_used_up => Ok(()),
        outcome => outcome.map(drop).map_err(unauthorized),
    }
}

/// Counts the use of a token. A repeated request, whose answer was lost, is accepted again and not counted. Of several
/// requests for the last use, one succeeds.
///
/// # Errors
/// As [`check`].
pub async fn use_up(store: &Store, token: &JoinToken, role: JoinRole, joiner: &str) -> Result<(), Status> {
    let deadline = Instant::now() + store::DEADLINE;
    loop {
        let Some((stored, record)) = read_record(store, token, role, joiner, deadline).await? else { return Ok(()) };
        if replace(store, &stored, &record, deadline).await? {
            return Ok(());
        }
    }
}

/// Reserves a name for the machine at `address`, among those that join with this token, which the caller has checked.
/// Returns false if another machine has reserved it. Counts no use.
///
/// A reservation is two more entries in the record's list of joiners, which older masters preserve.
///
/// # Errors
/// As [`check`].
pub async fn reserve_name(store: &Store, token: &JoinToken, name: &str, address: &str) -> Result<bool, Status> {
    let (by_anyone, by_this_machine) = (joiner(&["name", name]), joiner(&["name", name, address]));
    let deadline = Instant::now() + store::DEADLINE;
    loop {
        let found = find(store, token, deadline).await?;
        let (stored, mut record) = found.ok_or_else(|| unauthorized(identity::Error::TokenUnknown))?;
        if record.joined.contains(&by_anyone) {
            return Ok(record.joined.contains(&by_this_machine));
        }
        if record.uses_left == Some(0) || record.joined.len() >= JOINED_MAX {
            return Ok(true);
        }
        record.joined.extend([by_anyone.clone(), by_this_machine.clone()]);
        if replace(store, &stored, &record, deadline).await? {
            return Ok(true);
        }
    }
}

/// Writes a record in place of the stored one. Returns false if that has changed or was deleted since it was read.
async fn replace(store: &Store, stored: &Stored, record: &JoinTokenRecord, deadline: Instant) -> Result<bool, Status> {
    let object = rewritten(stored, record).ok_or_else(|| Status::internal("failed to update the token's record"))?;
    let unchanged = Precondition::Unchanged { key: stored.key.clone(), revision: stored.revision };
    let changes = vec![Change::Put { key: stored.key.clone(), object }];
    match store.transact(Origin::Client("system:join".into()), vec![unchanged], changes, deadline).await {
        Ok(_) => Ok(true),
        Err(store::Error::Refused(Refusal::Changed { .. } | Refusal::NotFound(_) | Refusal::UidMismatch { .. }))
            if Instant::now() < deadline =>
        {
            Ok(false)
        }
        Err(error) => Err(Status::unavailable(error.to_string())),
    }
}

/// The Secret with this token's id, and its record.
async fn find(
    store: &Store,
    token: &JoinToken,
    deadline: Instant,
) -> Result<Option<(Arc<Stored>, JoinTokenRecord)>, Status> {
    let state = store.fresh(deadline).await.map_err(|error| Status::unavailable(error.to_string()))?;
    let stored = state.get(&Key::new("secrets", NAMESPACE, &secret_name(token.id()))).cloned();
    let record = stored.as_deref().and_then(read);
    Ok(stored.zip(record))
}

/// The record after this use, with the present Secret; `None` when the use is counted already.
async fn read_record(
    store: &Store,
    token: &JoinToken,
    role: JoinRole,
    joiner: &str,
    deadline: Instant,
) -> Result<Option<(Arc<Stored>, JoinTokenRecord)>, Status> {
    let (stored, record) = find(store, token, deadline).await?.unzip();
    let counted = token.verify(record.as_ref(), role, joiner, base::clock::now()).map_err(unauthorized)?;
    Ok(stored.zip(counted))
}

/// 401 with the reason why a token is refused.
pub fn unauthorized(error: identity::Error) -> Status {
    Status::new(401, "Unauthorized", error.to_string())
}

fn read(stored: &Stored) -> Option<JoinTokenRecord> {
    JoinTokenRecord::of_secret(&stored.to_value().ok()?)
}

fn rewritten(stored: &Stored, record: &JoinTokenRecord) -> Option<Arc<Object>> {
    let secret = kind::by_kind("v1", "Secret")?;
    let old = stored.to_value().ok()?;
    let mut value = old.clone();
    record.put_into(&mut value);
    managed_fields::track(secret, Some(&old), &mut value, Manager::API_SERVER, &registry::now());
    Object::new(secret, &value).ok().map(Arc::new)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use store::testing::DirectProposer;

    struct World {
        direct: Arc<DirectProposer>,
        store: Store,
        token: JoinToken,
    }

    impl World {
        /// A cluster with a token for nodes that has so many uses.
        fn new(uses: u32) -> Self {
            let (store, direct) = DirectProposer::start();
            let token = JoinToken::new(JoinRole::Node, "0".repeat(64));
            let world = Self { direct, store, token };
            let record = world.token.record(base::clock::now() + Duration::from_secs(60), Some(uses));
            world.direct.write(world.keeping(&record));
            world
        }

        /// The change that keeps this record, whatever was there.
        fn keeping(&self, record: &JoinTokenRecord) -> Vec<Change> {
            let mut value = record.secret();
            value["metadata"]["uid"] = "u".into();
            value.as_object_mut().unwrap().remove("stringData");
            record.put_into(&mut value);
            let object = Object::new(kind::by_kind("v1", "Secret").unwrap(), &value).unwrap();
            vec![Change::Put { key: self.key(), object: Arc::new(object) }]
        }

        /// Counts this joiner between another one's read and its write.
        fn join_first(&self, joiner: &str) {
            let taken = self.token.verify(Some(&self.record()), JoinRole::Node, joiner, base::clock::now());
            let changes = self.keeping(&taken.unwrap().expect("a use"));
            self.direct.before_next_proposal(|direct| drop(direct.write(changes)));
        }

        fn key(&self) -> Key {
            Key::new("secrets", NAMESPACE, &secret_name(self.token.id()))
        }

        fn record(&self) -> JoinTokenRecord {
            read(self.store.current().get(&self.key()).unwrap()).unwrap()
        }

        async fn joins(&self, joiner: &str) -> Result<(), String> {
            use_up(&self.store, &self.token, JoinRole::Node, joiner).await.map_err(|status| {
                assert_eq!(status.code, 401, "{}", status.message);
                status.message
            })
        }
    }

    #[tokio::test]
    async fn a_use_is_counted_once_for_each_joiner() {
        let world = World::new(2);
        world.joins("one").await.unwrap();
        world.joins("one").await.unwrap();
        assert_eq!(world.record().uses_left, Some(1));
        world.joins("two").await.unwrap();
        let refused = world.joins("three").await.unwrap_err();
        assert!(refused.contains("used up") && refused.contains("barque token create"), "{refused}");
        world.joins("one").await.expect("a joiner whose answer was lost is not locked out");
        assert_eq!((world.record().uses_left, world.record().joined.len()), (Some(0), 2));
    }

    #[tokio::test]
    async fn a_name_is_reserved_for_the_first_machine_that_asks() {
        let world = World::new(2);
        // The first attempt to write loses a race.
        world.join_first("quick");
        for (name, address, granted) in [("a", "1", true), ("a", "2", false), ("a", "1", true), ("b", "2", true)] {
            let outcome = reserve_name(&world.store, &world.token, name, address).await.unwrap();
            assert_eq!(outcome, granted, "{name} {address}");
        }
        assert_eq!(world.record().uses_left, Some(1));
        world.joins("last").await.unwrap();
        let used_up = world.record();
        reserve_name(&world.store, &world.token, "c", "3").await.unwrap();
        assert_eq!(world.record(), used_up);
    }

    #[tokio::test]
    async fn checking_a_token_does_not_consume_a_use() {
        let world = World::new(1);
        check(&world.store, &world.token, JoinRole::Node, "one").await.unwrap();
        assert_eq!(world.record().uses_left, Some(1));
        let refused = check(&world.store, &world.token, JoinRole::Master, "one").await.unwrap_err();
        assert!(refused.message.contains("is for a node, not a master"), "{}", refused.message);
    }

    #[tokio::test]
    async fn only_one_of_two_racing_joiners_gets_the_last_use() {
        let world = World::new(1);
        world.join_first("quick");
        let refused = world.joins("slow").await.unwrap_err();
        assert!(refused.contains("used up"), "{refused}");
        assert_eq!((world.record().uses_left, world.record().joined), (Some(0), vec!["quick".to_owned()]));
        world.joins("quick").await.unwrap();
    }

    #[tokio::test]
    async fn two_racing_joiners_both_succeed_if_the_token_has_two_uses() {
        let world = World::new(2);
        world.join_first("quick");
        world.joins("slow").await.unwrap();
        assert_eq!((world.record().uses_left, world.record().joined.len()), (Some(0), 2));
    }
}
