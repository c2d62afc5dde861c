//! `barque gateway`: a local endpoint that passes connections on to a healthy master.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use client::gateway::{self, Health};
use client::{Client, Endpoints, Gateway, Kubeconfig};
use commands::args::GatewayArgs;
use commands::kubeconfig::check_dates;
use commands::logging;
use identity::{ReloadableCert, ReloadableTrust, tls};
use tokio::net::TcpListener;
use tracing::{info, warn};

use crate::Error;
use crate::daemons::gateway_epoch;
use crate::local::process;

/// How often the kubeconfig is looked at: it is replaced when the cluster replaces its keys.
const KUBECONFIG_INTERVAL: Duration = Duration::from_secs(5);

/// Serves until a signal comes.
pub async fn run(args: GatewayArgs) -> Result<(), Error> {
    logging::init(&args.log, None)?;
    let kubeconfig = args.kubeconfig.as_deref().map(Kubeconfig::load).transpose()?;
    let masters = match &kubeconfig {
        // The kubeconfig may name this gateway, which must not forward to itself.
        Some(file) if args.masters.is_empty() => {
            let is_own = |address: &client::Address| {
                address.port() == args.listen.port()
                    && (address.authority() == args.listen.to_string()
                        || ["localhost", "127.0.0.1", "::1"].contains(&address.host()))
            };
            file.endpoints()?.addresses().into_iter().filter(|address| !is_own(address)).collect()
        }
        _ => args.masters.iter().map(|text| text.parse()).collect::<Result<Vec<_>, client::Error>>()?,
    };
    if masters.is_empty() {
        return Err(Error::Usage("the kubeconfig names only this gateway: name the masters with --masters".into()));
    }
    let names: Vec<String> = masters.iter().map(client::Address::authority).collect();
    let endpoints = Endpoints::in_order(masters)?;
    let trust = kubeconfig.as_ref().map(|file| ReloadableTrust::new(&file.trust)).transpose()?;
    let own = kubeconfig.as_ref().and_then(|file| file.credential.clone()).map(ReloadableCert::new).transpose()?;
    let probing = match &trust {
        Some(trust) => tls::api_client(trust, None)?,
        None => tls::insecure_client()?,
    };
    let mut options = gateway::Options::default();
    if let (Some(path), Some(file)) = (&args.kubeconfig, &kubeconfig) {
        options.epoch.raise(gateway_epoch::load(path, &file.trust));
        options.proxies = file.proxies().without_environment();
    }
    // The cluster gives its list of masters to authenticated users only; without one the list stays as given.
    let token = kubeconfig.as_ref().and_then(|file| file.token.clone()).and_then(|source| {
        Some(client::Token::obtain(source).inspect_err(|error| warn!(%error, "not refreshing list of masters")).ok()?.0)
    });
    let dates = kubeconfig.as_ref().zip(args.kubeconfig.clone()).map(|(file, path)| check_dates(file, &[path]));
    if let Some(Err(error)) = dates {
        warn!(%error, "not refreshing list of masters");
    } else if let Some(trust) = trust.as_ref().filter(|_| own.is_some() || token.is_some()) {
        let asking = tls::api_client(trust, own.clone())?;
        let shared = client::Options {
            epoch: options.epoch.clone(),
            proxies: options.proxies.clone(),
            ..client::Options::default()
        };
        options.refresh =
            Some(gateway::from_cluster(Client::with_options(endpoints.clone(), asking, shared).with_token(token)));
    }
    let listener = TcpListener::bind(args.listen).await.map_err(|source| commands::Error::Listen {
        what: "the gateway",
        address: args.listen,
        setting: "--listen",
        source,
    })?;
    info!(listen = %args.listen, masters = ?names, "gateway is listening");
    let shutdown = base::Shutdown::new();
    let mut signals = base::shutdown::signals()?;
    let saving = gateway_epoch::keep(args.kubeconfig.clone(), options.epoch.clone(), options.epoch.get());
    let saving = base::task::spawn("epoch", saving);
    let gateway = Gateway::with_options(endpoints, probing, options);
    let serving = base::task::spawn("gateway", gateway.clone().serve(listener, shutdown.stopping()));
    let looking = base::task::spawn("initial probe", report(gateway));
    let following = base::task::spawn("kubeconfig", follow(args.kubeconfig, trust, own));
    signals.next().await;
    process::announce_ending();
    shutdown.trigger();
    looking.abort_and_join().await;
    following.abort_and_join().await;
    saving.abort_and_join().await;
    serving.join().await;
    Ok(())
}

/// Uses what the kubeconfig says from now on, whenever it is replaced.
async fn follow(path: Option<PathBuf>, trust: Option<Arc<ReloadableTrust>>, own: Option<Arc<ReloadableCert>>) {
    let (Some(path), Some(trust)) = (path, trust) else { return };
    let mut known = Kubeconfig::load(&path).ok();
    loop {
        tokio::time::sleep(KUBECONFIG_INTERVAL).await;
        // Half a file is read again.
        let Ok(file) = Kubeconfig::load(&path) else { continue };
        if known.as_ref().is_some_and(|known| (&known.trust, &known.credential) == (&file.trust, &file.credential)) {
            continue;
        }
        let certificate = own.as_ref().zip(file.credential.clone()).map_or(Ok(()), |(own, new)| own.replace(new));
        match trust.replace(&file.trust, &file.trust).and(certificate) {
            Ok(()) => info!("reloaded certificates from kubeconfig"),
            Err(error) => warn!(%error, "failed to reload kubeconfig"),
        }
        known = Some(file);
    }
}

/// Warns once when no master answers. The gateway goes on: masters may come up later, and so may the network to them.
async fn report(gateway: Gateway) {
    let masters = gateway.first_view().await.masters;
    if masters.iter().any(|master| matches!(master.health, Health::Ready { .. } | Health::NotReady { .. })) {
        return;
    }
    let found: Vec<String> = masters
        .iter()
        .map(|master| match &master.health {
            Health::Down { reason } | Health::Suspect { reason, .. } => format!("{}: {reason}", master.url),
            _ => format!("{}: not probed", master.url),
        })
        .collect();
    warn!(
        "no master is reachable ({}), refusing connections; check that the masters are running and that --masters \
         lists them",
        found.join("; ")
    );
}
