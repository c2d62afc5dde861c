//! `barque hollow`: runs simulated nodes until a signal comes, then deletes them.

use std::path::PathBuf;

use clap::Args;
use hollow::{Cluster, Fleet};
use nix::sys::resource::{Resource, getrlimit};
use objects::quantity::Quantity;

use crate::logging::{self, LogArgs};
use crate::progress::Progress;
use crate::{Error, kubeconfig, quorum, status};

/// `barque hollow`.
#[derive(Debug, Args)]
pub struct HollowArgs {
    /// Number of nodes
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    pub nodes: u32,
    /// Nodes are named PREFIX-0, PREFIX-1 and so on; each process needs its own prefix
    #[arg(long, default_value = "hollow")]
    pub prefix: String,
    /// Number of zones to spread the nodes over; 0 sets no zone label
    #[arg(long, default_value_t = 3)]
    pub zones: u32,
    /// CPU capacity of each node
    #[arg(long, default_value = "32", value_parser = capacity)]
    pub cpu: Quantity,
    /// Memory capacity of each node
    #[arg(long, default_value = "128Gi", value_parser = capacity)]
    pub memory: Quantity,
    /// Maximum number of pods on each node
    #[arg(long, default_value_t = 110, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub pods: u32,
    /// Additional node label; can be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = label)]
    pub label: Vec<(String, String)>,
    /// Omit the taint, so that any pod can be scheduled on the nodes; only for clusters without real workloads
    #[arg(long)]
    pub no_taint: bool,
    /// Leave the Nodes in the cluster on exit, as if their machines had failed
    #[arg(long)]
    pub keep_nodes: bool,
    /// Administrator's kubeconfig [default: $KUBECONFIG, else .barque/kubeconfig, else /etc/barque/kubeconfig, else ~/.kube/config]
    #[arg(long)]
    pub kubeconfig: Option<PathBuf>,
    #[command(flatten)]
    pub log: LogArgs,
}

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
    logging::init(&args.log, None)?;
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
    let views = status::masters(&administrator).await;
    if status::best(&views).is_none() {
        let message = "failed to read the list of masters: use the kubeconfig of an administrator";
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

fn capacity(text: &str) -> Result<Quantity, String> {
    let quantity = text.parse::<Quantity>().ok().filter(|quantity| quantity.sign() > 0);
    quantity.ok_or_else(|| "use a positive quantity, such as 4, 500m or 16Gi".to_owned())
}

fn label(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("write KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}
