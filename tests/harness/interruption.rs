//! Ctrl-C and SIGTERM as errors, so that a program unwinds and removes its clusters, containers and namespaces.
//!
//! Once a signal has arrived, the harness's waits and loads fail. Code that cleans up must use [`testkit::Wait`] itself.

use std::sync::LazyLock;

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use crate::Error;

static IS_INTERRUPTED: LazyLock<watch::Sender<bool>> = LazyLock::new(|| watch::Sender::new(false));

/// Catches SIGINT and SIGTERM for the rest of the program. Further signals do not cut the cleanup short.
///
/// # Errors
/// [`Error::System`] when the handlers cannot be installed.
pub fn listen() -> Result<(), Error> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build();
    let runtime = runtime.map_err(Error::system("start a runtime"))?;
    let catch = |kind| {
        let _entered = runtime.enter();
        signal(kind).map_err(Error::system("listen for signals"))
    };
    let mut interrupt = catch(SignalKind::interrupt())?;
    let mut terminate = catch(SignalKind::terminate())?;
    std::thread::spawn(move || {
        runtime.block_on(async {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
        });
        IS_INTERRUPTED.send_replace(true);
        eprintln!("\nStopping after the current step, and cleaning up.");
    });
    Ok(())
}

/// Fails once a signal has arrived.
///
/// # Errors
/// [`Error::Aborted`] after a signal.
pub fn check() -> Result<(), Error> {
    if *IS_INTERRUPTED.borrow() { Err(interrupted()) } else { Ok(()) }
}

/// Runs `work`, and drops it when a signal arrives.
///
/// # Errors
/// [`Error::Aborted`] after a signal, and what `work` returns.
pub async fn cancelling<T>(work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let mut changes = IS_INTERRUPTED.subscribe();
    tokio::select! {
        biased;
        _ = changes.wait_for(|is_interrupted| *is_interrupted) => Err(interrupted()),
        outcome = work => outcome,
    }
}

fn interrupted() -> Error {
    Error::Aborted("interrupted".to_owned())
}
