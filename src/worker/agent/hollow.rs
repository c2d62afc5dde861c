//! The agent of a hollow node: registration, heartbeats, Lease, pod workers and events as on a real node, with
//! simulated containers, and without a data folder, volumes, a pod network or a server.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use base::{Stopping, TaskGroup};
use client::Client;
use futures::future::BoxFuture;
use network_model::view::View;
use pods::events::EventRecorder;
use runtime::Runtime;
use runtime::sim::Sim;
use serde_json::Value;
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::context::Context;
use crate::data_folder::DataFolder;
use crate::network_context::network_context;
use crate::node::{self, NodeFacts};
use crate::run::run_node;
use crate::{Error, Options, SharedLimits, Trust};

/// Stands for the data folder: no file can be read or created below it.
const NO_DIRECTORY: &str = "/dev/null";

/// The ephemeral storage that a hollow node reports.
const DISK_BYTES: u64 = 1 << 40;

/// The options of a hollow node.
#[derive(Debug)]
pub struct HollowOptions {
    /// The node's name.
    pub node: String,
    /// The host address of its pods. The Node does not report it.
    pub address: IpAddr,
    /// Its labels beside the well-known ones.
    pub labels: BTreeMap<String, String>,
    /// The taints with which the Node is created.
    pub taints: Vec<Value>,
    /// The maximum number of pods.
    pub pods_max: u32,
    /// Becomes true when the Node is registered.
    pub registered: watch::Sender<bool>,
    /// The limits that it shares with the other nodes of this process.
    pub limits: SharedLimits,
    /// `None` lets a process run thousands of nodes.
    pub full_traffic: Option<FullTraffic>,
}

/// Makes a hollow node cost the masters what a real one does. It then also follows the cluster's network, its
/// NetworkPolicies and its volumes, reports usage, and refreshes the ConfigMaps and tokens of its pods.
#[derive(Debug)]
pub struct FullTraffic {
    /// The authorities, which heartbeats keep up to date.
    pub trust: Trust,
    /// Gets each view of the network.
    pub views: watch::Sender<Option<View>>,
    /// The threads that follow the network, so that this work of hundreds of nodes does not delay their pods.
    pub network_threads: Handle,
    /// The threads that send heartbeats. A real node's heartbeat does not wait for the pods of hundreds of other nodes.
    pub heartbeat_threads: Handle,
}

/// Runs a hollow node until `stopping`. `client` must use the node's client certificate.
///
/// # Errors
/// [`Error::Options`]; [`Error::Task`] when an essential task has ended because of a bug.
pub fn run_hollow(
    options: HollowOptions,
    runtime: Sim,
    client: Arc<Client>,
    stopping: Stopping,
) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(async move {
        let HollowOptions { node, address, labels, taints, pods_max, registered, limits, full_traffic } = options;
        let options = Options {
            labels,
            taints,
            pods_max,
            registered,
            hollow: true,
            saves_requests: full_traffic.is_none(),
            shared_limits: Some(limits),
            trust: full_traffic.as_ref().map(|traffic| traffic.trust.clone()),
            ..Options::new(node, "hollow", NO_DIRECTORY, (address, 0).into(), address)
        };
        options.check()?;
        let info = runtime.info().await?;
        let allocatable = NodeFacts::capacity(&options, &info, DISK_BYTES);
        let facts = NodeFacts {
            options: options.clone(),
            ipv6: None,
            local_address: None,
            info,
            capacity: allocatable.clone(),
            allocatable: allocatable.clone(),
            port: 0,
            machine: Default::default(),
            volumes_in_use: BTreeSet::new(),
            images: Arc::default(),
        };
        let (data_folder, (events, queued_events)) = (DataFolder::hollow(&options), EventRecorder::new());
        let volumes = volumes::Context::unopened(
            options.volumes(false),
            data_folder.pods.clone(),
            client.clone(),
            events.clone(),
        );
        let runtime: Arc<dyn Runtime> = Arc::new(runtime);
        let runtime = (runtime, facts.info.features);
        let context = Arc::new(Context::new(options, runtime, client, data_folder, events, allocatable, volumes));
        let heartbeat_threads =
            full_traffic.as_ref().map_or_else(Handle::current, |traffic| traffic.heartbeat_threads.clone());
        let spawn_host_tasks = |tasks: &TaskGroup, stopping: Stopping| {
            if let Some(traffic) = full_traffic {
                spawn_traffic(&context, traffic, tasks, stopping);
            }
        };
        run_node(context.clone(), facts, queued_events, heartbeat_threads, stopping, spawn_host_tasks).await
    })
}

/// Starts those tasks of a real agent that call the masters in a cluster without volumes.
fn spawn_traffic(context: &Arc<Context>, traffic: FullTraffic, tasks: &TaskGroup, stopping: Stopping) {
    let network = Arc::new(network_context(context));
    let following = pod_network::follow_without_router(network, context.floor.clone(), traffic.views, stopping.clone());
    {
        let _entered = traffic.network_threads.enter();
        tasks.spawn("network", following);
    }
    crate::stats::spawn_tasks(context, tasks, &stopping);
    tasks.spawn("usage report", node::report_usage(context.clone(), stopping.clone()));
    let volumes = volumes::watch_local_volumes(&context.volumes, &context.floor, &stopping);
    tasks.spawn("volumes", async move {
        stopping.stopped().await;
        drop(volumes);
    });
}
