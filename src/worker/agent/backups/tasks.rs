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
            (Task::Drill, Some(backup)) => Box::pin(self.drill(volume, backup)).await,
            (Task::Restore, Some(backup)) => Box::pin(self.restore(volume, backup)).await,
            _ => Err("a node cannot do this run".to_owned().into()),
        }
    }

    async fn restore(&self, volume: &BackupVolume<'_>, backup: &Backup) -> Result<Outcome, JobError> {
        let backup = self.with_counts(volume, backup).await?;
        let target = volume.stage(&backup).await?;
        let is_complete = target.is_none();
        // An earlier attempt has filled the volume. Its report is lost, and with it the names of the files that it left out.
        if is_complete && !self.assignment.skips_damaged {
            return Ok(Outcome::Done);
        }
        let outcome = match self.download(&backup.snapshot, target, !is_complete && !volume.is_reserved()).await?.damage
        {
            None => Outcome::Done,
            Some(damage) if self.assignment.skips_damaged => Outcome::Salvaged(damage),
            Some(damage) => return Err(JobError::damaged_files(&damage, backup.time)),
        };
        if !is_complete {
            volume.publish().await?;
        }
        Ok(outcome)
    }

    async fn drill(&self, volume: &BackupVolume<'_>, backup: &Backup) -> Result<Outcome, JobError> {
        let started = Instant::now();
        let backup = self.with_counts(volume, backup).await?;
        let target = volume.stage_drill(&backup, self.assignment.requested_bytes).await?;
        let written = target.is_some();
        let output = self.download(&backup.snapshot, target, written).await?;
        let millis = started.elapsed().as_millis() as u64;
        if let Some(damage) = output.damage {
            return Err(JobError::damaged_files(&damage, backup.time));
        }
        if output.has_rebuilt_index {
            return Err(JobError::damage("its index is incomplete; all files of this backup can still be restored"));
        }
        if let Some(dump) = &backup.dump
            && let Some(damage) = self.download(dump, None, false).await?.damage
        {
            return Err(JobError::damage(format!("{}, which affects only the dump", damage.cause)));
        }
        Ok(Outcome::Drilled { millis, written })
    }

    /// A backup with the numbers of its files, which release 0.4.0 did not record.
    async fn with_counts(&self, volume: &BackupVolume<'_>, backup: &Backup) -> Result<Backup, JobError> {
        if backup.inodes > 0 || volume.is_block() {
            return Ok(backup.clone());
        }
        let counted = self.job(Operation::Check { snapshot: backup.snapshot.clone() }, None).await?;
        Ok(Backup { inodes: counted.inodes, directories: counted.directories, ..backup.clone() })
    }

    /// Restores or verifies all intact files. The output names the others.
    async fn download(&self, snapshot: &str, target: Option<Data>, takes_space: bool) -> Result<Output, JobError> {
        tokio::select! {
            result = self.job(Operation::Salvage { snapshot: snapshot.to_owned(), target }, None) => result,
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
