//! The defects of a development build that plays a bad release. A released program has none: see [`versions::has_fault`].
//!
//! Only the daemons have them, so that such a release passes every check before its trial. [`Fault::ExitAsLeader`] is in
//! `master::tenure`, and [`Fault::Diverge`] in `state`.

use std::path::Path;
use std::time::Duration;

use tracing::error;
use versions::{Fault, has_fault};

use crate::Error;

/// Long enough for a daemon to become ready, so that its restart succeeds.
const EXIT_AFTER: Duration = Duration::from_secs(8);
/// While this file exists, every played release exits at once, with the status that the units do not restart after. A test
/// can so begin a crash loop after the guard has ended.
const CRASH_FILE: &str = "/run/barque-test-crash";
const CRASH_FILE_INTERVAL: Duration = Duration::from_millis(200);

/// Plants the faults of masters and agents. Does not return if the fault is a hang.
pub async fn plant() -> Result<(), Error> {
    let plays_another_release = versions::release() != env!("CARGO_PKG_VERSION");
    if plays_another_release {
        exit_on_request();
    }
    if has_fault(Fault::Exit) {
        exit_soon();
    }
    if has_fault(Fault::Hang) {
        // As in a deadlock, the handlers catch SIGTERM and nothing acts on it.
        let _signals = base::shutdown::signals()?;
        error!("planted fault: hanging");
        std::future::pending::<()>().await;
    }
    Ok(())
}

/// Plants the faults of an agent with this configuration file.
pub async fn plant_in_agent(config: Option<&Path>) -> Result<(), Error> {
    let is_beside_master = || config.is_some_and(|path| path.with_file_name("master.yaml").exists());
    if has_fault(Fault::ExitAsNode) && !is_beside_master() {
        exit_soon();
    }
    plant().await
}

fn exit_on_request() {
    std::thread::spawn(|| {
        while !Path::new(CRASH_FILE).exists() {
            std::thread::sleep(CRASH_FILE_INTERVAL);
        }
        error!("planted fault: exiting on request");
        std::process::exit(3);
    });
}

fn exit_soon() {
    std::thread::spawn(|| {
        std::thread::sleep(EXIT_AFTER);
        error!("planted fault: exiting");
        std::process::exit(1);
    });
}
