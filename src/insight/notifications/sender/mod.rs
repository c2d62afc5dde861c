//! The loop of each master. The leader sends the findings and the heartbeat; any master may send the loss of the quorum.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use base::Stopping;
use consensus::Leadership;
use futures::future::BoxFuture;
use health::findings;
use health::observation::Observation;
use notification_model::Heartbeat;
use state::{Change, Precondition, Token};
use store::FencedStore;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::notifier::Setup;
use crate::schedule::{Entry, Failure, Ledger, Look};
use crate::{Notifier, delivery, outage, records};

/// The pause between two looks at the cluster.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// The least time between two heartbeats. With the pause between looks, no minute is without one.
const HEARTBEAT_EVERY: Duration = Duration::from_secs(55);

/// Sends the notifications of one master until `stopping`.
pub fn run(notifier: Arc<Notifier>, stopping: Stopping) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut sender = Sender { notifier, tenure: None };
        while stopping.sleep(LOOK_EVERY).await {
            sender.step().await;
        }
    })
}

struct Sender {
    notifier: Arc<Notifier>,
    tenure: Option<Tenure>,
}

/// The state that a leader keeps between two looks at the findings.
struct Tenure {
    store: FencedStore,
    /// The ledger. It is ahead of `saved` after a write has failed, so that such a failure repeats no message.
    ledger: Ledger,
    saved: Ledger,
    has_write_failed: bool,
    last_heartbeat: Option<Instant>,
}

impl Sender {
    async fn step(&mut self) {
        let setup = self.notifier.setup(&self.notifier.store.shared());
        let Some(setup) = setup.filter(|setup| !setup.is_muted) else {
            self.tenure = None;
            return;
        };
        let leadership = self.notifier.environment.leadership();
        report_outage(&self.notifier, &setup, leadership != Leadership::Follower { leader: None }).await;
        match leadership {
            Leadership::Leader { token } => self.lead(&setup, token).await,
            Leadership::Follower { .. } => self.tenure = None,
        }
    }

    async fn lead(&mut self, setup: &Setup, token: Token) {
        let notifier = &*self.notifier;
        self.tenure.take_if(|tenure| tenure.store.token() != token || tenure.ledger.owner != setup.owner);
        let tenure = self.tenure.get_or_insert_with(|| Tenure::begin(notifier, setup, token));

        let Some(seen) = observe(notifier).await else { return };
        let look = look(&seen);
        let outcome = tenure.report(notifier, setup, &look).await;
        if let Err(error) = &outcome
            && !tenure.has_write_failed
        {
            warn!(error, "failed to record the notifications; no message or heartbeat is sent until that succeeds");
        }
        tenure.has_write_failed = outcome.is_err();
    }
}

impl Tenure {
    fn begin(notifier: &Notifier, setup: &Setup, token: Token) -> Self {
        let store = FencedStore::new(notifier.store.clone(), token);
        let ledger = records::read_ledger(&store.current(), &setup.owner);
        Self { store, saved: ledger.clone(), ledger, has_write_failed: false, last_heartbeat: None }
    }

    /// Sends the message and the heartbeat, if they are due.
    async fn report(&mut self, notifier: &Notifier, setup: &Setup, look: &Look) -> Result<(), String> {
        let now = notifier.environment.now();
        self.ledger.observe(look, now);
        let entries = self.ledger.due(look, now);
        if !entries.is_empty() {
            // The write also proves that this master still leads, and that the settings are still the same.
            let mut begun = self.ledger.clone();
            begun.begin(&entries, now);
            self.save(setup, begun).await?;
            let outcome = send(notifier, setup, &entries).await;
            self.ledger.finish(&entries, outcome, notifier.environment.now());
        }
        self.save(setup, self.ledger.clone()).await?;

        // Without a heartbeat, the outside monitor reports what this cluster cannot.
        if setup.heartbeat == Heartbeat::On && self.ledger.failure.is_none() && !look.is_blind {
            self.beat(notifier, setup).await;
        }
        self.save(setup, self.ledger.clone()).await
    }

    async fn beat(&mut self, notifier: &Notifier, setup: &Setup) {
        if self.last_heartbeat.is_some_and(|last| last.elapsed() < HEARTBEAT_EVERY) {
            return;
        }
        self.last_heartbeat = Some(Instant::now());
        let outcome = match notifier.channel(setup).map(|channel| channel.heartbeat_url) {
            Ok(Some(url)) => delivery::send_heartbeat(&*notifier.environment, &url).await,
            Ok(None) => Ok(()),
            Err(failure) => Err(failure),
        };
        let failure = outcome.err().map(|failure| failure.reason);
        if let Some(reason) = &failure
            && self.ledger.heartbeat_failure.is_none()
        {
            warn!(reason, "failed to send the heartbeat, retrying every minute");
        }
        self.ledger.heartbeat_failure = failure;
    }

    /// Writes a ledger unless the state has it already, and makes it the present one.
    async fn save(&mut self, setup: &Setup, ledger: Ledger) -> Result<(), String> {
        if ledger != self.saved {
            let key = records::ledger_key();
            let object = Arc::new(records::object(&key, &ledger).map_err(|status| status.message)?);
            let same_settings = Precondition::Unchanged { key: records::settings_key(), revision: setup.revision };
            match self.store.transact(vec![same_settings], vec![Change::Put { key, object }]).await {
                Ok(_) => self.saved = ledger.clone(),
                // A full cluster must be able to say so.
                Err(error) if error.is_full() => {}
                Err(error) => return Err(error.to_string()),
            }
        }
        self.ledger = ledger;
        Ok(())
    }
}

/// Sends the loss of the quorum or its end, if that is due and this master's task.
async fn report_outage(notifier: &Notifier, setup: &Setup, knows_leader: bool) {
    let mut seen = None;
    let mut look = Look::default();
    if !knows_leader {
        let Some(observation) = observe(notifier).await else { return };
        look = outage::look(&observation, &notifier.master);
        seen = Some(observation);
    }
    let now = notifier.environment.now();
    let mut ledger = notifier.outage.ledger(&setup.settings.id);
    ledger.observe(&look, now);
    notifier.outage.set(&ledger);

    if let Some(seen) = &seen
        && let Some(own) = outage::facts(&ledger)
        && !outage::is_own_turn(seen, &notifier.master, &own)
    {
        return;
    }
    let entries = ledger.due(&look, now);
    if entries.is_empty() {
        return;
    }
    ledger.begin(&entries, now);
    notifier.outage.save(&ledger).await;
    let outcome = send(notifier, setup, &entries).await;
    ledger.finish(&entries, outcome, notifier.environment.now());
    notifier.outage.save(&ledger).await;
}

async fn observe(notifier: &Notifier) -> Option<Observation> {
    let outcome = notifier.environment.observe().await;
    outcome.inspect_err(|error| warn!(error, "failed to ask the masters for the findings to send")).ok()
}

/// The findings of `barque status`, and the gaps in them.
fn look(seen: &Observation) -> Look {
    let mut found = findings::find(seen);
    found.extend(findings::find_workloads(seen));
    for finding in found.iter_mut().filter(|finding| finding.code == "backup-failed") {
        // The reason can be the output of the administrator's hook, which may have the credentials of its target.
        finding.message = format!("The last backup of master {} failed. `barque status` shows why.", finding.subject);
    }
    let silent = seen.masters.iter().filter(|master| master.facts.is_err());
    let (planned, unplanned) = found.into_iter().partition(|finding| findings::is_planned(seen, finding));
    Look {
        findings: unplanned,
        planned,
        is_blind: seen.leader().is_none(),
        lacks_workloads: seen.workloads().is_none(),
        silent_masters: silent.map(|master| master.name.clone()).collect(),
    }
}

async fn send(notifier: &Notifier, setup: &Setup, entries: &[Entry]) -> Result<(), Failure> {
    let outcome = notifier.send(setup, entries).await;
    match &outcome {
        Ok(()) => info!(findings = entries.len(), "sent a notification"),
        Err(failure) => warn!(reason = failure.reason, "failed to send a notification, retrying"),
    }
    outcome
}
