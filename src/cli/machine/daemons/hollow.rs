//! `barque hollow`: runs simulated nodes until a signal comes, then deletes them.

use std::path::PathBuf;

use commands::admin::{quorum, status};
use commands::args::HollowArgs;
use commands::progress::Progress;
use commands::{kubeconfig, logging};
use config_model::LogFile;
use nix::sys::resource::{Resource, getrlimit};
use node::hollow;
use node::hollow::{Cluster, Fleet};

use crate::Error;

/// Runs the nodes.
pub async fn run(args: HollowArgs) -> Result<(), Error> {
    let options = hollow::Options {
        nodes: args.nodes,
        prefix: args.prefix,
        zones: args.zones,
        cpu_millis: args.cpu.to_milli().unsigned_abs(),
        memory_bytes: args.memory.to_bytes().unsigned_abs(),
        pods_max: args.pods,
        labels: args.label.into_iter().collect(),
        tainted: !args.no_taint,
    };
    options.check().map_err(|error| Error::Usage(error.to_string()))?;
    // Otherwise every node logs each switch to another master.
    logging::init(&args.log, Some(&LogFile { level: Some("info,client=warn".to_owned()), format: None }))?;
    let selector = options.selector();
    let open_files = getrlimit(Resource::RLIMIT_NOFILE).map_or(u64::MAX, |(limit, _)| limit);
    let fleet = Fleet::new(options, connect(args.kubeconfig).await?, open_files)?;
    let (mut signals, mut progress) = (base::shutdown::signals()?, Progress::new());
    let running = async {
        start(&fleet, args.nodes, &mut progress).await?;
        println!("{} hollow nodes are ready", args.nodes);
        let ending = if args.keep_nodes { "stop" } else { "stop and delete" };
        eprintln!("List them with `kubectl get nodes -l {selector}`. Press Ctrl-C to {ending} them.");
        Err::<(), _>(fleet.failure().await)
    };
    let outcome = tokio::select! {
        outcome = Box::pin(running) => outcome,
        _ = signals.next() => Ok(()),
    };
    progress.fail();
    // Without a started node there is nothing to report but the error.
    if args.keep_nodes || fleet.is_empty() {
        return Ok(outcome?);
    }
    progress.begin("deleting the nodes");
    let stopped = tokio::select! {
        stopped = Box::pin(fleet.stop(|count| progress.news(&format!("{count} of {}", args.nodes)))) => {
            stopped.map_err(Error::from)
        }
        _ = signals.next() => Err(Error::Machine(format!(
            "interrupted: delete the remaining nodes with `kubectl delete nodes -l {selector}`"
        ))),
    };
    if stopped.is_ok() {
        progress.done()
    } else {
        progress.fail()
    }
    outcome.map_err(Error::from).and(stopped)
}

async fn connect(kubeconfig: Option<PathBuf>) -> Result<Cluster, Error> {
    let (administrator, trust) = kubeconfig::administrator(&kubeconfig::certain_places(kubeconfig)?)?;
    quorum::require(&administrator).await?;
    let views = status::masters(&administrator).await?;
    if status::best(&views).is_none() {
        let message = "failed to read the list of masters: see `barque status`";
        return Err(Error::Machine(message.into()));
    }
    let masters = views.into_iter().map(|(_, address, _)| address).collect();
    Ok(Cluster { administrator, trust, masters })
}

async fn start(fleet: &Fleet, nodes: u32, progress: &mut Progress) -> Result<(), hollow::Error> {
    progress.begin("checking the cluster");
    let mut told = false;
    let waiting = |node: &str| {
        if !std::mem::replace(&mut told, true) {
            progress.note(&format!("node {node} of another process is still Ready, waiting until it is not"));
        }
    };
    fleet.prepare(waiting).await?;
    progress.begin(&format!("registering {nodes} nodes"));
    fleet.start(|count| progress.news(&format!("{count} of {nodes}"))).await?;
    progress.done();
    Ok(())
}
