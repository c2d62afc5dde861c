//! CronJobs: create Jobs on a schedule.
//!
//! A Job is created in the transaction that updates the CronJob's status, so that there are never two for one scheduled
//! time, also when the leader changes.

mod decide;

use std::sync::Arc;

use backup_model::SETTINGS;
use futures::FutureExt;
use futures::future::BoxFuture;
use jiff::Timestamp;
use messages::creation::Creation;
use objects::{Key, Resource, conditions, time};
use registry::Draft;
use serde_json::{Value, json};
use state::{Event, State, Stored};

use crate::framework::controller_refs::{ControllerRefs, controller_ref};
use crate::framework::runner::{Controller, Requeue, versions};
use crate::framework::writes::{background, kind_named};
use crate::{Context, Error, EventText};
use decide::{End, JobInfo, Plan};

const COMPONENT: &str = "cronjob-controller";

const CRON_JOBS: ControllerRefs = ControllerRefs {
    owners: "cronjobs.batch",
    kind: "CronJob",
    managed: "jobs.batch",
    // A CronJob has no selector.
    can_adopt: |_, _| false,
};

/// The controller.
pub(crate) struct CronJobs {
    context: Context,
}

impl CronJobs {
    pub fn new(context: Context) -> Self {
        Self { context }
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let (state, now) = (self.context.store.current(), base::clock::now());
        let Some(stored) = state.get(key) else { return Ok(Requeue::Never) };
        let mut cron = stored.typed::<Value>()?;
        // The successor runs the same CronJobs. The object stays as it is, so that nothing has to be undone.
        if registry::backups::has_successor(&state) {
            Arc::make_mut(&mut cron)["spec"]["suspend"] = json!(true);
        }
        let owned: Vec<&Arc<Stored>> = CRON_JOBS.owned(&state, stored).collect();
        let jobs: Vec<JobInfo> = owned.iter().map(|job| read_job(job)).collect::<Result<_, _>>()?;
        let real_time = self.context.real_time();
        let corrected = |stamp| real_time.corrected(stamp, now);
        let jumps = time::Jumps { last: real_time.steady_since(), corrected: &corrected };
        let Plan { mut status, create, delete, mut events, wait } = decide::plan(&cron, &jobs, now, &jumps);
        let mut draft = Draft::new();
        for job in owned.iter().filter(|job| delete.iter().any(|name| **name == *job.key.name)) {
            draft.delete(job, &background(), now)?;
            draft.allow_split();
        }
        let mut refused = None;
        if let Some(at) = create {
            match self.draft_job(&mut draft, &state, stored, &cron, at).await {
                Ok(Some((name, uid))) => {
                    decide::add_active(&mut status, &key.namespace, &name, &uid, at);
                    events.push(EventText::new(false, "SuccessfulCreate", format!("Created job {name}")));
                }
                Ok(None) => {
                    let name = decide::job_name(&key.name, at);
                    let message = refusal_message(format!("{name} exists and does not belong to this CronJob"));
                    events.push(EventText::new(true, "FailedCreate", message));
                }
                Err(error @ Error::Invalid(_)) => {
                    events.push(EventText::new(true, "FailedCreate", refusal_message(&error)));
                    refused = Some(error.recorded());
                }
                Err(error) => return Err(error),
            }
        }
        draft.edit(stored, |value| value["status"] = status)?;
        if !draft.is_empty() {
            // The spec may have changed meanwhile.
            draft.require_unchanged(stored);
        }
        match crate::pods::commit(draft, &self.context.store).await {
            Err(error @ Error::Invalid(_)) if create.is_some() => {
                self.context.record_event(COMPONENT, stored, true, "FailedCreate", refusal_message(&error));
                return Err(error.recorded());
            }
            outcome => outcome?,
        }
        for event in events {
            self.context.record(COMPONENT, stored, event);
        }
        match (refused, wait) {
            (Some(error), _) => Err(error),
            (None, Some(wait)) => Ok(Requeue::After(wait)),
            (None, None) => Ok(Requeue::Never),
        }
    }

    /// Drafts the Job for a scheduled time; returns its name and uid, or `None` when a Job of that name exists.
    async fn draft_job(
        &self,
        draft: &mut Draft,
        state: &State,
        stored: &Stored,
        cron: &Value,
        at: Timestamp,
    ) -> Result<Option<(String, String)>, Error> {
        let mut job = decide::job(cron, at);
        let name = job["metadata"]["name"].as_str().unwrap_or("").to_owned();
        let key = Key::new(CRON_JOBS.managed, &stored.key.namespace, &name);
        if state.get(&key).is_some() {
            return Ok(None);
        }
        job["metadata"]["ownerReferences"] = json!([controller_ref(stored)?]);
        draft.create(&self.context.registry, state, kind_named("batch/v1", "Job")?, job).await?;
        Ok(Some((name, draft.uid_of(&key).to_owned())))
    }
}

/// Reads a Job.
fn read_job(stored: &Stored) -> Result<JobInfo, Error> {
    let job = stored.typed::<Value>()?;
    let status = &job["status"];
    let at = |field: &str| status[field].as_str().and_then(|text| time::parse(text).ok());
    let is = |kind: &str| conditions::is_true(status, kind);
    let end = if is("Complete") { Some(End::Complete) } else { is("Failed").then_some(End::Failed) };
    Ok(JobInfo {
        name: stored.key.name.to_string(),
        uid: stored.meta().uid.to_string(),
        started: at("startTime"),
        end,
        completed: at("completionTime"),
    })
}

impl Controller for CronJobs {
    fn name(&self) -> &'static str {
        COMPONENT
    }

    fn resources(&self) -> Vec<Resource> {
        vec![CRON_JOBS.resource(), CRON_JOBS.managed.into(), SETTINGS.into()]
    }

    fn keys_for_event(&self, event: &Event, state: &State) -> Vec<Key> {
        if event.key().resource.as_str() == SETTINGS {
            return self.all_keys(state);
        }
        if event.key().resource.as_str() == CRON_JOBS.owners {
            return vec![event.key().clone()];
        }
        versions(event).filter_map(|job| CRON_JOBS.controller_key(job)).collect()
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}

/// The message of the Event `FailedCreate`.
fn refusal_message(error: impl std::fmt::Display) -> String {
    Creation::JobRefused { error: &error.to_string() }.to_string()
}
