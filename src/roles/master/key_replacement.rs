//! `barque keys replace`, on the leader: has another generation of authorities take over, and later ends the trust in the former
//! one. Both rewrite all keys in the state, in one transaction with the record that every master follows.

use std::sync::Arc;
use std::time::Duration;

use backup_model::Settings;
use backups::backup_store::sealed;
use consensus::{Consensus, Leadership};
use futures::StreamExt;
use identity::signing::SECRET_NAME;
use identity::{Authority, KeyRing, ReloadableCert, tls, token};
use objects::managed_fields::{self, Manager};
use objects::records::authorities::{Authorities as Record, record_key};
use objects::records::removed_masters;
use objects::sealing::{self, DATA_KEYS};
use objects::{Key, Object, Resource, Status, conditions, kind};
use registry::authorities::{fingerprint, read};
use serde_json::{Value, json};
use state::{Change, Precondition, Refusal, State, Stored};
use store::{FencedStore, Store};
use tokio::time::Instant;
use tracing::info;

use crate::authorities::{Authorities, Message};
use crate::exclusions::{self, Exclusive};

/// The most attempts to re-encrypt the keys when others change them meanwhile.
const ATTEMPTS: u32 = 5;
/// How many agents are asked at once, and how long one may take.
const AGENTS_AT_ONCE: usize = 64;
const AGENT_DEADLINE: Duration = Duration::from_secs(3);

/// What a replacement works with.
pub struct Replacement {
    pub authorities: Arc<Authorities>,
    pub consensus: Arc<Consensus>,
    pub store: Store,
    /// The id of the cluster, with its epoch.
    pub cluster: String,
}

impl Replacement {
    /// Does a step: begins, or ends the trust in the former generation; or only says whether that can be ended. The step goes on
    /// when the caller is gone, and no two are done at once.
    pub async fn step(self, finish: bool, dry_run: bool) -> Result<Value, Status> {
        let step = tokio::spawn(async move {
            let _turn = self.authorities.replacing.lock().await;
            if finish { self.finish(dry_run).await } else { self.begin().await }
        });
        step.await.unwrap_or_else(|error| Err(Status::internal(error)))
    }

    /// Has another generation take over. Does nothing while a former one is still trusted.
    async fn begin(&self) -> Result<Value, Status> {
        let fenced = self.leading()?;
        // An earlier attempt may still be on its way to the log: it comes before this, or never.
        let barrier = fenced.transact(Vec::new(), Vec::new()).await;
        barrier.map_err(|error| Status::unavailable(format!("failed to replace the keys: {error}")))?;
        let state = self.fresh().await?;
        if read(&state).is_some_and(|record| record.replacing) {
            check_removals(&state)?;
            return Ok(json!({"replacing": true}));
        }
        exclusions::check(&state, &self.cluster, Exclusive::ReplaceKeys)?;
        let authority = self.authorities.authority();
        // Always another one: that of an interrupted attempt may lie on the disk of a master that was removed since.
        let next = authority.next_generation().map_err(Status::internal)?;
        let in_use = fingerprint(&state, authority).map_err(Status::internal)?;
        self.authorities.prepare(&in_use, next.clone()).map_err(Status::internal)?;
        let successor = authority.succeeded_by(next.clone());
        let prepared = Message::IsPrepared(successor.fingerprint().map_err(Status::internal)?).encode()?;
        let message = Message::Prepare { in_use, next: Box::new(next) }.encode()?;
        self.consensus.announce(&message, std::future::ready(())).await.map_err(refused)?;
        // Asked again, as a late message of an earlier attempt may have come last. This master takes it over like all others:
        // when the record is in the state.
        self.consensus.announce(&prepared, self.reseal(&fenced, &successor, None)).await.map_err(refused)??;
        info!("started key replacement");
        Ok(json!({"replacing": true}))
    }

    /// Ends the trust in the former generation, if all masters and all nodes that are Ready use the new one.
    async fn finish(&self, dry_run: bool) -> Result<Value, Status> {
        let (fenced, state) = (self.leading()?, self.fresh().await?);
        let Some(record) = read(&state).filter(|record| record.replacing) else {
            return Ok(json!({"replacing": false, "missed": []}));
        };
        let newest = self.authorities.authority().newest();
        if newest.fingerprint().map_err(Status::internal)? != record.fingerprint {
            return Err(Status::unavailable("this master has not activated the new keys yet"));
        }
        let finishing = async {
            // Once all masters have taken over: one that had not could tell a node of the former generation.
            let missed = self.nodes_behind(&newest, &state).await?;
            if !dry_run {
                self.delete_tokens(&fenced).await?;
                self.reseal(&fenced, &newest, Some(&record)).await?;
            }
            Ok::<_, Status>(missed)
        };
        let message = Message::HasTakenOver(record.fingerprint.clone()).encode()?;
        let missed = self.consensus.announce(&message, finishing).await.map_err(refused)??;
        let serving = newest.serving().and_then(|serving| serving.hash()).map_err(Status::internal)?;
        Ok(json!({"replacing": dry_run, "missed": missed, "serving": serving}))
    }

    /// The names of nodes that are away: those among them that do not know the new generation will have to join again.
    async fn nodes_behind(&self, newest: &Authority, state: &State) -> Result<Vec<String>, Status> {
        let tls = newest.serving().and_then(|serving| {
            let own = ReloadableCert::new(newest.master_client(self.authorities.id())?)?;
            tls::agent_client(&serving, own)
        });
        let tls = tls.map_err(Status::internal)?;
        let nodes: Vec<Value> = state.list(&Resource::from("nodes")).filter_map(|node| node.to_value().ok()).collect();
        let asked = futures::stream::iter(nodes).map(|node| {
            let tls = Arc::clone(&tls);
            async move {
                let asking = apiserver::ask_agent(&node, tls, "/masters");
                let follows = matches!(tokio::time::timeout(AGENT_DEADLINE, asking).await, Ok(Ok(_)));
                let name = node["metadata"]["name"].as_str().unwrap_or_default().to_owned();
                (!follows).then(|| (name, conditions::is_true(&node["status"], "Ready")))
            }
        });
        let behind: Vec<(String, bool)> =
            asked.buffer_unordered(AGENTS_AT_ONCE).filter_map(std::future::ready).collect().await;
        let (ready, mut away): (Vec<_>, Vec<_>) = behind.into_iter().partition(|(_, ready)| *ready);
        if let Some((name, _)) = ready.first() {
            let reason = format!(
                "{} Ready nodes, such as {name}, do not use the new keys yet: agents of this release switch within \
                 seconds, older ones must be upgraded first",
                ready.len()
            );
            return Err(Status::new(409, "Conflict", reason));
        }
        away.sort();
        Ok(away.into_iter().map(|(name, _)| name).collect())
    }

    /// Deletes join tokens until few are left. Whoever has one could join, and would be given the new keys; joiners of the cluster do
    /// not take these tokens any more.
    async fn delete_tokens(&self, fenced: &FencedStore) -> Result<(), Status> {
        loop {
            let state = self.fresh().await?;
            let Some(writes) = token_batch(&state) else { return Ok(()) };
            match fenced.transact(writes.preconditions, writes.changes).await {
                Ok(_) | Err(store::Error::Refused(Refusal::Changed { .. } | Refusal::NotFound(_))) => {}
                Err(error) => return Err(Status::unavailable(format!("failed to delete the join tokens: {error}"))),
            }
        }
    }

    /// Writes the record, and with it all keys in the state, sealed by `successor`: with new ones at the beginning, and without
    /// those from before at the end, when there is a `record`.
    async fn reseal(&self, fenced: &FencedStore, successor: &Authority, record: Option<&Record>) -> Result<(), Status> {
        for _ in 0..ATTEMPTS {
            let state = self.fresh().await?;
            let Writes { preconditions, changes, .. } = self.keys(&state, successor, record)?;
            match fenced.transact(preconditions, changes).await {
                Ok(_) => return Ok(()),
                Err(store::Error::Refused(
                    Refusal::Changed { .. } | Refusal::AlreadyExists(_) | Refusal::NotFound(_),
                )) => {}
                Err(error) => return Err(Status::unavailable(format!("failed to replace the keys: {error}"))),
            }
        }
        Err(Status::unavailable("failed to replace the keys because they were changed concurrently: try again"))
    }

    fn keys<'a>(
        &self,
        state: &'a State,
        successor: &Authority,
        finished: Option<&Record>,
    ) -> Result<Writes<'a>, Status> {
        let (now, mut writes, mut newest) = (base::clock::now(), Writes::new(state), 0);
        let (data_keys, seal) = successor
            .data_keys()
            .and_then(|data_keys| Ok((data_keys, successor.signing_seal()?)))
            .map_err(Status::internal)?;
        for stored in state.list(&DATA_KEYS.into()) {
            let Some(number) = sealing::number_of(&stored.key) else { continue };
            newest = newest.max(number);
            let known = self.authorities.data_keys();
            let mut object = known.resealed(number, &stored.object, &data_keys).map_err(Status::internal)?;
            if finished.is_none() && !object.meta.deleting {
                object = sealing::given_up(&object, now).map_err(Status::internal)?;
            }
            writes.put(stored.key.clone(), object);
        }
        if finished.is_none() {
            let made = data_keys.make(newest + 1, now).map_err(Status::internal)?;
            writes.put(sealing::record_key(newest + 1), made);
        } else {
            for stored in join_tokens(state) {
                writes.delete(stored);
            }
        }
        let key = Key::new("secrets", token::NAMESPACE, SECRET_NAME);
        let stored = state.get(&key).ok_or_else(|| Status::unavailable("the cluster has no token signing keys yet"))?;
        let mut secret = stored.to_value().map_err(Status::internal)?;
        let ring = KeyRing::of_secret(&secret, self.authorities.seal()).map_err(Status::internal)?;
        let (ring, record) = match finished {
            None => {
                let (ring, signing_key) = ring.with_new_signer(now).map_err(Status::internal)?;
                let fingerprint = successor.fingerprint().map_err(Status::internal)?;
                (ring, Record { fingerprint, replacing: true, signing_key })
            }
            Some(record) => (
                ring.since(&record.signing_key).map_err(Status::internal)?,
                Record { replacing: false, ..record.clone() },
            ),
        };
        let old = secret.clone();
        secret["data"] = ring.secret(&seal).map_err(Status::internal)?["data"].take();
        let kind = kind::by_kind("v1", "Secret").ok_or_else(|| Status::internal("the kind Secret is unknown"))?;
        managed_fields::track(kind, Some(&old), &mut secret, Manager::API_SERVER, &registry::now());
        writes.put(key, Object::new(kind, &secret).map_err(Status::internal)?);
        match registry::backups::settings(state) {
            Some(mut settings) => {
                settings.sealed = sealed::seal(&seal, &sealed::open(self.authorities.seal(), &settings)?)?;
                writes.put(Settings::key(), settings.object().map_err(Status::internal)?);
            }
            None => writes.preconditions.push(Precondition::Absent(Settings::key())),
        }
        let key = notifications::settings_key();
        if let Some(settings) = notifications::resealed_settings(state, self.authorities.seal(), &seal)? {
            writes.put(key, settings);
        } else if state.get(&key).is_none() {
            writes.preconditions.push(Precondition::Absent(key));
        }
        writes.put(record_key(), record.record(&base::random::uid(), now).map_err(Status::internal)?);
        Ok(writes)
    }

    fn leading(&self) -> Result<FencedStore, Status> {
        match *self.consensus.leadership().borrow() {
            Leadership::Leader { token } => Ok(FencedStore::new(self.store.clone(), token)),
            Leadership::Follower { .. } => {
                Err(Status::unavailable("this master is not the leader: send the request to the leader"))
            }
        }
    }

    async fn fresh(&self) -> Result<State, Status> {
        let state = self.store.fresh(Instant::now() + store::DEADLINE).await;
        state.map_err(|error| Status::unavailable(error.to_string()))
    }
}

/// Changes of objects that nobody else may have changed meanwhile.
struct Writes<'a> {
    state: &'a State,
    preconditions: Vec<Precondition>,
    changes: Vec<Change>,
}

impl<'a> Writes<'a> {
    fn new(state: &'a State) -> Self {
        Self { state, preconditions: Vec::new(), changes: Vec::new() }
    }

    /// Returns the bytes that the deletion takes in the log.
    fn delete(&mut self, stored: &Stored) -> usize {
        let unchanged = Precondition::Unchanged { key: stored.key.clone(), revision: stored.revision };
        let change = Change::Delete { key: stored.key.clone() };
        let bytes = state::command::encoded_size(&(&unchanged, &change));
        self.preconditions.push(unchanged);
        self.changes.push(change);
        bytes
    }

    fn put(&mut self, key: Key, object: Object) {
        self.preconditions.push(match self.state.get(&key) {
            Some(stored) => Precondition::Unchanged { key: key.clone(), revision: stored.revision },
            None => Precondition::Absent(key.clone()),
        });
        self.changes.push(Change::Put { key, object: Arc::new(object) });
    }
}

/// The Secrets that keep join tokens.
fn join_tokens(state: &State) -> impl Iterator<Item = &Arc<Stored>> {
    let is_token = |key: &Key| &*key.namespace == token::NAMESPACE && token::is_record(&key.name);
    state.list(&"secrets".into()).filter(move |stored| is_token(&stored.key))
}

/// A full batch of deletions of join tokens; `None` if the rest fits into the transaction that ends the replacement.
fn token_batch(state: &State) -> Option<Writes<'_>> {
    let mut writes = Writes::new(state);
    let mut bytes = 0;
    for stored in join_tokens(state) {
        bytes += writes.delete(stored);
        if bytes >= store::BATCH_BYTES {
            return Some(writes);
        }
    }
    None
}

/// Refuses while a master was removed since the present replacement began: it has the new keys as well.
fn check_removals(state: &State) -> Result<(), Status> {
    let begun = state.get(&record_key()).map(|record| record.revision);
    let removed = state.list(&removed_masters::resource()).any(|removed| Some(removed.revision) > begun);
    if !removed {
        return Ok(());
    }
    let reason = "a master was removed since the keys began to be replaced, and has the new ones, too: finish that (barque keys \
                  replace --finish), and then replace them once more";
    Err(Status::new(409, "Conflict", reason))
}

fn refused(error: consensus::Error) -> Status {
    match error {
        consensus::Error::Refused(reason) => {
            Status::new(409, "Conflict", format!("the keys cannot be replaced now: {reason}"))
        }
        error => Status::unavailable(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use store::testing::DirectProposer;

    #[tokio::test]
    async fn join_tokens_are_deleted_in_batches_sized_by_bytes() {
        for (width, expected) in [(4_usize, 0), (240, 2)] {
            let (store, direct) = DirectProposer::start();
            let put = |number: usize| {
                let name = token::secret_name(&format!("{number:0width$}"));
                let metadata = json!({"name": name, "namespace": token::NAMESPACE, "uid": number.to_string()});
                let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata});
                let object = Object::new(kind::by_kind("v1", "Secret").unwrap(), &secret).unwrap();
                Change::Put { key: Key::new("secrets", token::NAMESPACE, &name), object: Arc::new(object) }
            };
            direct.write((0..1_200).map(put).collect());
            let mut batches = 0;
            while let Some(writes) = token_batch(&store.current()) {
                let bytes = state::command::encoded_size(&(&writes.preconditions, &writes.changes));
                assert!(bytes.abs_diff(store::BATCH_BYTES) < 1_024, "{bytes} bytes with ids of {width}");
                direct.write(writes.changes);
                batches += 1;
            }
            assert_eq!(batches, expected, "ids of {width}");
        }
    }
}
