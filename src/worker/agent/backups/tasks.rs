//! The steps of a drill and a restore on a node, and the child process that every run uses.

use backup_model::api::Assignment;
use backup_model::job::{Access, Data, Job, Operation, Output};
use backup_model::{Backup, JobError, Outcome, Progress, Secret, Task};
use bucket::job::Dump;
use tokio::sync::watch;
use tokio::time::Instant;
use volumes::{BackupVolume, Scratch};

use crate::context::Context;

/// The work of one run.
pub(super) struct Work<'a> {
    pub context: &'a Context,
    pub name: &'a str,
    pub assignment: &'a Assignment,
    pub scratch: &'a Scratch,
    pub progress: &'a watch::Sender<Progress>,
}

impl Work<'_> {
    pub async fn run(&self) -> Result<Outcome, JobError> {
        let volume = &BackupVolume::find(&self.context.volumes, &self.assignment.volume, self.scratch).await?;
        match (self.assignment.task, &self.assignment.backup) {
            (Task::Drill, Some(backup)) => self.drill(volume, backup).await,
            (Task::Restore, Some(backup)) => {
                if let Some(target) = volume.stage(backup.bytes).await? {
                    self.download(&backup.snapshot, Some(target), !volume.is_reserved()).await?;
                    volume.publish().await?;
                }
                Ok(Outcome::Done)
            }
            _ => Err("a node cannot do this run".to_owned().into()),
        }
    }

    async fn drill(&self, volume: &BackupVolume<'_>, backup: &Backup) -> Result<Outcome, JobError> {
        if let Some(dump) = &backup.dump {
            self.download(dump, None, false).await?;
        }
        let (started, target) = (Instant::now(), self.scratch.drill_target(backup.bytes, volume.is_block())?);
        let written = target.is_some();
        self.download(&backup.snapshot, target, written).await?;
        Ok(Outcome::Drilled { millis: started.elapsed().as_millis() as u64, written })
    }

    async fn download(&self, snapshot: &str, target: Option<Data>, takes_space: bool) -> Result<(), JobError> {
        tokio::select! {
            result = self.job(Operation::Restore { snapshot: snapshot.to_owned(), target }, None) => result.map(drop),
            reason = self.scratch.until_disk_full(), if takes_space => Err(reason.into()),
        }
    }

    pub async fn job(&self, operation: Operation, dump: Option<Dump<'_>>) -> Result<Output, JobError> {
        let options = &self.context.options;
        let identity = options.certificates.as_ref().zip(options.trust.as_ref());
        let (certificates, trust) = identity.ok_or_else(|| "the agent has no client certificate".to_owned())?;
        let credential = certificates.client.certificate.credential();
        let masters: Vec<String> =
            self.context.client.endpoints().candidates().iter().map(ToString::to_string).collect();
        let access = Access::Masters {
            masters: masters.join(","),
            ca: trust.serving.authorities().pem().to_owned(),
            certificate: credential.certificate_pem().to_owned(),
            key: Secret(credential.key_pem().to_owned()),
            run: self.name.to_owned(),
            presigned: self.assignment.presigned.clone(),
        };
        let job = Job { access, repository: self.assignment.repository.clone(), operation };
        bucket::job::run(job, dump, &|now| self.progress.send_modify(|progress| *progress = now)).await
    }
}
