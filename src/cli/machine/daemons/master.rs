//! `barque master`: runs one master until a signal comes.

use commands::args::MasterArgs;
use commands::logging;
use master::config::MasterFile;
use tokio::sync::oneshot;
use tracing::info;

use crate::Error;
use crate::daemons::dashboard::OnMaster;
use crate::daemons::{faults, notify};
use crate::local::process;

/// Runs the master.
pub async fn run(args: MasterArgs) -> Result<(), Error> {
    // The parser has seen to it.
    let path = args.config.ok_or_else(|| Error::Usage("no configuration file: pass --config FILE".to_owned()))?;
    let file: MasterFile = configuration::read(&path)?;
    logging::init(&args.log, file.log.as_ref())?;
    faults::plant().await?;
    let options = master::Options {
        dashboard: Some(std::sync::Arc::new(OnMaster::default())),
        config_file: path.canonicalize().ok(),
        ..file.options()?
    };
    let shutdown = base::Shutdown::new();
    let mut signals = base::shutdown::signals()?;
    let (up, serves) = oneshot::channel();
    base::task::spawn("readiness", async {
        // A master that ends before it serves logs the reason itself.
        if serves.await.is_ok() {
            notify::ready();
        }
    });
    base::task::spawn("watchdog", notify::keep_pinging());
    let stopping = shutdown.stopping();
    let mut running = std::pin::pin!(master::run(options, up, stopping));
    tokio::select! {
        outcome = &mut running => return Ok(outcome?),
        signal = signals.next() => {
            process::announce_ending();
            info!(signal, "stopping");
        }
    }
    shutdown.trigger();
    tokio::select! {
        outcome = running => Ok(outcome?),
        // A second signal: everything acknowledged is on disk already, unless lost files are being written again.
        signal = signals.next() => {
            info!(signal, "stopping immediately");
            Ok(())
        }
    }
}
