//! The backup of a planned restore, which the command reads through a master.

use std::sync::Arc;

use backup_model::api::{ClaimName, Request, RestoreRequest};
use backup_model::job::{Operation, Output};
use backup_model::{Backup, JobError, Record, RepositoryRef, text};
use repository::Monitor;

use crate::Error;
use crate::admin::backup_store::args::RestoreArgs;
use crate::admin::backup_store::connection::{Connection, POLL_INTERVAL, refused};
use crate::progress::Progress;

/// The stack of a job's thread. Its depth is that of the backup's directories.
const STACK_BYTES: usize = 8 << 20;

pub struct Source {
    pub record: Record,
    pub backup: Backup,
}

impl Source {
    pub async fn of(connection: &Connection, request: &RestoreRequest) -> Result<Self, Error> {
        let subject = &request.source;
        let expired = || refused(format!("the backup of {subject} has expired: see `barque backup list`"));
        let records =
            connection.records(&ClaimName { namespace: subject.namespace.clone(), name: subject.name.clone() }).await?;
        let record = records.into_iter().find(|record| record.subject == *subject).ok_or_else(expired)?;
        let backup =
            record.backups.iter().find(|backup| backup.snapshot == request.snapshot).ok_or_else(expired)?.clone();
        Ok(Self { record, backup })
    }

    /// Counts the files, and checks that the store has their packs.
    pub async fn read_directories(&self, connection: &Connection, args: &RestoreArgs) -> Result<Output, Error> {
        let operation = Operation::Check { snapshot: self.backup.snapshot.clone() };
        self.read(connection, operation, Arc::default(), args).await
    }

    /// Downloads all data, and verifies its hashes.
    pub async fn read_data(&self, connection: &Connection, args: &RestoreArgs) -> Result<Output, Error> {
        let mut progress = Progress::new();
        progress.begin("Verifying the backup (Ctrl-C changes nothing)");
        let monitor = Arc::new(Monitor::default());
        let operation = Operation::Salvage { snapshot: self.backup.snapshot.clone(), target: None };
        let mut reading = Box::pin(self.read(connection, operation, Arc::clone(&monitor), args));
        let result = loop {
            match tokio::time::timeout(POLL_INTERVAL, &mut reading).await {
                Ok(result) => break result,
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

    /// Reports damage to the cluster. Damaged files are an error, except with `--skip-damaged`.
    async fn read(
        &self,
        connection: &Connection,
        operation: Operation,
        monitor: Arc<Monitor>,
        args: &RestoreArgs,
    ) -> Result<Output, Error> {
        let Self { record, backup } = self;
        let found = self.run_job(connection, operation, monitor).await?;
        let is_damaged = match &found {
            Ok(output) => output.damage.is_some() || output.has_rebuilt_index,
            Err(error) => error.is_damage,
        };
        if is_damaged && !args.dry_run && connection.foreign.is_none() {
            connection.ask_if_known::<()>(Request::ReportDamage(record.subject.clone(), backup.generation)).await?;
        }
        let error = match found {
            Ok(Output { damage: Some(damage), .. }) if !args.skip_damaged => {
                JobError::damaged_files(&damage, backup.time)
            }
            Ok(output) => return Ok(output),
            Err(error) => error,
        };
        let remedy = if error.is_damage { ". --at chooses another backup" } else { "" };
        Err(refused(format!("failed to read the backup of {} of {:.0}: {error}{remedy}", record.subject, backup.time)))
    }

    /// Runs an operation in a thread of its own. The inner error is the store's.
    async fn run_job(
        &self,
        connection: &Connection,
        operation: Operation,
        monitor: Arc<Monitor>,
    ) -> Result<Result<Output, JobError>, Error> {
        let subject = &self.record.subject;
        let password = connection.ask(Request::Password(subject.clone())).await?;
        let source = RepositoryRef { subject: subject.clone(), generation: self.backup.generation, password };
        let files = Box::new(connection.files());
        let runtime = tokio::runtime::Handle::current();
        let job =
            move || repository::execute(files, &source, operation, Box::new(std::io::empty()), (runtime, &monitor));
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let thread = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(move || sender.send(job()).is_ok());
        thread.map_err(|error| refused(format!("failed to start a thread: {error}")))?;
        receiver.await.map_err(|_| refused(format!("the check of the backup of {subject} has crashed")))
    }
}
