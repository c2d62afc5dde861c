//! The entry point of the agent: opens its data folder and ports, and runs its tasks until it is stopped.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use base::{Shutdown, Stopping, TaskGroup};
use client::{Client, Gateway};
use futures::future::BoxFuture;
use identity::tls::ServerTls;
use pods::events::{EventRecorder, QueuedEvent, post_events};
use runtime::Runtime;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};

use crate::certificates::renew_certificates;
use crate::context::Context;
use crate::data_folder::DataFolder;
use crate::limits::{HOLLOW_RESYNC_INTERVAL, RELIST_INTERVAL};
use crate::network_context::network_context;
use crate::node::{self, NodeFacts};
use crate::pressure::Monitor;
use crate::{Error, Options, log_links, pod_workers, reservation, server, shutdown};

/// Runs a node agent until `stopping`. The containers go on without it, and an agent that is started with the same data
/// folder adopts them. After [`Options::machine_stop`] it stops them, and returns by itself.
///
/// `client` must use the node's client certificate; `tls` is the configuration of the agent's server
/// (`identity::tls::agent_server`).
///
/// # Errors
/// [`Error::Options`], [`Error::Disk`], [`Error::OtherCluster`], [`Error::Listen`] and [`Error::Runtime`] before
/// anything was started; [`Error::Task`] when an essential task has ended because of a bug.
pub fn run(
    options: Options,
    runtime: Arc<dyn Runtime>,
    client: Arc<Client>,
    tls: Arc<ServerTls>,
    stopping: Stopping,
) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(async move {
        options.check()?;
        let opening = options.clone();
        let engine_shares_mounts = runtime.shares_mounts().await?;
        let (data_folder, seen, disk_bytes) = base::spawn_blocking(move || {
            let (data_folder, seen) = DataFolder::open(&opening, engine_shares_mounts)?;
            let size = data_folder.disk_bytes()?;
            Ok::<_, Error>((data_folder, seen, size))
        })
        .await
        .map_err(|error| Error::Task(format!("failed to open the data directory: {error}")))??;
        let listener = TcpListener::bind(options.listen).await.map_err(Error::agent_port(options.listen))?;
        let port = options.port.or(listener.local_addr().ok().map(|address| address.port())).unwrap_or_default();
        let gateway = match &options.gateway {
            Some(gateway) => {
                let listener = TcpListener::bind(gateway.listen).await.map_err(Error::gateway_port(gateway.listen))?;
                Some((listener, gateway.tls.clone()))
            }
            None => None,
        };
        let (events, queued_events) = EventRecorder::new();
        let volumes = options.volumes(engine_shares_mounts);
        let volumes = volumes::Context::open(volumes, data_folder.pods.clone(), client.clone(), events.clone()).await;
        let info = runtime.info().await?;
        let mut capacity = NodeFacts::capacity(&options, &info, disk_bytes);
        if options.volumes_dir.is_none() {
            // Pods' own files and their volumes share the disk.
            let room = i64::try_from(volumes.room().unwrap_or(0)).unwrap_or(0);
            capacity.ephemeral_storage = capacity.ephemeral_storage.saturating_sub(room);
        }
        let budget = reservation::plan(&options, &info, &capacity, disk_bytes);
        let allocatable = budget.allocatable.clone();
        let machine = (read_id("/etc/machine-id"), read_id("/proc/sys/kernel/random/boot_id"));
        let facts = NodeFacts {
            options: options.clone(),
            ipv6: None,
            local_address: None,
            info,
            capacity,
            allocatable: allocatable.clone(),
            port,
            machine,
            volumes_in_use: BTreeSet::new(),
            images: Arc::default(),
        };
        let context = Arc::new(Context::new(
            options,
            (runtime, facts.info.features),
            client.clone(),
            data_folder,
            events,
            allocatable,
            volumes,
        ));
        let floor = context.floor.clone();
        floor.restore(seen);
        // Before the first container is created.
        context.devices.open().await;
        let is_enforced = Box::pin(reservation::enforce(&context, &budget)).await;
        let (ending, requested) = (Shutdown::new(), stopping);
        let _ends_on_drop = ending.clone().trigger_on_drop();
        context.network.inherit_local_address(&context.options.cluster, &context.options.node, context.options.address);
        volumes::report_attached(&context.volumes).await;
        let monitor = Monitor::new(context.clone());

        let spawn_host_tasks = |tasks: &TaskGroup, stopping: Stopping| {
            if !is_enforced {
                tasks.spawn("reservation", reservation::retry(context.clone(), budget, stopping.clone()));
            }
            let (network, handed_over) = (context.network.clone(), ending.clone());
            tasks.spawn("handover", async move {
                requested.stopped().await;
                network.announcements.hand_over().await;
                handed_over.trigger();
            });
            let (going_down, ending) = (context.clone(), ending.clone());
            tasks.spawn("shutdown", async move {
                Box::pin(shutdown::run(&going_down)).await;
                ending.trigger();
            });
            tasks.spawn(
                "epoch",
                node::save_epoch(client.epoch().clone(), context.data_folder.clone(), stopping.clone()),
            );
            monitor.spawn(tasks, &stopping);
            crate::image_exchange::spawn_tasks(&context, tasks);
            if !context.runtime.is_simulated() {
                tasks.spawn("log links", log_links::maintain(context.clone()));
            }
            tasks.spawn("image list", Box::pin(crate::images::publish_list(context.clone())));
            crate::stats::spawn_tasks(&context, tasks, &stopping);
            tasks.spawn("usage report", node::report_usage(context.clone(), stopping.clone()));
            if let Some(certificates) = context.options.certificates.clone() {
                let (node, authorities) = (context.options.node.clone(), context.authorities.subscribe());
                let renewing = renew_certificates(node, client.clone(), certificates, authorities, stopping.clone());
                tasks.spawn("certificates", renewing);
            }
            volumes::spawn_tasks(&context.volumes, context.clone(), tasks, &floor, &stopping);
            devices::spawn_tasks(&context.devices, tasks);
            tasks.spawn("backups", Box::pin(crate::backups::perform_runs(context.clone())));
            let network = Arc::new(network_context(&context));
            tasks.spawn("network", pod_network::maintain(network.clone(), floor.clone(), stopping.clone()));
            let announcing = pod_network::announce_addresses(network.clone(), floor.clone(), stopping.clone());
            tasks.spawn("floating addresses", Box::pin(announcing));
            tasks.spawn("health", pod_network::serve_health(network, stopping.clone()));
            if let Some(maintainer) = &context.options.maintainer {
                tasks.spawn("maintainer", maintainer.run(stopping.clone()));
                let context = context.clone();
                tasks.spawn("self-check", async move {
                    Box::pin(crate::self_check::run(&context.self_check, &*context.runtime)).await;
                });
            }
            tasks.spawn("server", server::serve(context.clone(), listener, tls, stopping.clone()));
            if let Some((listener, tls)) = gateway {
                let options = client::gateway::Options { epoch: client.epoch().clone(), ..Default::default() };
                let gateway = Gateway::with_options(client.endpoints().clone(), tls, options);
                tasks.spawn("gateway", async move { gateway.serve(listener, stopping).await });
            }
        };
        let threads = Handle::current();
        let outcome =
            run_node(context.clone(), facts, queued_events, threads, ending.stopping(), spawn_host_tasks).await;
        let _ =
            tokio::time::timeout(crate::backups::CLEAN_UP_DEADLINE, Box::pin(crate::backups::clean_up(&context))).await;
        context.data_folder.pods.close();
        outcome
    })
}

/// Registers the node and runs its pods until `stopping`. `spawn_host_tasks` starts the tasks that hollow nodes lack.
pub(crate) async fn run_node(
    context: Arc<Context>,
    facts: NodeFacts,
    queued_events: mpsc::Receiver<QueuedEvent>,
    heartbeat_threads: Handle,
    stopping: Stopping,
    spawn_host_tasks: impl FnOnce(&TaskGroup, Stopping),
) -> Result<(), Error> {
    let (ending, floor) = (stopping.child(), context.floor.clone());
    let failed: Arc<Mutex<Option<String>>> = Arc::default();
    let tasks = fatal_group(ending.clone(), failed.clone());
    let (node_uid, registered_uid) = watch::channel(None);
    let listing = context.clone();
    tasks.spawn_critical("runtime cache", async move {
        let interval = if listing.options.hollow { HOLLOW_RESYNC_INTERVAL } else { RELIST_INTERVAL };
        listing.runtime_cache.run(&*listing.runtime, interval, listing.options.engine_timeout).await;
    });
    let permits = context.options.shared_limits.as_ref().map(|limits| limits.event_posts.clone());
    // Boxed, because the wrappers of a task hold several copies of its future.
    let posting = post_events(context.client.clone(), context.options.node.clone(), queued_events, permits);
    tasks.spawn("events", Box::pin(posting));
    let registering = node::keep_registered(context.clone(), facts, floor.clone(), node_uid, ending.stopping());
    tasks.spawn("node", Box::pin(registering));
    let (slowdown, slowed) = watch::channel(std::time::Duration::ZERO);
    let beating = node::send_heartbeats(context.clone(), registered_uid.clone(), slowdown, ending.stopping());
    {
        let _entered = heartbeat_threads.enter();
        tasks.spawn("heartbeat", Box::pin(beating));
    }
    tasks.spawn("lease", Box::pin(node::renew_lease(context.clone(), registered_uid, slowed, ending.stopping())));
    spawn_host_tasks(&tasks, ending.stopping());
    pod_workers::dispatch(context, floor, ending.stopping()).await;
    ending.trigger();
    tasks.abort_and_join().await;
    match failed.lock().unwrap_or_else(PoisonError::into_inner).take() {
        Some(task) => Err(Error::Task(task)),
        None => Ok(()),
    }
}

/// A group of tasks that ends the agent when a critical one ends.
fn fatal_group(ending: Shutdown, failed: Arc<Mutex<Option<String>>>) -> TaskGroup {
    TaskGroup::new("agent").on_fatal(move |task, _| {
        *failed.lock().unwrap_or_else(PoisonError::into_inner) = Some(task.to_owned());
        ending.trigger();
    })
}

/// The id in a file of the system; empty where there is none.
fn read_id(path: &str) -> String {
    std::fs::read_to_string(path).map(|text| text.trim().to_owned()).unwrap_or_default()
}
