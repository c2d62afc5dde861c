//! Repositories in restic's format: backup, restore and prune. The only user of `rustic_core`.
//!
//! The library owns the format: chunks, encryption, packs, index and prune. Reading and writing of local files is done
//! here, because the library skips files that it cannot read, follows paths that a running pod can swap for symbolic
//! links, and restores without a bound on memory and without verifying hashes.
//!
//! Everything blocks. Masters and agents run it in a child process ([`serve`]).

mod backend;
mod backup;
mod child;
mod damage;
mod metadata;
mod monitor;
mod overlay;
mod prune;
mod restore;
mod session;
mod snapshot;
mod source;
mod target;
mod walk;

use std::io::Read;
use std::sync::Arc;

use backup_model::job::{Operation, Output};
use backup_model::{JobError, RepositoryRef};
use bucket::Files;
use tokio::runtime::Handle;

pub use child::serve;
pub use monitor::Monitor;

/// Runs an operation. `dump` is the input of a backup of a dump, and `runtime` drives the requests to the store.
///
/// # Errors
/// The first error of the store, the repository or a local file.
pub fn execute(
    files: Box<dyn Files>,
    repository: &RepositoryRef,
    operation: Operation,
    dump: Box<dyn Read + Send>,
    (runtime, monitor): (Handle, &Arc<Monitor>),
) -> Result<Output, JobError> {
    let backend = Arc::new(backend::Backend::new(files.into(), repository.path(), runtime, Arc::clone(monitor)));
    let session = session::Session { backend, monitor: Arc::clone(monitor), password: repository.password.clone() };
    let result = match operation {
        Operation::Backup { source, parent, time } => backup::run(&session, source, dump, parent, time),
        Operation::Restore { snapshot, target } => {
            restore::run(&session, &snapshot, target).and_then(|output| match &output.damage {
                Some(damage) => Err(JobError::damage(format!("{}, which affects {damage}", damage.cause))),
                None => Ok(output),
            })
        }
        Operation::Salvage { snapshot, target } => restore::run(&session, &snapshot, target),
        Operation::Check { snapshot } => snapshot::check(&session, &snapshot),
        Operation::List => session.list().map(|listed| Output { listed, ..Output::default() }),
        Operation::Prune { kept, expired, started } => {
            prune::run(&session, &kept, &expired, started).map(|()| Output::default())
        }
    };
    monitor.check().and(result)
}

#[cfg(test)]
mod tests;
