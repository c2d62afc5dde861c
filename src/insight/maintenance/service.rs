//! Answers the requests about reboots and upgrades, on any master. The API server has authorized them.
//!
//! A request only writes a record, on the condition that nobody else has. The leader does the work.

use std::sync::Arc;

use futures::future::BoxFuture;
use maintenance_model::api::{self, Control, RebootRequest, ScheduleRequest, Started, UpgradeRequest};
use maintenance_model::orders::Order;
use maintenance_model::record::{MachineId, Operation};
use maintenance_model::schedule::ScheduleRecord;
use maintenance_model::start::{self, Start};
use maintenance_model::{Standing, standing};
use maintenance_model::{control, schedule, status};
use objects::Status;
use state::{Change, Origin, Precondition, State};
use store::Store;
use tokio::time::Instant;
use tracing::info;

use crate::{Environment, records, survey};

/// How often a control is applied to a record that the leader keeps changing.
const CONTROL_ATTEMPTS_MAX: usize = 10;

const UNPLANNED: &str = "its drain could not be planned in advance, so its outages are checked at its turn";

const SCHEDULE_DROPPED: &str = "The schedule of reboots ended when the cluster was restored or rebuilt: set it again \
    with `barque reboot schedule`.";

/// The reboots and upgrades of a cluster, on one master.
pub struct Service {
    pub(crate) environment: Arc<dyn Environment>,
    pub(crate) store: Store,
    /// The cluster's id, with its epoch.
    pub(crate) cluster: String,
    /// This master's name.
    pub(crate) master: String,
}

impl Service {
    /// The service of the master named `master`. `cluster` is the cluster's id with its epoch.
    pub fn new(environment: Arc<dyn Environment>, store: Store, cluster: &str, master: &str) -> Arc<Self> {
        Arc::new(Self { environment, store, cluster: cluster.to_owned(), master: master.to_owned() })
    }

    /// The present or last operation and the schedule, from a linearizable read.
    pub fn status(&self) -> BoxFuture<'_, Result<api::Status, Status>> {
        Box::pin(async move { Ok(self.status_at(&self.fresh().await?)) })
    }

    /// The present order of a machine, from a linearizable read.
    pub fn order_of(&self, machine: MachineId) -> BoxFuture<'_, Result<Option<Order>, Status>> {
        Box::pin(async move {
            let operation = records::running_operation(&self.fresh().await?, &self.cluster);
            Ok(operation.and_then(|operation| operation.order_of(&machine)))
        })
    }

    /// The standing of a machine on trial, from a linearizable read.
    pub fn standing_of(&self, machine: MachineId) -> BoxFuture<'_, Result<Standing, Status>> {
        Box::pin(async move {
            let operation = records::running_operation(&self.fresh().await?, &self.cluster);
            Ok(standing(operation.as_deref(), &machine))
        })
    }

    /// Starts or previews a round of reboots.
    pub fn reboot(&self, user: String, request: RebootRequest) -> BoxFuture<'_, Result<Started, Status>> {
        Box::pin(async move {
            let state = self.state_for_start().await?;
            let (survey, unplanned) = survey::for_reboot(&*self.environment, &state, &request).await?;
            let last = records::operation(&state, &self.cluster);
            let mut start = start::reboot(&request, &survey, last.as_deref(), self.origin(Some(&user)));
            for machine in &mut start.preview.machines {
                if machine.node.as_ref().is_some_and(|node| unplanned.contains(node)) {
                    machine.note.get_or_insert_with(|| UNPLANNED.to_owned());
                }
            }
            self.begin(&user, &state, start).await
        })
    }

    /// Starts or previews an upgrade.
    pub fn upgrade(&self, user: String, request: UpgradeRequest) -> BoxFuture<'_, Result<Started, Status>> {
        Box::pin(async move {
            let state = self.state_for_start().await?;
            let mut survey = survey::machines(&*self.environment, &state).await?;
            if !request.options.dry_run {
                for package in &request.packages {
                    if !self.environment.has_package(&package.sha256).await {
                        survey.missing_packages.push(package.sha256.clone());
                    }
                }
            }
            let last = records::operation(&state, &self.cluster);
            let start = start::upgrade(&request, &survey, last.as_deref(), self.origin(Some(&user)));
            self.begin(&user, &state, start).await
        })
    }

    /// Sets or removes the schedule of reboots.
    pub fn schedule(&self, user: String, request: ScheduleRequest) -> BoxFuture<'_, Result<api::Status, Status>> {
        Box::pin(async move {
            let state = self.fresh().await?;
            check_level(&state)?;
            let key = records::schedule_key();
            if let Some(wanted) = request.schedule {
                schedule::validate(&wanted, self.environment.now()).map_err(Status::bad_request)?;
                let record =
                    ScheduleRecord { cluster: self.cluster.clone(), schedule: wanted, ..ScheduleRecord::default() };
                self.write(&user, Vec::new(), records::put(key, &record)?).await.map_err(write_error)?;
                info!(user, cron = ?record.schedule.cron, "set the schedule of reboots");
            } else if state.get(&key).is_some() {
                self.write(&user, Vec::new(), Change::Delete { key }).await.map_err(write_error)?;
                info!(user, "removed the schedule of reboots");
            }
            Ok(self.status_at(&self.store.current()))
        })
    }

    /// Resumes or cancels the operation that `request` names, or skips one of its machines.
    pub fn control(&self, user: String, request: Control) -> BoxFuture<'_, Result<api::Status, Status>> {
        Box::pin(async move {
            for _ in 0..CONTROL_ATTEMPTS_MAX {
                let state = self.fresh().await?;
                let operation = records::operation(&state, &self.cluster)
                    .ok_or_else(|| conflict("no reboot or upgrade is running"))?;
                let changed = control::apply(&operation, &request, &user, self.environment.now()).map_err(conflict)?;
                if self.replace_operation(&user, &state, &changed).await? {
                    info!(user, operation = changed.id, change = ?request.change, "changed an operation");
                    return Ok(self.status_at(&self.store.current()));
                }
            }
            Err(Status::unavailable("failed to change the operation, because it keeps changing: try again"))
        })
    }

    /// The identity of an operation that starts now. The schedule has no `user`.
    pub(crate) fn origin(&self, user: Option<&str>) -> start::Origin {
        start::Origin {
            id: base::random::uid(),
            cluster: self.cluster.clone(),
            user: user.map(str::to_owned),
            now: self.environment.now(),
        }
    }

    /// A linearizable read of a cluster whose masters all understand operations.
    pub(crate) async fn state_for_start(&self) -> Result<State, Status> {
        let state = self.fresh().await?;
        check_level(&state)?;
        if records::has_unreadable_operation(&state, &self.cluster) {
            return Err(conflict(format!(
                "an operation is running that the release of master {} cannot read: use a master of the newer release",
                self.master
            )));
        }
        Ok(state)
    }

    pub(crate) async fn fresh(&self) -> Result<State, Status> {
        let read = self.store.fresh(Instant::now() + store::DEADLINE).await;
        read.map_err(|error| Status::unavailable(format!("failed to read the operation: {error}")))
    }

    /// Writes the operation of `start`, if it has one. `state` is what the survey began with.
    async fn begin(&self, user: &str, state: &State, start: Start) -> Result<Started, Status> {
        let Start { mut preview, operation } = start;
        let Some(operation) = operation else { return Ok(Started { operation: None, preview }) };
        if !self.replace_operation(user, state, &operation).await? {
            let refusal = "Another operation has started meanwhile: see `barque maintenance status`.";
            preview.refusals.push(refusal.to_owned());
            return Ok(Started { operation: None, preview });
        }
        info!(user, operation = operation.id, kind = ?operation.kind, release = operation.release, "started an operation");
        Ok(Started { operation: Some(operation.id), preview })
    }

    /// Writes the operation's record. Returns false if it is no longer that of `state`.
    async fn replace_operation(&self, user: &str, state: &State, operation: &Operation) -> Result<bool, Status> {
        let unchanged = records::unchanged(state, records::operation_key());
        match self.write(user, vec![unchanged], records::put(records::operation_key(), operation)?).await {
            Ok(()) => Ok(true),
            Err(store::Error::Refused(_)) => Ok(false),
            Err(error) => Err(write_error(error)),
        }
    }

    async fn write(&self, user: &str, preconditions: Vec<Precondition>, change: Change) -> Result<(), store::Error> {
        let deadline = Instant::now() + store::DEADLINE;
        self.store.transact(Origin::Client(user.into()), preconditions, vec![change], deadline).await.map(drop)
    }

    fn status_at(&self, state: &State) -> api::Status {
        let operation = records::operation(state, &self.cluster);
        let schedule = records::schedule(state, &self.cluster);
        let mut status = status::of(operation.as_deref(), schedule.as_deref(), self.environment.now());
        if records::has_foreign_schedule(state, &self.cluster) {
            status.schedule_problem = Some(SCHEDULE_DROPPED.to_owned());
        }
        status
    }
}

fn check_level(state: &State) -> Result<(), Status> {
    if state.level() < state::level::MAINTENANCE {
        return Err(conflict(format!(
            "rolling reboots and upgrades need cluster level {}: upgrade one machine at a time, as \
             `barque upgrade check` says, and run `barque upgrade finish`",
            state::level::MAINTENANCE
        )));
    }
    Ok(())
}

fn write_error(error: store::Error) -> Status {
    let message = format!("failed to save the request: {error}");
    // Commands repeat a request that gets 503, which cannot help with a size limit.
    if error.is_full() || matches!(error, store::Error::TooLarge { .. }) {
        return conflict(message);
    }
    Status::unavailable(message)
}

fn conflict(message: impl Into<String>) -> Status {
    Status::new(409, "Conflict", message.into())
}
