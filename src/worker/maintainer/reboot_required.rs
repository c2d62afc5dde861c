//! Whether the system asks for a reboot: by a file on Debian, and by a program on RHEL and its relatives.

use std::time::Duration;

use tokio::time::Instant;

use crate::system::{QUICK, System};

const FLAG: &str = "/run/reboot-required";
const PROGRAM: &str = "/usr/bin/needs-restarting";
/// How long an answer of the program is used. It reads the package database, which takes seconds.
const ANSWER_LIFETIME: Duration = Duration::from_secs(300);

/// The last answer of the program.
#[derive(Debug, Default)]
pub(crate) struct RebootRequired {
    is_required: bool,
    asked_at: Option<Instant>,
}

impl RebootRequired {
    /// Runs the program, if the machine has it and its last answer is old.
    pub async fn refresh(&mut self, system: &dyn System) {
        let is_recent = self.asked_at.is_some_and(|at| at.elapsed() < ANSWER_LIFETIME);
        if self.is_required || is_recent || !system.path(PROGRAM).exists() {
            return;
        }
        let output = system.output(&[PROGRAM, "-r"], QUICK).await.unwrap_or_default();
        // It also exits with 1 after an error.
        self.is_required = output.code == Some(1) && output.stdout.contains("Reboot is required");
        self.asked_at = Some(Instant::now());
    }

    pub fn get(&self, system: &dyn System) -> bool {
        self.is_required || system.path(FLAG).exists()
    }
}
