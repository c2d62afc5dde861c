//! The flags of `barque hollow`.

use std::path::PathBuf;

use clap::Args;
use objects::quantity::Quantity;

use crate::logging::LogArgs;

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

fn capacity(text: &str) -> Result<Quantity, String> {
    let quantity = text.parse::<Quantity>().ok().filter(|quantity| quantity.sign() > 0);
    quantity.ok_or_else(|| "use a positive quantity, such as 4, 500m or 16Gi".to_owned())
}

fn label(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("write KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}
