//! The status of a local cluster. Its folder names all masters and their processes, also those that are down.

use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::time::Duration;

use client::{Address, Client, Endpoints};
use commands::admin::status::{self, Report};
use commands::{kubeconfig, paths};
use config_model::RuntimeChoice;
use health::observation::Local;
use health::survey;
use identity::{ReloadableCert, tls};

use crate::Error;
use crate::local::layout::{self, Layout};
use crate::local::location::{self, Origin};
use crate::local::process;

/// Interval between updates of the live status.
const POLL_INTERVAL: Duration = Duration::from_millis(1_000);

/// The report for `barque status --dir DIR`. `None` if the default directory has no cluster, but a kubeconfig exists.
pub async fn find(dir: &Path) -> Result<Option<Report>, Error> {
    let absolute = layout::absolute(dir)?;
    let is_default_empty = dir == Path::new(paths::LOCAL_CLUSTER_DIR) && Layout::load(&absolute)?.is_none();
    if is_default_empty && kubeconfig::places(None).iter().any(|path| path.exists()) {
        return Ok(None);
    }
    Ok(Some(report(&absolute).await?))
}

/// Shows the status of a local cluster until a signal comes; elsewhere than on a terminal, only when it changes.
pub async fn live(dir: &Path) -> Result<(), Error> {
    let mut signals = base::shutdown::signals()?;
    let terminal = std::io::stdout().is_terminal();
    let mut shown = String::new();
    loop {
        let text = report(dir).await?.render();
        if terminal {
            print!("\x1b[2J\x1b[H{text}\nPress Ctrl-C to exit; the cluster keeps running. `barque down` stops it.\n");
        } else if text != shown {
            println!("{text}");
        }
        shown = text;
        tokio::select! {
            _ = signals.next() => return Ok(()),
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
    }
}

async fn report(dir: &Path) -> Result<Report, Error> {
    let layout = Layout::load(dir)?.ok_or_else(|| Error::NoCluster(dir.to_owned()))?;
    if let Origin::Copied(original) = location::origin(dir, &layout)? {
        return Err(Error::Copy { dir: dir.to_owned(), original });
    }
    let client = administrator(dir, &layout)?;
    let is_member = |name: &str| !master::was_removed(&layout::process_dir(dir, name));
    let masters = layout
        .masters
        .iter()
        .filter(|master| is_member(&master.name))
        .map(|master| Ok((Some(master.name.clone()), Address::new("127.0.0.1", master.api)?)))
        .collect::<Result<_, Error>>()?;
    let pid = |name: &str| process::running(dir, name).map(|process| process.pid);
    let mut seen = status::observe(survey::named(&client, masters).await?, &[layout::kubeconfig_path(dir)]);
    let is_simulated = layout.runtime == RuntimeChoice::Sim;
    seen.local = Some(Local { is_simulated, has_gateway: pid(layout::GATEWAY).is_some() });
    let mut report = status::report(&client, &mut seen, pid).await;
    if report.cluster.is_none() {
        report.cluster = master::cluster_id(&founder(dir, &layout));
    }
    Ok(report)
}

fn founder(dir: &Path, layout: &Layout) -> PathBuf {
    let folders = layout.masters.iter().map(|master| layout::process_dir(dir, &master.name));
    folders.into_iter().find(|folder| folder.join("master.json").exists()).unwrap_or_default()
}

/// Builds a client from the local cluster's kubeconfig. If its certificate is not valid now, falls back to a credential
/// issued by the CA in the first master's data directory.
fn administrator(dir: &Path, layout: &Layout) -> Result<Client, Error> {
    match kubeconfig::administrator(&[layout::kubeconfig_path(dir)]) {
        Err(commands::Error::Dates { .. }) => {
            let (authority, credential) = master::temporary_administrator(&founder(dir, layout))?;
            let tls = tls::api_client(&authority.serving()?, Some(ReloadableCert::new(credential)?))?;
            Ok(Client::new(Endpoints::parse(&layout.api_addresses().join(","))?, tls))
        }
        outcome => Ok(outcome?.0),
    }
}
