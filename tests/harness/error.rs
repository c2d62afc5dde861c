//! Errors of starting and driving clusters. What a cluster does wrong is a finding.

pub use check::Finding;

/// What the programs and tests can meet.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A command failed.
    #[error("`{command}` failed ({status}): {output}")]
    Command {
        /// The command line.
        command: String,
        /// Its exit status.
        status: String,
        /// What it printed.
        output: String,
    },
    /// A file or process of the system.
    #[error("cannot {action}: {source}")]
    System {
        /// What was tried.
        action: String,
        /// What the system said.
        source: std::io::Error,
    },
    /// Something did not come about in time.
    #[error("{what} did not come about within {seconds} s{detail}")]
    Late {
        /// What was waited for.
        what: String,
        /// For how long.
        seconds: u64,
        /// What was seen last.
        detail: String,
    },
    /// The cluster's answer is not understood.
    #[error("unexpected answer: {0}")]
    Answer(String),
    /// A benchmark cannot start or continue; the text says why.
    #[error("{0}")]
    Aborted(String),
    /// The cluster broke a rule, after which a campaign cannot go on.
    #[error("{0}")]
    Broken(Finding),
    /// The API.
    #[error(transparent)]
    Client(#[from] client::Error),
    /// Certificates.
    #[error(transparent)]
    Identity(#[from] identity::Error),
    /// A node's router.
    #[error(transparent)]
    Network(#[from] router::kernel::Error),
}

impl Error {
    /// A broken rule.
    pub fn broken(rule: &'static str, text: impl Into<String>) -> Self {
        Self::Broken(Finding { rule, text: text.into(), excerpt: Vec::new() })
    }

    /// For `map_err` on waits: what does not come about breaks this rule.
    pub fn breaks(rule: &'static str) -> impl FnOnce(Self) -> Self {
        move |error| if matches!(error, Self::Late { .. }) { Self::broken(rule, error.to_string()) } else { error }
    }

    /// For `map_err` on calls to the system.
    pub fn system(action: impl Into<String>) -> impl FnOnce(std::io::Error) -> Self {
        let action = action.into();
        move |source| Self::System { action, source }
    }
}
