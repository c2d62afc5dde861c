//! Ways to read the state that stay cheap in a large cluster.

use state::{State, Stored};

use crate::Error;

/// A state with up to this many objects is scanned on the calling thread.
pub(crate) const INLINE_MAX: usize = 5000;

/// Runs a scan. That of a large state runs on a blocking thread, because the async workers also serve Raft and heartbeats.
pub(crate) async fn scan<T: Send + 'static>(state: State, read: impl FnOnce(&State) -> T + Send + 'static) -> T {
    if state.len() <= INLINE_MAX {
        return read(&state);
    }
    match base::spawn_blocking(move || read(&state)).await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(result) => result,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down.
        Err(Err(_)) => std::future::pending().await,
    }
}

/// As [`Stored::summary`], for a summary whose decoding can fail.
pub(crate) fn summary<T: Clone + Send + Sync + 'static>(
    stored: &Stored,
    decode: impl FnOnce(&Stored) -> Result<T, objects::Error>,
) -> Result<T, Error> {
    let kept = stored.summary(|stored| decode(stored).map_err(|error| error.to_string()));
    Result::clone(&kept).map_err(|reason| objects::Error::Malformed(reason).into())
}
