//! The loop of one replica: it takes the protocol's next step, exchanges records with the masters, and reports problems.

use std::net::SocketAddr;
use std::time::Duration;

use client::Call;
use http::Method;
use k8s_openapi::api::core::v1::PersistentVolume;
use placement::claims::{self, replicas};
use replica_model::api::{Answer, EXCHANGE, Message, Report};
use replica_model::drbd::{Connection, DiskState};
use replica_model::{Action, LocalState, Phase, REBUILD_AFTER, Record, Request, Version, decide, has_lost_data};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::Instant;

use super::replica::Replica;
use super::saved::Saved;
use crate::context::Context;
use crate::drbd::{self, Listed};
use crate::local::{LocalVolume, ReplicaFiles};

/// How often an idle replica's files are checked, and a failed creation or attachment is retried.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(10);
const RETRY: Duration = Duration::from_millis(500);
/// Short, because writes may be suspended while a dead master is asked.
const EXCHANGE_DEADLINE: Duration = Duration::from_secs(3);
/// How often the record is read while no watch shows the volume.
const READ_INTERVAL: Duration = Duration::from_secs(60);
/// How long steps fail before that is reported. A device stays busy for a moment after its pods were killed.
const PATIENCE: Duration = Duration::from_secs(15);
/// How long a primary waits for a requested takeover before it asks to continue alone.
const TAKEOVER_DEADLINE: Duration = Duration::from_secs(20);
const FAILURE_CHARS_MAX: usize = 400;

/// What wakes a worker.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Hint {
    /// The epoch and the resource version in which a watch shows the volume.
    pub revision: Option<(u64, String)>,
    pub devices: std::sync::Arc<std::collections::BTreeMap<u32, Listed>>,
    pub is_stopping: bool,
}

/// What follows a step.
enum Next {
    Wait(Duration),
    Send(Request),
    End,
}

pub(super) struct Worker {
    replica: Replica,
    memory: Memory,
}

/// What a worker need not save.
#[derive(Default)]
struct Memory {
    report: Option<Report>,
    /// The report that the masters have been sent.
    reported: Option<Report>,
    /// When they last answered; `None` if that may be outdated.
    answered: Option<Instant>,
    secret: Option<(Version, String)>,
    peer: Report,
    handover: Option<i64>,
    /// The earliest time to request a fence while a takeover is expected.
    yields_until: Option<Instant>,
    /// The size for which the device was last resized.
    resized_for: u64,
    /// The attempts to connect since the peers were last connected, and the time of the last.
    attempts: Option<(u32, Instant)>,
    /// The last error since it was last idle, and the time of the first.
    failure: Option<(String, Instant)>,
    /// The earliest time for the next creation or attachment.
    not_before: Option<Instant>,
    /// Whether the disk has failed since the replicas were last in sync.
    has_disk_failed: bool,
    /// Whether the device of a retired primary is being removed.
    is_released: bool,
    /// Among how many devices its rate is shared.
    sync_targets: usize,
    device_bytes: u64,
    /// Delays a shutdown while the device exists.
    attached: Option<watch::Receiver<()>>,
}

impl Worker {
    pub fn new(replica: Replica) -> Self {
        Self { replica, memory: Memory::default() }
    }

    /// Runs until the volume is gone.
    pub async fn run(mut self, mut hints: watch::Receiver<Hint>) {
        let mut revision = None;
        loop {
            let hint = hints.borrow_and_update().clone();
            let is_changed = std::mem::replace(&mut revision, hint.revision.clone()) != hint.revision;
            self.memory.answered.take_if(|at| is_changed || revision.is_none() && at.elapsed() > READ_INTERVAL);
            let (request, mut pause) = match Box::pin(self.step(&hint)).await {
                Ok(Next::End) => return,
                Ok(Next::Wait(Duration::ZERO)) => continue,
                Ok(Next::Wait(pause)) => (None, pause),
                Ok(Next::Send(request)) => (Some(request), RETRY),
                Err(error) => (None, self.fail(error)),
            };
            let is_due =
                request.is_some() || self.memory.answered.is_none() || self.memory.report != self.memory.reported;
            if is_due && !hint.is_stopping {
                match Box::pin(self.exchange(request)).await {
                    Ok(true) => continue,
                    Ok(false) => {}
                    Err(error) => {
                        tracing::debug!(
                            volume = self.replica.files.name,
                            error,
                            "failed to exchange records, retrying"
                        );
                        pause = RETRY;
                    }
                }
            }
            if let Ok(Err(_)) = tokio::time::timeout(pause, hints.changed()).await {
                return;
            }
        }
    }

    /// Notes an error, and returns the pause before the next attempt.
    fn fail(&mut self, error: String) -> Duration {
        let known = self.memory.failure.take();
        if known.as_ref().is_none_or(|(known, _)| *known != error) {
            tracing::warn!(volume = self.replica.files.name, error, "a step of a replica failed, retrying");
        }
        let since = known.map_or_else(Instant::now, |(_, since)| since);
        self.memory.failure = Some((error.chars().take(FAILURE_CHARS_MAX).collect(), since));
        self.memory.report.get_or_insert_default().failure = self.lasting_failure();
        if since.elapsed() > PATIENCE { CHECK_INTERVAL } else { RETRY }
    }

    fn lasting_failure(&self) -> Option<String> {
        self.memory.failure.clone().filter(|(_, since)| since.elapsed() > PATIENCE).map(|(error, _)| error)
    }

    async fn step(&mut self, hint: &Hint) -> Result<Next, String> {
        // Writes the file again if somebody has deleted it. A failure must not keep a deposed primary from stepping down.
        let _ = self.replica.save(|_| ()).await;
        let Some(record) = self.replica.saved.record.clone() else { return self.rest() };
        let node = self.replica.context.node.clone();
        let (mut local, is_primary) = (self.replica.observe(&record).await?, record.primary.node == node);
        self.update_report(&record, &local, hint);
        // The last report lets the secondary take over without waiting for missed heartbeats.
        if hint.is_stopping && local.device.is_none() && self.memory.attached.is_some() {
            let result = Box::pin(self.exchange(None)).await;
            self.memory.attached = None;
            return result.map(|_| Next::Wait(Duration::ZERO));
        }
        self.memory.attached = local.device.map(|_| self.replica.context.attached_replicas.subscribe());
        self.memory.is_released &= record.phase == Phase::Retired;
        match (record.phase, local.device) {
            (Phase::Retired, None) => {
                if self.replica.files.paths()[1].exists() {
                    self.replica.files.delete(is_primary).await?;
                }
                return self.rest();
            }
            // Pods keep the device until they stop. A pod is recorded before it mounts, so it is seen here or has to wait.
            (Phase::Retired, Some(_)) if !self.memory.is_released && self.replica.users().await?.is_empty() => {
                self.replica.files.withdraw();
                self.memory.is_released = self.replica.users().await?.is_empty();
            }
            (Phase::Adopting, None) if is_primary && !local.has_data => return self.adopt().await,
            // It has kept the device of a retired record. Its pods get their grace period.
            (Phase::Adopting, Some(it))
                if is_primary && local.is_published && !it.is_suspended && !self.replica.users().await?.is_empty() =>
            {
                self.replica.files.withdraw();
                return Ok(Next::Wait(RETRY));
            }
            _ => {}
        }
        local.is_stopping |= record.phase == Phase::Retired && (self.memory.is_released || !local.is_published);
        let action =
            decide(&node, &record, &local).or_else(|| self.needs_new_connection(&local).then_some(Action::Disconnect));
        if local.is_published && action != Some(Action::Unpublish) {
            self.replica.files.publish(&self.replica.device);
        }
        // The secondary disconnects in order to take over. A fence would make its copy stale instead.
        let yields = action == Some(Action::Request(Request::Fence)) && record.expects_takeover();
        self.memory.yields_until =
            yields.then(|| self.memory.yields_until.unwrap_or(Instant::now() + TAKEOVER_DEADLINE));
        if self.memory.yields_until.is_some_and(|until| Instant::now() < until) {
            return Ok(Next::Wait(RETRY));
        }
        match action {
            Some(action) => self.act(action, &local, is_primary).await,
            None => self.idle(&record, &local, hint).await,
        }
    }

    /// The step of a node that has nothing of the volume but its saved state.
    fn rest(&self) -> Result<Next, String> {
        if self.replica.saved.is_orphan {
            self.replica.forget().map(|()| Next::End)
        } else {
            Ok(Next::Wait(READ_INTERVAL))
        }
    }

    async fn adopt(&mut self) -> Result<Next, String> {
        let Saved { bytes, recorded_bytes, .. } = self.replica.saved;
        if recorded_bytes == 0 || !self.replica.files.adopt(bytes, recorded_bytes).await? {
            return Ok(Next::Wait(RETRY));
        }
        self.replica.save(|it| it.stamps = None).await.map(|()| Next::Wait(Duration::ZERO))
    }

    async fn act(&mut self, action: Action, local: &LocalState, is_primary: bool) -> Result<Next, String> {
        let (now, is_setup) = (Instant::now(), matches!(action, Action::Create | Action::Attach));
        if let Some(until) = self.memory.not_before.filter(|until| is_setup && *until > now) {
            return Ok(Next::Wait(CHECK_INTERVAL.min(until - now)));
        }
        // A connection that DRBD refuses fails at once, and each pairing takes three commits.
        if action == Action::Request(Request::Pair)
            && self.memory.attempts.is_some_and(|(_, at)| now < at + CHECK_INTERVAL)
        {
            return Ok(Next::Wait(RETRY));
        }
        if let Action::Connect(pairing) = action {
            let secret = self.memory.secret.clone().filter(|(known, _)| *known == pairing);
            let Some(((_, secret), addresses)) = secret.zip(self.addresses()) else { return Ok(Next::Wait(RETRY)) };
            if self.may_grow() {
                self.memory.resized_for = self.replica.saved.bytes;
                self.replica.device.resize().await?;
            }
            self.memory.attempts = Some((self.memory.attempts.map_or(1, |(count, _)| count.saturating_add(1)), now));
            self.replica.connect(pairing, addresses, &secret, !is_primary).await?;
        }
        if let Err(error) = Box::pin(self.replica.perform(action, local)).await {
            self.memory.not_before = self.memory.not_before.max(is_setup.then(|| Instant::now() + CHECK_INTERVAL));
            return Err(error);
        }
        if let Action::Request(request) = action {
            return Ok(Next::Send(request));
        }
        tracing::info!(volume = self.replica.files.name, ?action, "changed replica");
        self.memory.sync_targets = 0;
        let is_diskless = local.device.is_some_and(|device| device.disk == DiskState::Diskless);
        // A disk that fails every resynchronization rests until the leader has replaced it.
        if action == Action::Detach
            && is_diskless
            && !is_primary
            && self.memory.failure.is_none()
            && std::mem::replace(&mut self.memory.has_disk_failed, true)
        {
            self.memory.not_before = Some(now + REBUILD_AFTER + READ_INTERVAL);
            return Err("its disk returns I/O errors: see `dmesg` there".to_owned());
        }
        Ok(Next::Wait(Duration::ZERO))
    }

    async fn idle(&mut self, record: &Record, local: &LocalState, hint: &Hint) -> Result<Next, String> {
        let mut is_settled = record.phase != Phase::Retired && self.memory.handover.is_none();
        if let Some(status) = local.device.filter(|_| local.has_data) {
            self.replica.extend().await?;
            if record.phase == Phase::Retired && self.replica.is_too_small() {
                self.replica.device.resize().await?;
            }
            let bytes = drbd::device_bytes(&self.replica.device.path());
            if std::mem::replace(&mut self.memory.device_bytes, bytes) != bytes {
                self.replica.files.notify();
            }
            let targets = hint.devices.values().filter(|it| it.percent.is_some()).count();
            if status.disk == DiskState::Inconsistent && targets > 0 && targets != self.memory.sync_targets {
                self.replica.device.share_rate(targets).await?;
                self.memory.sync_targets = targets;
            }
            is_settled &= status.connection != Connection::Connecting;
        }
        self.memory.has_disk_failed &= !record.has_current_secondary();
        self.memory.failure = None;
        self.update_report(record, local, hint);
        Ok(Next::Wait(if is_settled { CHECK_INTERVAL } else { CHECK_INTERVAL / 5 }))
    }

    /// Its own address and its peer's, once the peer can know the same.
    fn addresses(&self) -> Option<[SocketAddr; 2]> {
        Some([self.memory.reported.as_ref()?.address?, self.memory.peer.address?])
    }

    /// Whether the files on both nodes are ready for a larger device.
    fn may_grow(&self) -> bool {
        let bytes = self.replica.saved.bytes;
        self.memory.resized_for < bytes
            && self.replica.extended_to.min(self.memory.peer.bytes) >= bytes
            && self.replica.is_too_small()
    }

    /// Whether the primary has to disconnect: to grow, or for other addresses, as after encryption was turned on.
    fn needs_new_connection(&self, local: &LocalState) -> bool {
        let has_moved =
            self.addresses().zip(self.replica.saved.connection).is_some_and(|(wanted, (_, used))| wanted != used);
        local.device.is_some_and(|device| device.is_primary && device.connection != Connection::StandAlone)
            && (has_moved || self.may_grow())
    }

    fn update_report(&mut self, record: &Record, local: &LocalState, hint: &Hint) {
        let Replica { context, host, files, saved, .. } = &self.replica;
        let ([image, _], before) = (files.paths(), self.memory.report.take().unwrap_or_default());
        let is_primary = record.primary.node == context.node;
        let loss = match local.has_data {
            false if local.is_published => Some("was deleted or replaced, and lasts only until the node reboots"),
            false if has_lost_data(record, local) => Some("is missing or truncated"),
            true if has_lost_data(record, local) => Some("is damaged, or was restored from a snapshot"),
            _ => None,
        };
        let loss = loss.filter(|_| is_primary).map(|loss| format!("{} or its metadata {loss}", image.display()));
        let is_connected = local.device.is_some_and(|device| device.connection == Connection::Connected);
        self.memory.attempts.take_if(|_| is_connected);
        let is_refused = self.memory.attempts.is_some_and(|(count, _)| count > 2);
        self.memory.report = Some(Report {
            address: host.address().map(|address| SocketAddr::new(address, saved.port)),
            handover: self.memory.handover.filter(|_| is_primary && !drbd::is_mounted(&self.replica.device.path())),
            has_image: image.is_file(),
            bytes: self.replica.extended_to,
            is_published: local.is_published,
            percent: hint.devices.get(&saved.port.into()).and_then(|listed| listed.percent),
            failure: self.lasting_failure().or(loss),
            cannot_connect: is_primary
                && !is_connected
                && (before.cannot_connect || is_refused || local.has_connect_timed_out),
        });
    }

    /// Sends its state, and saves what the masters answer. Returns whether that has changed anything.
    async fn exchange(&mut self, request: Option<Request>) -> Result<bool, String> {
        let Saved { volume, uid, epoch, record: saved, sequence, .. } = self.replica.saved.clone();
        let message = Message { volume, uid, epoch, saved, request, report: self.memory.report.clone() };
        let answer = send(&self.replica.context, &message).await?;
        if answer.epoch < epoch {
            return Err("the master is of an earlier epoch".to_owned());
        }
        let node = self.replica.context.node.clone();
        self.replica.save(|saved| learn(saved, &node, answer.epoch, answer.volume.as_ref())).await?;
        let (saved, before) = (&self.replica.saved, (self.addresses(), self.may_grow()));
        let active = answer.volume.as_ref().and_then(replicas::active);
        let (reports, handover) = active.map(|it| (it.reports, it.handover)).unwrap_or_default();
        let is_asked = std::mem::replace(&mut self.memory.handover, handover) != handover;
        // The masters have ignored a message with an outdated uid or epoch.
        let was_heard = saved.uid == message.uid && saved.epoch == epoch;
        (self.memory.answered, self.memory.reported) = (was_heard.then(Instant::now), message.report);
        self.memory.peer = reports.into_iter().find(|(other, _)| *other != node).unwrap_or_default().1;
        self.memory.secret = answer.secret;
        if saved.record != message.saved {
            let (phase, primary) = saved.record.as_ref().map(|it| (it.phase, &it.primary.node)).unzip();
            tracing::info!(volume = saved.volume, ?request, ?phase, primary, "saved the record of a replica");
        }
        Ok(is_asked || saved.sequence != sequence || (self.addresses(), self.may_grow()) != before)
    }
}

pub(super) async fn send(context: &Context, message: &Message) -> Result<Answer<PersistentVolume>, String> {
    let call = Call::new(Method::POST, EXCHANGE).json(&json!(message)).deadline(EXCHANGE_DEADLINE).repeatable();
    let answer = context.client.json(call).await.map_err(|error| error.to_string())?;
    let Answer::<Value> { epoch, volume, secret } =
        serde_json::from_value(answer).map_err(|error| error.to_string())?;
    Ok(Answer { epoch, volume: volume.map(views::from_value).transpose().map_err(|error| error.to_string())?, secret })
}

/// Takes over what masters of an epoch say about the volume.
fn learn(saved: &mut Saved, node: &str, epoch: u64, volume: Option<&PersistentVolume>) {
    saved.epoch = epoch;
    let is_same = |it: &&PersistentVolume| saved.uid.is_empty() || it.metadata.uid.as_ref() == Some(&saved.uid);
    if saved.is_orphan {
        return;
    }
    if let Some(volume) = volume.filter(is_same) {
        saved.uid = volume.metadata.uid.clone().unwrap_or_default();
        let policy = volume.spec.as_ref().and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref());
        saved.is_retained = policy == Some("Retain");
        if let Some(Ok(local)) = LocalVolume::of(volume) {
            saved.bytes = saved.bytes.max(ReplicaFiles::image_bytes(&local));
            saved.recorded_bytes = local.recorded_bytes;
        }
        let known = saved.record.as_ref().map(|record| record.version);
        let served = replicas::stored(volume).map(|replication| replication.record);
        saved.record = served.filter(|it| it.is_verified(epoch) && Some(it.version) > known).or(saved.record.take());
        return;
    }
    // Masters that were restored to a time before the volume do not know it. Its data stays, and its pods keep running.
    if volume.is_none() && saved.record.as_ref().is_some_and(|it| !it.is_verified(epoch) && it.phase != Phase::Retired)
    {
        return;
    }
    saved.is_orphan = true;
    if let Some(record) = saved.record.as_mut().filter(|record| record.phase != Phase::Retired) {
        // Whoever creates the volume again names the node whose image counts.
        let is_kept =
            volume.map_or(saved.is_retained && record.primary.node == node, |it| claims::local_node(it) == Some(node));
        (record.phase, record.primary.node) = (Phase::Retired, if is_kept { node } else { "" }.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use replica_model::Replication;

    use super::*;

    #[test]
    fn node_saves_only_verified_records_and_keeps_data_that_restored_masters_do_not_know() {
        let volume = |uid: &str, record: Record| {
            let mut value =
                json!({"metadata": {"uid": uid}, "spec": {"csi": {"driver": claims::DRIVER, "volumeHandle": "v"}}});
            replicas::store(&mut value, &Replication::new(uid, record));
            Some(views::from_value::<PersistentVolume>(value).unwrap())
        };
        let first = Record::new(5, "a", "b");
        let newer = first.with_accepted_loss(5, "b").unwrap();
        for (epoch, volume, expected) in [
            (5, volume("u", newer.clone()), ("b", Phase::Adopting)),
            (6, volume("u", newer.clone()), ("a", Phase::Adopting)),
            (6, None, ("a", Phase::Adopting)),
            (5, None, ("", Phase::Retired)),
            (5, volume("other", first.clone()), ("a", Phase::Retired)),
            (5, volume("other", newer), ("", Phase::Retired)),
        ] {
            let mut saved = Saved { uid: "u".into(), epoch: 5, record: Some(first.clone()), ..Saved::default() };
            learn(&mut saved, "a", epoch, volume.as_ref());
            let record = saved.record.unwrap();
            assert_eq!((record.primary.node.as_str(), record.phase), expected, "{epoch} {volume:?}");
        }
    }
}
