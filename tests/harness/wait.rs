//! [`testkit::Wait`] for polls that can fail, with a timeout as [`Error::Late`]. An [`interruption`] ends each wait.

use std::time::Duration;

use testkit::{Observation, TimedOut, Wait};

use crate::{Error, interruption};

/// The longest pause of [`wait_paced`].
const PACED_PAUSE: Duration = Duration::from_millis(200);

/// Polls until `look` finds something.
///
/// # Errors
/// [`Error::Late`] when it does not in time, with the last error seen.
pub async fn wait<T>(
    what: &str,
    patience: Duration,
    look: impl AsyncFn() -> Result<Option<T>, Error>,
) -> Result<T, Error> {
    Wait::new(what).within(patience).poll_async(async || Found(look().await)).await?
}

/// [`wait`] with longer pauses, for a state that takes seconds to reach and whose time is not measured.
///
/// # Errors
/// As [`wait`].
pub async fn wait_paced<T>(
    what: &str,
    patience: Duration,
    look: impl AsyncFn() -> Result<Option<T>, Error>,
) -> Result<T, Error> {
    Wait::new(what).within(patience).every(PACED_PAUSE).poll_async(async || Found(look().await)).await?
}

/// [`wait`] on this thread.
///
/// # Errors
/// As [`wait`].
pub fn wait_blocking<T>(
    what: &str,
    patience: Duration,
    look: impl Fn() -> Result<Option<T>, Error>,
) -> Result<T, Error> {
    Wait::new(what).within(patience).poll(|| Found(look()))?
}

/// Runs async work to its end, for callers in and outside an async runtime. Its thread inherits the network namespace.
pub fn block_on<T: Send>(work: impl AsyncFnOnce() -> Result<T, Error> + Send) -> Result<T, Error> {
    let run = move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.map_err(Error::system("start a runtime"))?.block_on(work())
    };
    std::thread::scope(|scope| scope.spawn(run).join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

struct Found<T>(Result<Option<T>, Error>);

impl<T> Observation for Found<T> {
    type Value = Result<T, Error>;

    fn outcome(self) -> Result<Self::Value, Option<String>> {
        if let Err(interrupted) = interruption::check() {
            return Ok(Err(interrupted));
        }
        self.0.outcome()?.outcome().map(Ok)
    }
}

impl From<TimedOut> for Error {
    fn from(TimedOut { what, timeout, last }: TimedOut) -> Self {
        let detail = last.map(|last| format!(": {last}")).unwrap_or_default();
        Self::Late { what, seconds: timeout.as_secs(), detail }
    }
}
