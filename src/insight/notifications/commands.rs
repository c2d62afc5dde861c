//! The leader's answers to `barque notify`.

use std::sync::Arc;

use backup_model::Withdrawal;
use consensus::Leadership;
use futures::future::BoxFuture;
use notification_model::{Channel, Overview, Request};
use objects::Status;
use state::{Change, Origin, State};
use tokio::time::Instant;
use tracing::info;

use crate::records::{self, Settings};
use crate::{Notifier, delivery};

impl Notifier {
    /// Answers the body of an administrator's request to [`notification_model::PATH`].
    ///
    /// # Errors
    /// 400 for an invalid request, 409 if the cluster is not ready for it, 424 if a receiver fails, and 503 if this master
    /// does not lead.
    pub fn answer<'a>(&'a self, origin: Origin, body: &'a [u8]) -> BoxFuture<'a, Result<Overview, Status>> {
        Box::pin(async move {
            // The parser's error could quote a URL.
            let request = serde_json::from_slice(body).map_err(|_| Status::bad_request("invalid request body"))?;
            // The leader sends the real messages, so a test must take the same way through firewalls and proxies.
            if !matches!(self.environment.leadership(), Leadership::Leader { .. }) {
                return Err(Status::unavailable("this master is not the leader: send the request to the leader"));
            }
            let state = self.store.fresh(Instant::now() + store::DEADLINE).await.map_err(unavailable)?;
            match request {
                Request::Enable(channel) => self.enable(origin, &state, &channel).await?,
                Request::Test => self.test(&state).await?,
                Request::Disable => self.disable(origin, &state).await?,
                Request::Status => {}
            }
            Ok(self.overview(&self.store.current()))
        })
    }

    async fn enable(&self, origin: Origin, state: &State, channel: &Channel) -> Result<(), Status> {
        if state.level() < state::level::NOTIFICATIONS {
            return Err(conflict(
                "notifications need cluster level 4: upgrade all masters, and run `barque upgrade finish`",
            ));
        }
        if let Some(name) = &channel.name {
            notification_model::parse_name(name)
                .map_err(|rule| Status::bad_request(format!("invalid name: {rule}")))?;
        }
        let settings = Settings::new(channel, &self.cluster, &self.seal)?;
        let is_rehearsal = registry::backups::withdrawal(state) == Some(Withdrawal::Rehearsal);
        let unchanged = |what: &str, reason: &str| self.failed(what, &format!("{reason}. Nothing was changed"));

        let sent = self.send_to(channel, &self.name(&settings, is_rehearsal), &[]).await;
        sent.map_err(|failure| unchanged("a test message", &failure.reason))?;
        if let Some(url) = &channel.heartbeat_url {
            let sent = delivery::send_heartbeat(&*self.environment, url).await;
            sent.map_err(|failure| unchanged("a heartbeat", &failure.reason))?;
        }

        let key = records::settings_key();
        let object = Arc::new(records::object(&key, &settings)?);
        self.write(origin, vec![Change::Put { key, object }]).await?;
        info!(format = channel.format.name(), heartbeat = settings.has_heartbeat, "enabled notifications");
        Ok(())
    }

    async fn test(&self, state: &State) -> Result<(), Status> {
        let setup =
            self.setup(state).ok_or_else(|| conflict("notifications are disabled: run `barque notify enable`"))?;
        self.send(&setup, &[]).await.map_err(|failure| self.failed("a test message", &failure.reason))
    }

    async fn disable(&self, origin: Origin, state: &State) -> Result<(), Status> {
        let stored =
            [records::settings_key(), records::ledger_key()].into_iter().filter(|key| state.get(key).is_some());
        let deletions: Vec<Change> = stored.map(|key| Change::Delete { key }).collect();
        if !deletions.is_empty() {
            self.write(origin, deletions).await?;
            info!("disabled notifications");
        }
        Ok(())
    }

    fn overview(&self, state: &State) -> Overview {
        let Some(setup) = self.setup(state) else { return Overview::default() };
        let ledger = records::read_ledger(state, &setup.owner);
        Overview {
            enabled: true,
            format: Some(setup.settings.format),
            name: setup.name,
            muted: setup.is_muted,
            heartbeat: setup.heartbeat,
            reported: ledger.reported(),
            last_delivery: ledger.last_delivery,
            failure: ledger.failure,
            heartbeat_failure: ledger.heartbeat_failure,
        }
    }

    async fn write(&self, origin: Origin, changes: Vec<Change>) -> Result<(), Status> {
        match self.store.transact(origin, Vec::new(), changes, Instant::now() + store::DEADLINE).await {
            Ok(_) => Ok(()),
            // The command would repeat a request that gets 503, each time with a test message.
            Err(error) if error.is_full() => Err(conflict(&format!("failed to save the settings: {error}"))),
            Err(error) => Err(unavailable(error)),
        }
    }

    fn failed(&self, what: &str, reason: &str) -> Status {
        Status::new(424, "ReceiverFailed", format!("master {} failed to send {what}: {reason}", self.master))
    }
}

fn conflict(message: &str) -> Status {
    Status::new(409, "Conflict", message)
}

fn unavailable(error: store::Error) -> Status {
    Status::unavailable(error.to_string())
}
