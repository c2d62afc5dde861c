//! Checks the backup that `barque restore` is about to use, before any pod is stopped. The command itself reads the backup
//! from the store, through a master, and writes nothing to disk.
//!
//! A backup is a *snapshot* in a restic repository. A `Record` lists the backups of one claim, its `subject`. When
//! damage is found in a claim's repository, later backups go to a new one, with the next `generation` number.

use std::sync::Arc;

use backup_model::api::{Request, RestoreRequest};
use backup_model::job::{Operation, Output};
use backup_model::{Backup, JobError, Record, RepositoryRef, text};
use repository::Monitor;

use super::lookup::claim_name_of;
use crate::Error;
use crate::admin::backup_store::args::RestoreArgs;
use crate::admin::backup_store::connection::{Connection, POLL_INTERVAL};
use crate::admin::backup_store::errors::refused;
use crate::progress::Progress;

/// Reading a backup recurses as deep as its directories are nested.
const STACK_BYTES: usize = 8 << 20;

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
    pub async fn check_directories(&self, connection: &Connection, args: &RestoreArgs) -> Result<Output, Error> {
        let operation = Operation::Check { snapshot: self.backup.snapshot.clone() };
        self.read(connection, operation, Arc::default(), args).await
    }

    /// The full check: downloads all data and verifies its hashes, while it shows the progress.
    pub async fn verify_data(&self, connection: &Connection, args: &RestoreArgs) -> Result<Output, Error> {
        let mut progress = Progress::new();
        progress.begin("Verifying the backup (Ctrl-C changes nothing)");
        let monitor = Arc::new(Monitor::default());
        // Without a target, `Salvage` only reads. It lists damaged files instead of failing at the first one.
        let operation = Operation::Salvage { snapshot: self.backup.snapshot.clone(), target: None };
        let mut reading = Box::pin(self.read(connection, operation, Arc::clone(&monitor), args));
        let result = loop {
            match tokio::time::timeout(POLL_INTERVAL, &mut reading).await {
                Ok(result) => break result,
                // The read is still running, so show how far it is.
                Err(_) => progress.long_news(&text::progress(monitor.progress())),
            }
        };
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
        operation: Operation,
        monitor: Arc<Monitor>,
        args: &RestoreArgs,
    ) -> Result<Output, Error> {
        let Self { record, backup } = self;
        let result = self.run_on_thread(connection, operation, monitor).await?;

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

    /// Runs a blocking operation on a thread of its own. The inner result is the operation's; the outer error says that it
    /// could not be run.
    async fn run_on_thread(
        &self,
        connection: &Connection,
        operation: Operation,
        monitor: Arc<Monitor>,
    ) -> Result<Result<Output, JobError>, Error> {
        let subject = &self.record.subject;
        let password = connection.ask(Request::Password(subject.clone())).await?;
        let repository_ref = RepositoryRef { subject: subject.clone(), generation: self.backup.generation, password };
        let store = Box::new(connection.files());
        let runtime = tokio::runtime::Handle::current();
        let no_input = Box::new(std::io::empty());
        let job = move || repository::execute(store, &repository_ref, operation, no_input, runtime, &monitor);

        let (sender, receiver) = tokio::sync::oneshot::channel();
        std::thread::Builder::new()
            .stack_size(STACK_BYTES)
            .spawn(move || sender.send(job()).is_ok())
            .map_err(|error| refused(format!("failed to start a thread: {error}")))?;
        receiver.await.map_err(|_| refused(format!("the check of the backup of {subject} has crashed")))
    }
}
