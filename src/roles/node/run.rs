//! The life of a node: it joins at its first start, runs its agent until a signal comes, and joins again when it is locked
//! out.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use agent::{FailoverGuard, MachineStop};
use base::Stopping;
use base::shutdown::Signals;
use client::Endpoints;
use config_model::RuntimeChoice;
use configuration::first_start;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tracing::{info, warn};

use crate::assembly::{Access, Node, open_runtime};
use crate::clones::{self, NodeClaim};
use crate::folder::agent_folder;
use crate::join::{Issuer, Joining, Record, known};
use crate::{Error, Settings};

/// How long a node that has run before delays its readiness for the registration. The machine's boot waits for it, and must
/// finish without a master too.
const REGISTRATION_WAIT: Duration = Duration::from_secs(3);

/// The calls from a node to the process that runs it.
#[derive(Debug, Clone, Copy)]
pub struct Hooks {
    /// The node is registered, or runs without a master. May be called more than once.
    pub ready: fn(),
    /// The service manager that watches the process.
    pub supervisor: Option<agent::Supervisor>,
    /// The node has received a signal, and stops.
    pub stopping: fn(),
    /// Finds out whether the machine goes down, or only the agent stops.
    pub machine_stop: fn() -> BoxFuture<'static, Option<MachineStop>>,
    /// The node needs up to this long to stop its pods.
    pub delays_stop: fn(Duration),
}

/// Runs a node until a signal comes. Its containers go on, unless the machine goes down, which SIGPWR also announces. A
/// second SIGTERM or SIGINT skips the orderly stop.
///
/// # Errors
/// When the node cannot join, another machine has its name, or its agent fails.
pub fn run(settings: Settings, mut signals: Signals, hooks: Hooks) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(async move {
        let power = signal(SignalKind::from_raw(nix::libc::SIGPWR)).map_err(Error::Signal)?;
        // A node that has joined before enforces its failover leases before it talks to a master.
        let (record, is_enrolled) = match known(&settings.dir)? {
            Some(record) => (record, false),
            None => (enrol(&settings).await?, true),
        };
        let _lock = clones::lock(&settings.dir)?;
        let has_run_before = !is_enrolled && agent_folder(&settings.dir).exists();
        let runtime = open_runtime(&settings, &record).await?;
        let may_simulate = settings.runtime == RuntimeChoice::Auto;
        let options =
            agent::FailoverOptions { supervisor: hooks.supervisor, may_simulate, ..settings.failover.clone() };
        let guard =
            FailoverGuard::start(options, &agent_folder(&settings.dir), runtime.clone(), Stopping::never()).await;
        if guard.holds_pods() {
            // systemd watches only a service that is ready, and no master may answer.
            (hooks.ready)();
        } else if has_run_before {
            base::task::spawn("readiness without a master", async move {
                tokio::time::sleep(REGISTRATION_WAIT).await;
                (hooks.ready)();
            });
        }
        let (name, mut is_stopping) = (record.name.clone(), false);
        let outcome = Box::pin(async {
            clones::check_not_refused(&settings, &name)?;
            check_ports(&settings)?;
            let record = if is_enrolled { record } else { enrol(&settings).await? };
            let signals = (&mut signals, power);
            Box::pin(run_agent(&settings, record, runtime.clone(), &guard, signals, hooks, &mut is_stopping)).await
        })
        .await;
        if let Err(Error::Cloned { original, .. }) = &outcome
            && let Some(record) = known(&settings.dir)?
        {
            let client = Node::assemble(&settings, &record, runtime.clone())?.client;
            Box::pin(clones::withdraw(&settings, &record, original, &*runtime, &client)).await;
            // The node's Lease belongs to the other machine.
            Box::pin(guard.finish(None, &name)).await;
            return outcome;
        }
        // A supervisor restarts an agent that has failed, but not one that it was stopping.
        if outcome.is_err() && !is_stopping && signals.next().now_or_never().is_none() {
            return outcome;
        }
        // The node may have joined again meanwhile.
        let record = known(&settings.dir).ok().flatten().filter(|_| guard.holds_pods());
        let client = record.and_then(|record| Some(Node::assemble(&settings, &record, runtime).ok()?.client));
        Box::pin(guard.finish(client.as_deref(), &name)).await;
        outcome
    })
}

/// Runs the agent until a signal comes, and again after the node has joined again. The signal sets `is_stopping`.
async fn run_agent(
    settings: &Settings,
    mut record: Record,
    runtime: Arc<dyn runtime::Runtime>,
    guard: &Arc<FailoverGuard>,
    (signals, mut power): (&mut Signals, Signal),
    hooks: Hooks,
    is_stopping: &mut bool,
) -> Result<(), Error> {
    loop {
        let mut node = Node::assemble(settings, &record, Arc::clone(&runtime))?;
        node.options.failover = Some(Arc::clone(guard));
        let mut claim = NodeClaim::new(settings, Arc::clone(&node.client), &record.name);
        let rejoined = tokio::select! {
            claimed = Box::pin(claim.acquire()) => claimed.map(|()| None)?,
            joined = Box::pin(node.access.rejoin(settings, &record).when_locked_out()) => Some(joined),
            _ = signals.next() => return Ok(()),
        };
        if let Some(joined) = rejoined {
            record = joined;
            continue;
        }
        let clone_signs = node.options.clone_signs.subscribe();
        let mut registered = node.options.registered.subscribe();
        base::task::spawn("readiness", async move {
            if registered.wait_for(|is| *is).await.is_ok() {
                (hooks.ready)();
            }
        });
        let (client, has_registered) = (Arc::clone(&node.client), node.options.registered.subscribe());
        let (machine_stop, mut cause) = (node.options.machine_stop.clone(), None);
        let shutdown = base::Shutdown::new();
        let mut running = agent::run(node.options, node.runtime, node.client, node.tls, shutdown.stopping());
        let rejoined = tokio::select! {
            outcome = &mut running => return Ok(outcome?),
            // The agent is dropped, because an orderly stop would write to the other machine's Node.
            refusal = Box::pin(claim.defend(clone_signs)) => return Err(refusal),
            joined = Box::pin(node.access.rejoin(settings, &record).when_locked_out()) => Some(joined),
            signal = signals.next() => {
                info!(signal, "received a signal to stop");
                None
            }
            _ = power.recv() => {
                cause = Some(MachineStop::PowerOff);
                None
            }
        };
        if rejoined.is_none() {
            *is_stopping = true;
            (hooks.stopping)();
            let began_with_power = cause.is_some();
            if !began_with_power {
                cause = tokio::select! {
                    biased;
                    outcome = &mut running => return Ok(outcome?),
                    _ = power.recv() => Some(MachineStop::PowerOff),
                    cause = (hooks.machine_stop)() => cause,
                };
            }
            if let Some(cause) = cause {
                info!(?cause, "the machine goes down, stopping pods");
                let deadline = settings.shutdown.duration_max();
                (hooks.delays_stop)(deadline);
                machine_stop.send_replace(Some(cause));
                let second_signal = async {
                    if began_with_power {
                        // The init system follows SIGPWR with its ordinary signal, and starts its timeout then.
                        signals.next().await;
                        (hooks.delays_stop)(deadline);
                    }
                    signals.next().await
                };
                return tokio::select! {
                    outcome = tokio::time::timeout(deadline, running) => Ok(outcome.unwrap_or(Ok(()))?),
                    _ = second_signal => Ok(()),
                };
            }
            info!("stopping agent, containers keep running");
        }
        shutdown.trigger();
        tokio::select! {
            outcome = running => outcome?,
            _ = signals.next() => return Ok(()),
        }
        let Some(joined) = rejoined else {
            // Until then the Node may be that of another machine, or have the announcement of the last agent.
            if *has_registered.borrow() {
                tokio::select! {
                    () = Box::pin(agent::announce_restart(&client, &record.name)) => {}
                    _ = signals.next() => {}
                }
            }
            return Ok(());
        };
        // The agent starts again with its new certificates, and adopts its containers.
        record = joined;
    }
}

/// Checks that the ports are free, before a use of the join token is counted or the Node is claimed; the agent binds them later.
fn check_ports(settings: &Settings) -> Result<(), Error> {
    let address = SocketAddr::new(settings.address, settings.port);
    TcpListener::bind(address).map_err(agent::Error::agent_port(address))?;
    if let Some(address) = settings.gateway {
        TcpListener::bind(address).map_err(agent::Error::gateway_port(address))?;
    }
    Ok(())
}

/// Joins at the first start. Later, checks a token that is of other authorities than those known here: it is for another
/// cluster, or this one has replaced its keys while the node was away.
async fn enrol(settings: &Settings) -> Result<Record, Error> {
    let configured = || Endpoints::parse(&settings.masters.join(","));
    let Some(record) = known(&settings.dir)? else {
        check_ports(settings)?;
        let token = settings.token.as_ref().ok_or_else(|| {
            let usage = "this node has not joined yet: pass --token TOKEN (see `barque token create --role node`)";
            Error::invalid(usage.to_owned())
        })?;
        first_start::check_node(&settings.name, settings.address, settings.share, &settings.labels)?;
        let joining = Joining { dir: &settings.dir, name: &settings.name, cluster: None, masters: configured()? };
        return joining.join(token, settings.join_deadline).await;
    };
    let Some(token) = &settings.token else { return Ok(record) };
    if record.issuer_of(token, &settings.dir)? != Issuer::Unknown {
        return Ok(record);
    }
    let mut access = Access::load(settings, &record)?;
    // The token is most likely for the configured masters.
    access.masters = Endpoints::in_order(configured()?.addresses().into_iter().chain(access.masters.addresses()))?;
    match access.rejoin(settings, &record).join_again(token).await {
        Ok(joined) => Ok(joined),
        Err(error @ Error::Configuration(configuration::Error::OtherCluster { .. })) => Err(error),
        // No master has the token's authority, although the node's own cluster answers.
        Err(Error::Client(client::Error::Unreachable { .. }))
            if access.rejoin(settings, &record).is_accepted().await =>
        {
            Err(configuration::Error::OtherCluster { dir: settings.dir.clone(), cluster: record.cluster }.into())
        }
        Err(error) => {
            warn!(%error, "failed to rejoin with the new token, starting with the existing certificates");
            Ok(record)
        }
    }
}
