//! The upkeep of a node's router: made when the node has its range of addresses, and then kept in accordance with the
//! cluster's Services, endpoints and nodes.
//!
//! Nothing here depends on a master that answers: the last state is saved, and an agent that starts without masters goes
//! on from there.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddrV4};
use std::path::PathBuf;
use std::sync::{Arc, Once};
use std::time::Duration;

use base::{Backoff, Stopping, TaskGroup, blocking};
use client::{Gateway, RevisionFloor};
use futures::future::BoxFuture;
use ipnet::Ipv6Net;
use k8s_openapi::api::core::v1::Pod;
use network_model::dns_config;
use network_model::view::{Node, View};
use pods::{dns, runtime_spec};
use router::dns::Resolver;
use router::kernel::{Encryption, Peer, Router, Setup};
use router::rules::{HostPort, Own, Planner};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::context::{Context, NetworkOptions};
use crate::encryption::{Follower, Progress};
use crate::loopback::{self, LoopbackRelays};
use crate::machine_ports::MachinePorts;
use crate::mirror::{Entrances, Mirror};
use crate::redirects::Redirects;
use crate::relays::{Relays, Targets};
use crate::settings::Settings;
use crate::{
    API_PORT, DNS_PORT, Mode, Routed, SETTLE_MAX, collisions, dead_nodes, echo, masters, pod_ports, protocol, resets,
    taken, upstream, v4, withdrawals,
};

/// How often the router is checked: a firewall that reloads its rules removes those of others.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The pause after a failure.
const PAUSE: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(10));
/// How long masters may take to record the address ranges of a new cluster. Those of an older release never do.
const FOUNDING: Duration = Duration::from_secs(5);
/// The Service that names the cluster's name server.
const KUBE_DNS: &str = "kube-system/kube-dns";

/// What an agent needs to know when it starts while no master answers.
#[derive(Clone, Serialize, Deserialize)]
struct Saved {
    settings: Settings,
    view: View,
    #[serde(default)]
    encryption: Progress,
}

/// Makes the node's router and keeps it up to date until `stopping`. It stays as it is afterwards, and so do the pods'
/// connections.
pub fn maintain(context: Arc<Context>, floor: RevisionFloor, stopping: Stopping) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let Some(options) = context.router.clone() else { return };
        if let Err(reason) = check_machine(&context).await {
            context.network.mode.send_replace(Mode::Bridge(reason));
            return;
        }
        let without_ipv6 = base::spawn_blocking(Router::ipv6_missing).await.unwrap_or_default();
        let entrances =
            Entrances { own: context.address, external: context.external_address, external_ips: options.external_ips };
        let mirror = Mirror::start(&context.client, &floor, &stopping, entrances);
        let dns_rules = crate::custom_dns::start(&context, &floor, &stopping).await;
        let sees_sockets = base::spawn_blocking(Router::sees_sockets).await.unwrap_or(false);
        if !sees_sockets {
            tracing::warn!(
                "kernel lacks nft_socket, nft_fib or nft_hash; while the agent is down, pods cannot use DNS or reach the \
                 API, and programs that begin to listen do not get their ports back from Services"
            );
        }
        let (stopped, told) = (stopping.clone(), Once::new());
        let encryption = Follower::new(&context.node, &context.state_file);
        let mut upkeep = Upkeep {
            context,
            options,
            mirror,
            dns_rules,
            encryption,
            stopping: stopped,
            saved: None,
            saved_progress: Progress::default(),
            failed_save: None,
            sees_sockets,
            without_ipv6,
            told,
        };
        stopping.unless(upkeep.run()).await;
    })
}

/// Whether this machine can have a router.
async fn check_machine(context: &Context) -> Result<(), String> {
    let mut pause = Backoff::doubling(PAUSE.0, PAUSE.1);
    let (info, is_near) = loop {
        match (context.runtime.info().await, context.runtime.shares_mounts().await) {
            (Ok(info), Ok(is_near)) => break (info, is_near),
            (Err(error), _) | (_, Err(error)) => {
                tracing::warn!(%error, "failed to query container engine info, retrying");
                pause.wait().await;
            }
        }
    };
    if info.engine != "docker" {
        return Err("containers are simulated".to_owned());
    }
    let mut missing = Vec::new();
    if !is_near {
        let reason = "the container engine runs elsewhere, or this agent may not see its containers' network";
        missing.push(reason.to_owned());
    }
    if context.address.is_ipv6() {
        missing.push("the node address is IPv6: configure an IPv4 address".to_owned());
    }
    missing.extend(base::spawn_blocking(Router::missing).await.unwrap_or_default());
    if missing.is_empty() {
        return Ok(());
    }
    Err(on_bridge(missing.join("; ")))
}

/// Logs why a machine has no router, and what that means.
fn on_bridge(reason: String) -> String {
    tracing::warn!(
        reason,
        "cluster network is unavailable, using the container engine's bridge; pods cannot reach Services, cluster DNS \
         or pods on other machines"
    );
    reason
}

struct Upkeep {
    context: Arc<Context>,
    options: NetworkOptions,
    mirror: Mirror,
    dns_rules: watch::Receiver<Arc<dns_config::Rules>>,
    encryption: Follower,
    stopping: Stopping,
    /// What the file holds.
    saved: Option<Saved>,
    /// Its part about encryption, also if an earlier agent wrote it.
    saved_progress: Progress,
    /// The time and error of the last write of the file, if it failed.
    failed_save: Option<(Instant, String)>,
    /// Whether other nodes can stand in for this agent.
    sees_sockets: bool,
    /// Why pods of this machine cannot have IPv6 addresses, and whether the log says so already.
    without_ipv6: Option<String>,
    told: Once,
}

impl Upkeep {
    async fn run(&mut self) {
        let path = self.context.state_file.clone();
        let saved = blocking(move || std::fs::read(path)).await.ok();
        let saved = saved.and_then(|bytes| serde_json::from_slice::<Saved>(&bytes).ok());
        // Only a node with a router saves something.
        let had_router = saved.is_some();
        let mut settings = match saved {
            Some(saved) => {
                self.encryption.restore(saved.encryption);
                self.saved_progress = saved.encryption;
                self.context.network.view.send_replace(Some(saved.view));
                self.context.network.set_ranges(Some(saved.settings.cluster));
                // The machine may have another address since.
                let address = v4(self.context.address).unwrap_or(saved.settings.address);
                // It may have lost IPv6 as well.
                let ipv6_pods = saved.settings.ipv6_pods.filter(|_| self.without_ipv6.is_none());
                Settings { address, ipv6_pods, ..saved.settings }
            }
            None => self.first_settings().await,
        };
        loop {
            if let Err(reason) = collisions::check(&self.context, &settings, had_router).await {
                self.context.network.mode.send_replace(Mode::Bridge(on_bridge(reason)));
                return;
            }
            let router = self.open(&settings).await;
            settings = self.keep(Arc::new(Routed { router, settings })).await;
            self.pending("the node's pod CIDR changed");
        }
    }

    fn pending(&self, reason: &str) {
        self.context.network.mode.send_replace(Mode::Pending(reason.to_owned()));
    }

    /// Waits until the node has its range.
    async fn first_settings(&mut self) -> Settings {
        let context = self.context.clone();
        let (mut ranges, mut founded) = (context.network.ranges.subscribe(), None);
        let patience = Instant::now() + SETTLE_MAX;
        loop {
            if let Some(settings) = self.settings() {
                if matches!(&*context.network.mode.borrow(), Mode::NoRange(_)) {
                    self.pending("its router is being created");
                }
                return settings;
            }
            let mode = context.network.mode.borrow().clone();
            let (is_bridge, is_late) = (matches!(mode, Mode::Bridge(_)), Instant::now() >= patience);
            if let Mode::Pending(reason) = mode
                && is_late
            {
                // Containers of pods that need no router start without a wait from now on.
                context.network.mode.send_replace(Mode::NoRange(reason));
            }
            let is_without = *ranges.borrow_and_update() == Some(None) && !is_bridge;
            if is_without && founded.is_none() {
                founded = Some(Instant::now() + FOUNDING);
            }
            tokio::select! {
                () = self.mirror.changed() => {}
                _ = ranges.changed() => {}
                () = tokio::time::sleep_until(patience), if !is_late => {}
                () = tokio::time::sleep_until(founded.unwrap_or_else(Instant::now)), if is_without => {
                    let reason = "the masters are of a release that gives nodes no address ranges";
                    context.network.mode.send_replace(Mode::Bridge(reason.to_owned()));
                }
            }
        }
    }

    /// The settings by what the masters say now.
    fn settings(&self) -> Option<Settings> {
        let (context, view) = (&self.context, self.mirror.view()?);
        let cluster = (*context.network.ranges.borrow())??;
        let node = view.nodes.get(&context.node)?;
        let range = node.ipv4_range()?;
        let kube_dns = view.services.get(KUBE_DNS).and_then(|service| service.addresses.iter().copied().find_map(v4));
        match Settings::new(cluster, range, v4(context.address)?, kube_dns) {
            Ok(settings) => Some(Settings { ipv6_pods: self.ipv6_range(node), ..settings }),
            Err(reason) => {
                self.pending(&reason);
                None
            }
        }
    }

    /// The range of the IPv6 addresses of this node's pods, if this machine can have them.
    fn ipv6_range(&self, node: &Node) -> Option<Ipv6Net> {
        let range = node.ipv6_range()?;
        if let Some(reason) = &self.without_ipv6 {
            self.told
                .call_once(|| tracing::warn!(reason, "IPv6 is unavailable, pods on this node get only IPv4 addresses"));
            return None;
        }
        Some(range)
    }

    /// Makes the router, or takes it over from an earlier agent.
    async fn open(&self, settings: &Settings) -> Router {
        let mut pause = Backoff::doubling(PAUSE.0, PAUSE.1);
        loop {
            let setup = Setup {
                cluster: self.context.cluster.clone(),
                node: self.context.node.clone(),
                own: settings.own(&self.context.node, None),
                address: settings.address,
                port: self.options.vxlan_port,
            };
            match Router::open(setup).await {
                Ok(router) => return router,
                Err(error) => {
                    tracing::warn!(%error, "failed to create node router, retrying");
                    self.pending(&error.to_string());
                    pause.wait().await;
                }
            }
        }
    }

    /// Keeps the router up to date until the node has other settings, which it returns.
    async fn keep(&mut self, mut routed: Arc<Routed>) -> Settings {
        let tasks = TaskGroup::new("router").within(&self.stopping);
        let context = self.context.clone();
        let own = routed.settings.own(&context.node, None);
        let resolver = match Resolver::new(context.network.view.subscribe(), dns::CLUSTER_DOMAIN, upstream()) {
            Ok(resolver) => {
                context.network.numbers.set_dns(resolver.counters());
                Some(Arc::new(resolver.with_rules(self.dns_rules.clone())))
            }
            Err(error) => {
                tracing::error!(%error, "failed to start DNS server");
                None
            }
        };
        for address in [own.dns, own.router] {
            if let Some(resolver) = &resolver {
                let serving = serve_dns(routed.clone(), resolver.clone(), address, self.stopping.clone());
                tasks.spawn(format!("DNS at {address}"), serving);
            }
        }
        tasks.spawn("echo", echo::serve(routed.clone(), own.router, context.network.applied.subscribe()));
        tasks.spawn("connection origins", crate::origins::serve(context.clone(), routed.clone(), own.router));
        crate::policy::spawn(&tasks, &context, &routed);
        let mut policies = context.network.policies.subscribe();
        let followed = watch::Sender::new(0);
        let following = withdrawals::follow(context.clone(), routed.clone(), followed.subscribe());
        tasks.spawn("withdrawn endpoints", following);
        let (sender, mut gone) = watch::channel(BTreeSet::new());
        tasks.spawn("dead nodes", dead_nodes::find(context.clone(), routed.clone(), sender));
        let probing = crate::reachability::probe_peers(context.clone(), routed.clone(), self.options.vxlan_port);
        tasks.spawn("probes of other nodes", probing);
        let mut named_masters = context.network.named_masters.subscribe();
        let (endpoints, sender) = (context.client.endpoints().clone(), context.network.named_masters.clone());
        tasks.spawn("master names", masters::resolve_names(endpoints, routed.settings.address.into(), sender));
        let refused = watch::Sender::new(BTreeSet::new());
        tasks.spawn("connections with dead nodes", resets::end(routed.clone(), refused.subscribe()));
        let options = client::gateway::Options { epoch: context.client.epoch().clone(), ..Default::default() };
        let gateway = Gateway::with_options(context.client.endpoints().clone(), self.options.tls.clone(), options);
        for address in [own.api, own.router] {
            let serving = serve_api(routed.clone(), gateway.clone(), address, self.stopping.clone());
            tasks.spawn(format!("API at {address}"), serving);
        }

        let (mut links, mut relays, mut planner) = (BTreeMap::new(), Relays::default(), Planner::default());
        let mut floating = context.network.announcements.rules.subscribe();
        let mut switch = context.network.encryption_switch.subscribe();
        let (mut to_loopback, mut redirects) = (LoopbackRelays::new(&routed), Redirects::default());
        self.attach(&routed, &mut links).await;
        let mut snapshots = context.snapshots.clone();
        // The rules of the last agent know the pods' host ports. They stay until this one knows them, too.
        let listed = snapshots.wait_for(|snapshot| snapshot.covers > 0);
        let _ = tokio::time::timeout(SETTLE_MAX, async { listed.await.is_ok() }).await;
        let mut pause = Backoff::doubling(PAUSE.0, PAUSE.1);
        let (mut checked, mut machine) = (Instant::now(), read_machine().await);
        let mut restricted = pod_ports::Restricted::new();
        let mut master_endpoints = masters::Filter::default();
        let (in_use, changes) = watch::channel(BTreeSet::new());
        tasks.spawn("ports in use", taken::watch(context.clone(), changes));
        // The last failures in the log, which has each once until it is over.
        let (mut failed_update, mut failed_check) = (None, None);
        loop {
            if let Some(settings) = self.settings().filter(|settings| *settings != routed.settings) {
                if !settings.has_ipv4_of(&routed.settings) {
                    tasks.abort_and_join().await;
                    return settings;
                }
                routed = self.change_ipv6(&routed, settings).await;
            }
            // Read before the view, which may be newer but not older.
            let revision = self.mirror.revision();
            if let Some(view) = self.mirror.view() {
                context.network.view.send_replace(Some(view));
            }
            let view = context.network.view().unwrap_or_default();
            let host_ipv6 = routed.router.host_ipv6().await.filter(|_| routed.settings.ipv6_pods.is_some());
            context.network.host_ipv6.send_if_modified(|known| std::mem::replace(known, host_ipv6) != host_ipv6);
            snapshots.borrow_and_update();
            policies.mark_unchanged();
            let waits_for_policies = self.attach(&routed, &mut links).await;
            if let Some(resolver) = &resolver {
                resolver.set_pods(self.pods());
            }
            let mut own = Own { gone: gone.borrow_and_update().clone(), ..self.own(&routed, &view, &machine) };
            own.pod_ports = restricted.update(&context, &view).await;
            self.annotate(&view, &own, &machine);
            let floating_addresses = floating.borrow_and_update().clone();
            own.busy_ports.extend(machine.busy_elsewhere(&view, &context.node, &floating_addresses));
            let mut relayed = self.relayed(&routed, &view);
            if !routed.settings.address.is_loopback() {
                own.host_ports.extend(redirects.apply(&mut relayed, &relays.taken()));
            }
            relays.set(&relayed, &self.stopping);
            to_loopback.set(&routed, context.agent, &context.client.endpoints().addresses(), &self.stopping);
            planner.set_floating(floating_addresses);
            let began = Instant::now();
            let masters = masters::addresses(context.client.endpoints(), &named_masters.borrow_and_update());
            let reached = master_endpoints.apply(&view, masters);
            let received = *switch.borrow_and_update();
            let encryption = Box::pin(self.encryption.plan(received, &view)).await;
            let applied = apply(&routed.router, &mut planner, &reached, &own, encryption).await;
            context.network.numbers.synced(began, applied.is_ok());
            context.network.numbers.set_gone(&view, &own.gone);
            match applied {
                Ok(()) => {
                    pause.reset();
                    refused.send_if_modified(|known| {
                        let is_new = *known != own.gone;
                        known.clone_from(&own.gone);
                        is_new
                    });
                    followed.send_replace(revision);
                    failed_update = None;
                    Box::pin(self.report_encryption(&routed, &view)).await;
                    // New pods need their Services from the first packet on.
                    if !matches!(&*context.network.mode.borrow(), Mode::Routed(_)) {
                        tracing::info!(range = %routed.settings.pods, "the node's router is ready");
                        context.network.mode.send_replace(Mode::Routed(routed.clone()));
                    }
                }
                Err(error) => {
                    if is_new(&mut failed_update, &error) {
                        tracing::warn!(%error, "failed to update node router, retrying");
                    }
                    pause.wait().await;
                    // What the update needs may have been removed.
                    if let Err(error) = routed.router.repair().await {
                        tracing::debug!(%error, "failed to repair node router");
                    }
                    continue;
                }
            }
            tokio::select! {
                () = self.mirror.changed() => {}
                _ = snapshots.changed() => {}
                Ok(()) = policies.changed(), if waits_for_policies => {}
                Ok(()) = gone.changed() => {}
                Ok(()) = named_masters.changed() => {}
                Ok(()) = floating.changed() => {}
                Ok(()) = switch.changed() => {}
                () = self.encryption.due() => {}
                () = tokio::time::sleep_until(checked + CHECK_INTERVAL) => {
                    checked = Instant::now();
                    machine = read_machine().await;
                    let (mut own, pods) = (self.own(&routed, &view, &machine), self.host_ports(&routed));
                    restricted.forget_listeners();
                    own.pod_ports = restricted.update(&context, &view).await;
                    in_use.send_replace(taken::find(&view, own, routed.settings.address, &pods, relays.taken()));
                    match routed.router.repair().await {
                        Ok(repaired) => {
                            failed_check = None;
                            if repaired {
                                tracing::warn!("restored node router interfaces or rules that were removed externally");
                            }
                        }
                        Err(error) if is_new(&mut failed_check, &error) => {
                            tracing::warn!(%error, "failed to check node router, retrying");
                        }
                        Err(_) => {}
                    }
                    self.save(&routed.settings, view).await;
                }
            }
        }
    }

    /// Reports what the router has done about encryption. Other nodes rely on the report, so it is saved first.
    async fn report_encryption(&mut self, routed: &Routed, view: &View) {
        let report = self.encryption.observe(&routed.router, view).await;
        let is_new = self.context.network.encryption_report.borrow().as_ref() != Some(&report);
        if !is_new {
            return;
        }
        if report.is_some() {
            self.save(&routed.settings, view.clone()).await;
        }
        let report = Some(report.map(|report| match &self.failed_save {
            Some((_, error)) if self.saved_progress != self.encryption.progress() => {
                crate::encryption::unsaved(report, self.saved_progress, error)
            }
            _ => report,
        }));
        let published = &self.context.network.encryption_report;
        published.send_if_modified(|known| std::mem::replace(known, report.clone()) != report);
    }

    /// Gives a router that is in use another IPv6 part.
    async fn change_ipv6(&self, routed: &Routed, settings: Settings) -> Arc<Routed> {
        if let Err(error) = routed.router.set_ipv6(settings.ipv6()).await {
            tracing::warn!(%error, "failed to enable IPv6 on node router, retrying");
        }
        let changed = Arc::new(Routed { router: routed.router.clone(), settings });
        // New pods get IPv6 addresses from now on.
        self.context.network.mode.send_if_modified(|mode| match mode {
            Mode::Routed(routed) => {
                *routed = changed.clone();
                true
            }
            Mode::Pending(_) | Mode::NoRange(_) | Mode::Bridge(_) => false,
        });
        changed
    }

    /// Attaches sandboxes whose network namespace is new to this agent: those from before its start, and those that the
    /// engine has started again. Those of new pods are attached before their containers start. Returns whether one
    /// has to wait for the rules of its NetworkPolicies.
    async fn attach(&self, routed: &Routed, links: &mut BTreeMap<Ipv4Addr, PathBuf>) -> bool {
        let snapshot = self.context.snapshot();
        let sandboxes = snapshot.pods.values().filter_map(|(_, observed)| observed.sandbox());
        let own = sandboxes.filter_map(|sandbox| {
            let address = v4(sandbox.address?).filter(|address| routed.settings.pods.contains(address))?;
            Some((address, (sandbox.namespace.clone()?, sandbox.ipv6, sandbox.pod.uid.as_str())))
        });
        let own: BTreeMap<Ipv4Addr, (PathBuf, Option<Ipv6Addr>, &str)> = own.collect();
        let (policies, mut waits) = (self.context.network.policies.subscribe(), false);
        for (address, (namespace, ipv6, uid)) in &own {
            if links.get(address) == Some(namespace) {
                continue;
            }
            if !policies.borrow().is_cleared(uid, *address) {
                waits = true;
                continue;
            }
            if let Err(error) = routed.router.attach(namespace, *address, *ipv6).await {
                tracing::warn!(%address, %error, "failed to attach pod to node router, retrying");
                continue;
            }
            links.insert(*address, namespace.clone());
        }
        links.retain(|address, _| own.contains_key(address));
        waits
    }

    /// The addresses of this node's pods, with their namespaces.
    fn pods(&self) -> BTreeMap<IpAddr, String> {
        let snapshot = self.context.snapshot();
        let sandboxes = snapshot.pods.values().filter_map(|(pod, observed)| Some((pod, observed.sandbox()?)));
        let addresses = sandboxes.flat_map(|(pod, sandbox)| {
            let both = sandbox.address.into_iter().chain(sandbox.ipv6.map(IpAddr::V6));
            both.map(|address| (address, pod.namespace.clone()))
        });
        addresses.collect()
    }

    /// Publishes what other nodes and `barque upgrade check` have to know of this machine's ports.
    fn annotate(&self, view: &View, own: &Own, machine: &MachinePorts) {
        // A local cluster is meant to stay on loopback addresses.
        let lacks_port_addresses = self.options.port_addresses.is_none() && !self.context.address.is_loopback();
        let wanted = machine.annotations(view, own, lacks_port_addresses);
        let published = &self.context.network.port_annotations;
        published.send_if_modified(|known| std::mem::replace(known, wanted.clone()) != wanted);
    }

    fn own(&self, routed: &Routed, view: &View, machine: &MachinePorts) -> Own {
        let node = &self.context.node;
        let zone = view.nodes.get(node).and_then(|node| node.zone.clone());
        let ports = self.host_ports(routed).into_iter();
        let (address, local) = (routed.settings.address, routed.settings.local_address());
        let host_ports = ports.filter_map(|(_, port)| loopback::forwarded(port, address, local)).collect();
        let own = Own { vxlan_port: Some(self.options.vxlan_port), ..routed.settings.own(node, zone) };
        let ipv6_hosts = match &own.ipv6 {
            // As for IPv4: others do not reach loopback addresses.
            Some(ipv6) if routed.settings.address.is_loopback() => vec![ipv6.uplink],
            Some(_) => self.context.network.host_ipv6().into_iter().collect(),
            None => Vec::new(),
        };
        let port_addresses = machine.selected(self.options.port_addresses.as_deref().unwrap_or_default());
        let busy_ports = machine.busy(address.into(), self.context.external_address);
        let mut own =
            Own { host_ports, port_addresses, busy_ports, sees_sockets: self.sees_sockets, ipv6_hosts, ..own };
        machine.keep_hairpins(view, &mut own);
        own
    }

    /// The host ports of the pods that run. Those of pods on the container engine's bridge are the engine's affair.
    fn host_ports(&self, routed: &Routed) -> Vec<(Arc<Pod>, HostPort)> {
        let snapshot = self.context.snapshot();
        let mut all = Vec::new();
        for pod in self.context.pods.all() {
            let found = pod.metadata.uid.as_ref().and_then(|uid| snapshot.pods.get(uid));
            let Some(sandbox) = found.and_then(|(_, observed)| observed.sandbox()) else { continue };
            let address = sandbox.address.and_then(v4);
            let Some(address) = address.filter(|one| routed.settings.pods.contains(one)) else { continue };
            for port in runtime_spec::host_ports(&pod, self.context.host_port_address) {
                let port = HostPort {
                    host: port.host_ip,
                    port: port.host_port,
                    protocol: protocol(port.protocol),
                    pod: address,
                    ipv6_pod: sandbox.ipv6,
                    pod_port: port.container_port,
                };
                all.push((pod.clone(), port));
            }
        }
        all
    }

    /// What the agent passes on itself: host ports on loopback addresses, and on a node that has such an address also
    /// node ports and load balancers' ports.
    fn relayed(&self, routed: &Routed, view: &View) -> Targets {
        let mut targets = Targets::new();
        for (_, port) in self.host_ports(routed) {
            if let Some(host) = loopback::relayed_at(&port) {
                let listen = SocketAddrV4::new(host, port.port);
                targets.entry((port.protocol, listen)).or_insert(SocketAddrV4::new(port.pod, port.pod_port));
            }
        }
        let own = routed.settings.address;
        if !own.is_loopback() {
            return targets;
        }
        for service in view.services.values().filter(|service| !service.foreign) {
            let Some(cluster_ip) = service.addresses.iter().copied().find_map(v4) else { continue };
            let balanced = service.balancer.contains(&IpAddr::V4(own));
            for port in &service.ports {
                for number in port.node_port.into_iter().chain(balanced.then_some(port.port)) {
                    let target = SocketAddrV4::new(cluster_ip, port.port);
                    targets.entry((port.protocol, SocketAddrV4::new(own, number))).or_insert(target);
                }
            }
        }
        targets
    }

    /// Saves what a start without masters needs, if it has changed.
    async fn save(&mut self, settings: &Settings, view: View) {
        let encryption = self.encryption.progress();
        let is_same = |saved: &Saved| {
            saved.settings == *settings && saved.encryption == encryption && saved.view.shares_all(&view)
        };
        if self.saved.as_ref().is_some_and(is_same) {
            self.failed_save = None;
            return;
        }
        if self.failed_save.as_ref().is_some_and(|(at, _)| at.elapsed() < CHECK_INTERVAL) {
            return;
        }
        let saved = Saved { settings: settings.clone(), view, encryption };
        let Ok(bytes) = serde_json::to_vec(&saved) else { return };
        let path = self.context.state_file.clone();
        match blocking(move || base::files::replace_file(&path, &bytes)).await {
            Ok(()) => (self.saved, self.saved_progress, self.failed_save) = (Some(saved), encryption, None),
            Err(error) => {
                tracing::warn!(error, "failed to save network state, retrying");
                self.failed_save = Some((Instant::now(), error.to_string()));
            }
        }
    }
}

/// The machine's addresses and listeners. No rule is written without them, because it could take a program's port.
async fn read_machine() -> MachinePorts {
    let mut pause = Backoff::doubling(PAUSE.0, PAUSE.1);
    loop {
        match blocking(MachinePorts::read).await {
            Ok(machine) => return machine,
            Err(error) => tracing::warn!(error, "failed to list the machine's addresses and ports, retrying"),
        }
        pause.wait().await;
    }
}

/// Whether an error differs from the last one, which it replaces.
fn is_new(last: &mut Option<String>, error: &router::kernel::Error) -> bool {
    let text = Some(error.to_string());
    let is_new = *last != text;
    *last = text;
    is_new
}

/// Brings rules and routes into accordance with the cluster.
async fn apply(
    router: &Router,
    planner: &mut Planner,
    view: &View,
    own: &Own,
    encryption: &Encryption,
) -> Result<(), router::kernel::Error> {
    let (inside, outside) = planner.plan(view, own, router.host_table());
    router.apply(&inside, &outside).await?;
    if let Some((inside, outside)) = planner.plan_ipv6(view, own, router.host_table()) {
        router.apply(&inside, &outside).await?;
    }
    let peers = view.nodes.values().filter(|node| node.name != own.node).filter_map(|node| {
        let address = node.addresses.iter().copied().find_map(v4)?;
        // Only nodes of a local cluster have an address in the pod range. They are on this machine, router or not.
        let address = if own.cluster_pods.contains(&address) { Ipv4Addr::LOCALHOST } else { address };
        let (range, ipv6_range) = (node.ipv4_range()?, node.ipv6_range());
        Some(Peer { name: node.name.clone(), address, range, ipv6_range })
    });
    router.set_peers(&peers.collect::<Vec<_>>(), encryption).await
}

async fn serve_dns(routed: Arc<Routed>, resolver: Arc<Resolver>, address: Ipv4Addr, stopping: Stopping) {
    let address = SocketAddrV4::new(address, DNS_PORT);
    let mut pause = Backoff::doubling(PAUSE.0, PAUSE.1);
    let (udp, tcp) = loop {
        match (routed.router.bind(address).await, routed.router.listen(address).await) {
            (Ok(udp), Ok(tcp)) => break (udp, tcp),
            (Err(error), _) | (_, Err(error)) => {
                tracing::warn!(%address, %error, "failed to bind DNS port, retrying");
                pause.wait().await;
            }
        }
    };
    resolver.serve(udp, tcp, stopping).await;
}

async fn serve_api(routed: Arc<Routed>, gateway: Gateway, address: Ipv4Addr, stopping: Stopping) {
    let address = SocketAddrV4::new(address, API_PORT);
    let mut pause = Backoff::doubling(PAUSE.0, PAUSE.1);
    let listener = loop {
        match routed.router.listen(address).await {
            Ok(listener) => break listener,
            Err(error) => {
                tracing::warn!(%address, %error, "failed to bind API proxy port for pods, retrying");
                pause.wait().await;
            }
        }
    };
    gateway.serve(listener, stopping).await;
}
