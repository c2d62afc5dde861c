//! What the loop of a master and its answers to `barque notify` share.

use std::path::Path;
use std::sync::Arc;

use backup_model::Withdrawal;
use health::facts::NotificationFacts;
use identity::epoch::founded_as;
use identity::{Epoch, Seal};
use notification_model::{Channel, Heartbeat};
use state::{Revision, State};
use store::Store;

use crate::format::Message;
use crate::outage::OutageFile;
use crate::records::{self, Settings};
use crate::schedule::{Entry, Failure};
use crate::{Environment, delivery};

/// The notifications of one master.
pub struct Notifier {
    pub(crate) environment: Arc<dyn Environment>,
    pub(crate) store: Store,
    pub(crate) seal: Arc<Seal>,
    /// The cluster's id, with its epoch.
    pub(crate) cluster: String,
    /// This master's name.
    pub(crate) master: String,
    pub(crate) outage: OutageFile,
}

/// The settings, and what follows from them in this cluster.
pub(crate) struct Setup {
    pub settings: Settings,
    /// The revision of the settings' record.
    pub revision: Revision,
    /// The owner of the leader's ledger. A copy of the cluster begins with an empty one.
    pub owner: String,
    /// The cluster's name in messages.
    pub name: String,
    pub heartbeat: Heartbeat,
    /// Whether this is a rehearsal with the settings of the original.
    pub is_muted: bool,
}

impl Notifier {
    /// The notifier of the master named `master`, whose directory is `dir`. `cluster` is the cluster's id with its epoch.
    pub fn new(
        environment: Arc<dyn Environment>,
        store: Store,
        seal: Arc<Seal>,
        cluster: &str,
        master: &str,
        dir: &Path,
    ) -> Arc<Self> {
        let outage = OutageFile::load(dir);
        Arc::new(Self { environment, store, seal, cluster: cluster.to_owned(), master: master.to_owned(), outage })
    }

    /// The facts for this master's status; `None` if notifications are disabled or muted.
    pub fn facts(&self, state: &State) -> Option<NotificationFacts> {
        let setup = self.setup(state).filter(|setup| !setup.is_muted)?;
        let failures = records::failures(state, &setup.owner);
        let outage = self.outage.ledger(&setup.settings.id);
        Some(NotificationFacts {
            failure: failures.message.or_else(|| outage.failure.clone()),
            heartbeat_failure: failures.heartbeat,
            is_heartbeat_inherited: setup.heartbeat == Heartbeat::Inherited,
            outage: crate::outage::facts(&outage),
        })
    }

    /// Returns `None` if notifications are disabled.
    pub(crate) fn setup(&self, state: &State) -> Option<Setup> {
        let revision = state.get(&records::settings_key())?.revision;
        let settings = Settings::read(state)?;
        let is_inherited = settings.cluster != self.cluster;
        let withdrawal = registry::backups::withdrawal(state);
        let is_rehearsal = withdrawal == Some(Withdrawal::Rehearsal);

        // Two clusters that request one heartbeat URL would each hide the death of the other.
        let heartbeat = if !settings.has_heartbeat {
            Heartbeat::Off
        } else if is_inherited {
            Heartbeat::Inherited
        } else if registry::backups::has_successor(state) {
            Heartbeat::Withdrawn
        } else {
            Heartbeat::On
        };
        Some(Setup {
            revision,
            owner: format!("{} {}", settings.id, self.cluster),
            name: self.name(&settings, is_rehearsal),
            heartbeat,
            is_muted: is_rehearsal && is_inherited,
            settings,
        })
    }

    /// The cluster's name in messages. A copy has the id and the settings of its original, so it says that it is one,
    /// unless it was given a name of its own.
    pub(crate) fn name(&self, settings: &Settings, is_rehearsal: bool) -> String {
        let name = settings.name.as_deref().unwrap_or(founded_as(&self.cluster));
        let is_inherited = settings.cluster != self.cluster;
        if is_rehearsal {
            return format!("{name} (rehearsal)");
        }
        if settings.name.is_some() && !is_inherited {
            return name.to_owned();
        }
        match Epoch::of_cluster(&self.cluster).began() {
            Some(began) => format!("{name} (restored {} UTC)", began.strftime("%Y-%m-%d %H:%M")),
            None if is_inherited => format!("{name} (copy)"),
            None => name.to_owned(),
        }
    }

    /// Sends a message to the configured channel. Without entries it is a test.
    pub(crate) async fn send(&self, setup: &Setup, entries: &[Entry]) -> Result<(), Failure> {
        self.send_to(&self.channel(setup)?, &setup.name, entries).await
    }

    pub(crate) async fn send_to(&self, channel: &Channel, name: &str, entries: &[Entry]) -> Result<(), Failure> {
        let time = self.environment.now();
        let message = Message { cluster: name, cluster_id: &self.cluster, master: &self.master, time, entries };
        delivery::send_message(&*self.environment, channel, &message).await
    }

    pub(crate) fn channel(&self, setup: &Setup) -> Result<Channel, Failure> {
        setup.settings.channel(&self.seal).map_err(|reason| Failure { reason, retry_after: None })
    }
}
