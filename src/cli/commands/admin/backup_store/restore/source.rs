//! Checks the backup that `barque restore` is about to use, before any pod is stopped. The command itself reads the backup
//! from the store, through a master, and writes nothing to disk.
//!
//! A backup is a *snapshot* in a restic repository. A `Record` lists the backups of one claim, its `subject`. When
//! damage is found in a claim's repository, later backups go to a new one, with the next `generation` number.

use backup_model::api::{Request, RestoreRequest};
use backup_model::job::{Operation, Output};
use backup_model::{Backup, JobError, Record, RepositoryRef, text};

use super::lookup::claim_name_of;
use crate::admin::backup_store::args::RestoreArgs;
use crate::admin::backup_store::connection::Connection;
use crate::admin::backup_store::errors::refused;
use crate::progress::Progress;
use crate::{Error, Host};

/// The backup that a restore reads, and the record of the claim that it was made of.
pub struct Source {
    pub record: Record,
    pub backup: Backup,
}

impl Source {
    /// Looks up the backup of a planned restore. Fails if it has expired since.
    pub async fn of(connection: &Connection, request: &RestoreRequest) -> Result<Self, Error> {
        let subject = &request.source;
        let expired = || refused(format!("the backup of {subject} has expired: see `barque backup list`"));
        let records = connection.records(&claim_name_of(subject)).await?;
        let record = records.into_iter().find(|record| record.subject == *subject).ok_or_else(expired)?;
        let backup =
            record.backups.iter().find(|backup| backup.snapshot == request.snapshot).ok_or_else(expired)?.clone();
        Ok(Self { record, backup })
    }

    /// The quick check: reads only the backup's directories, counts its files, and checks that the store has their data.
    pub async fn check_directories(
        &self,
        connection: &Connection,
        host: Host,
        args: &RestoreArgs,
    ) -> Result<Output, Error> {
        let operation = Operation::Check { snapshot: self.backup.snapshot.clone() };
        self.read(connection, host, operation, &mut |_| (), args).await
    }

    /// The full check: downloads all data and verifies its hashes, while it shows the progress.
    pub async fn verify_data(&self, connection: &Connection, host: Host, args: &RestoreArgs) -> Result<Output, Error> {
        let mut progress = Progress::new();
        progress.begin("Verifying the backup (Ctrl-C changes nothing)");
        // Without a target, `Salvage` only reads. It lists damaged files instead of failing at the first one.
        let operation = Operation::Salvage { snapshot: self.backup.snapshot.clone(), target: None };
        let mut show_progress = |read| progress.long_news(&text::progress(read));
        let result = self.read(connection, host, operation, &mut show_progress, args).await;
        if result.is_ok() {
            progress.done();
        } else {
            progress.fail();
        }
        result
    }

    /// Runs an operation that reads the backup. Damaged files are an error, except with `--skip-damaged`.
    async fn read(
        &self,
        connection: &Connection,
        host: Host,
        operation: Operation,
        on_progress: &mut dyn FnMut(backup_model::Progress),
        args: &RestoreArgs,
    ) -> Result<Output, Error> {
        let Self { record, backup } = self;
        let password = connection.ask(Request::Password(record.subject.clone())).await?;
        let repository = RepositoryRef { subject: record.subject.clone(), generation: backup.generation, password };
        let read = connection.repository_read(repository, operation);
        let result = host.machine("restore")?.read_repository(read, on_progress).await?;

        // The cluster has to learn of damage in its store, so that later backups do not build on the damaged data.
        // A dry run must change nothing, and a `foreign` store (`--from`) belongs to another cluster.
        let is_damaged = match &result {
            // The repository's index is rebuilt only if its files were damaged or incomplete.
            Ok(output) => output.damage.is_some() || output.has_rebuilt_index,
            Err(error) => error.is_damage,
        };
        if is_damaged && !args.dry_run && connection.foreign.is_none() {
            let report = Request::ReportDamage(record.subject.clone(), backup.generation);
            connection.ask_if_supported::<()>(report).await?;
        }

        let error = match result {
            Ok(Output { damage: Some(damage), .. }) if !args.skip_damaged => {
                JobError::damaged_files(&damage, backup.time)
            }
            Ok(output) => return Ok(output),
            Err(error) => error,
        };
        let remedy = if error.is_damage { ". --at chooses another backup" } else { "" };
        Err(refused(format!("failed to read the backup of {} of {:.0}: {error}{remedy}", record.subject, backup.time)))
    }
}
