//! Implementation of the API server's `Cluster`: readiness and status of this master, its certificates, and join
//! requests.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ::health::facts::{ApiNameFacts, Facts};
use apiserver::{Cluster, ClusterChange, InsightRequest, Readiness, StatusRequest, StoreRequest};
use backups::backup_store;
use backups::local::Backups;
use bytes::Bytes;
use consensus::{Consensus, Leadership};
use explain::Inspector;
use futures::future::BoxFuture;
use http::HeaderValue;
use identity::epoch::founded_as;
use identity::{Authority, Epoch, ReloadableCert, Seal};
use network_model::reachability::NodeView;
use notifications::Notifier;
use objects::records::api_names::ApiName;
use objects::{Key, Resource, Status, conditions};
use registry::authorities;
use rustls::ClientConfig;
use serde_json::{Value, json};
use state::Stored;
use store::Store;

use crate::api_address::{self, Holder};
use crate::authorities::Authorities;
use crate::certificates::Certificates;
use crate::disk::Disk;
use crate::health::{self, Monitor};
use crate::judge::SharedJudge;
use crate::key_replacement::Replacement;
use crate::maintenance::Operations;
use crate::restricted_status::{self, Reader};
use crate::usage::SharedHistory;
use crate::volume_usage::VolumeUsage;
use crate::web::Web;
use crate::{exclusions, insight, join, level, removal, state_size};

/// A master whose disk stalls for longer is not live. It is unready much sooner.
const LIVE_STALL_MAX: Duration = Duration::from_secs(10);

/// What the API server needs to know about this master.
pub struct Serving {
    pub(crate) consensus: Arc<Consensus>,
    pub(crate) store: Store,
    judge: SharedJudge,
    pub(crate) workloads: Arc<health::WorkloadMonitor>,
    pub(crate) usage: SharedHistory,
    volume_usage: Arc<VolumeUsage>,
    pub(crate) authorities: Arc<Authorities>,
    pub(crate) authority: Arc<Authority>,
    /// Id that the masters share; for a copy of a cluster it differs from the id in the authorities.
    pub(crate) id: String,
    epoch: Option<HeaderValue>,
    observed: Arc<controllers::ControllerStatus>,
    certificates: Certificates,
    seal: Arc<Seal>,
    disk: Arc<Disk>,
    pub(crate) backups: Arc<Backups>,
    backup_store: backup_store::Api,
    monitor: Arc<Monitor>,
    holder: Arc<Holder>,
    web: Web,
    notifier: Arc<Notifier>,
    pub(crate) operations: Operations,
    /// Held while the use of a join token is counted.
    pub(crate) joining: tokio::sync::Mutex<()>,
    draining: AtomicBool,
}

impl Serving {
    /// Wires the parts together. `home` is the id of the cluster, the disk of the data folder, the backups, their
    /// store, and the monitor.
    pub fn new(
        consensus: Arc<Consensus>,
        store: Store,
        authorities: Arc<Authorities>,
        observed: Arc<controllers::ControllerStatus>,
        certificates: &Certificates,
        (holder, web, notifier, operations): (Arc<Holder>, Web, Arc<Notifier>, Operations),
        home: (&str, Arc<Disk>, Arc<Backups>, Arc<backup_store::Service>, Arc<Monitor>),
    ) -> Arc<Self> {
        let (id, disk, backups, backup_store, monitor) = home;
        let judge = SharedJudge::default();
        Arc::new(Self {
            consensus,
            workloads: health::WorkloadMonitor::new(store.clone(), judge.clone()),
            store,
            judge,
            usage: SharedHistory::default(),
            volume_usage: Arc::new(VolumeUsage::new(Arc::clone(&certificates.agent_client))),
            authority: Arc::clone(authorities.authority()),
            seal: Arc::clone(authorities.seal()),
            authorities,
            id: id.to_owned(),
            // Digits, letters and a hyphen.
            epoch: Some(Epoch::of_cluster(id))
                .filter(|epoch| !epoch.is_first())
                .and_then(|epoch| HeaderValue::try_from(epoch.to_string()).ok()),
            observed,
            certificates: certificates.clone(),
            disk,
            backups,
            backup_store: backup_store::Api::new(backup_store),
            monitor,
            holder,
            web,
            notifier,
            operations,
            joining: tokio::sync::Mutex::default(),
            draining: AtomicBool::new(false),
        })
    }

    /// Makes this master unready, so that gateways and load balancers use others.
    pub fn drain(&self) {
        self.draining.store(true, Ordering::SeqCst);
    }

    /// API URLs of the masters that this one knows.
    pub fn masters_known(&self) -> Vec<String> {
        self.consensus.api_urls()
    }

    /// The facts of [`Cluster::status`] that say whether a machine may stop, given the status of consensus. Unlike the
    /// whole status, they cost the same with any number of nodes and volumes.
    pub(crate) fn stop_facts(&self, status: &consensus::Status) -> Result<Facts, serde_json::Error> {
        let state = self.store.current();
        Ok(Facts {
            health: Some(self.monitor.health()),
            evictions_held: self.observed.evictions_held(),
            replaces_keys: authorities::read(&state).is_some_and(|record| record.replacing),
            backup_store: self.backup_store.facts(&state, &|_| true),
            ..serde_json::from_value(json!(status))?
        })
    }

    fn leader_known(&self) -> bool {
        match *self.consensus.leadership().borrow() {
            Leadership::Leader { .. } => true,
            Leadership::Follower { leader } => leader.is_some(),
        }
    }
}

fn describe_stall(time: Duration) -> String {
    format!("a write to this master's disk has not completed for {} s", time.as_secs())
}

/// What the status of the cluster shows of a node.
struct NodeStatus(Value);

impl NodeStatus {
    fn of(node: &Stored) -> Self {
        let mut object = node.to_value().unwrap_or_default();
        let status = object["status"].take();
        let mut shown = json!({"name": &*node.key.name, "ready": conditions::is_true(&status, "Ready")});
        if let Some(address) = object["metadata"]["annotations"][objects::node_claims::REFUSED_CLONE].as_str() {
            shown["refused_clone"] = json!(address);
        }
        if let Some(unknown) = conditions::find(&status, "UnknownPods") {
            shown["unknown_pods"] = unknown["message"].clone();
        }
        if let Some(rollback) = conditions::find(&status, "ClusterWentBack") {
            shown["went_back"] = rollback["message"].clone();
        }
        if let Some(pressure) = conditions::find(&status, "DiskPressure").filter(|it| it["status"] == "True") {
            shown["disk_pressure"] = json!(pressure["message"].as_str().unwrap_or_default());
        }
        if let Some((fault, message)) = node.decode::<NodeView>().unwrap_or_default().problem() {
            shown["pod_network"] = json!({"reason": fault.reason(), "message": message});
        }
        Self(shown)
    }
}

impl Cluster for Serving {
    fn readiness(&self) -> Readiness {
        let mut reasons = Vec::new();
        if self.draining.load(Ordering::SeqCst) {
            reasons.push("this master is stopping".to_owned());
        }
        reasons.extend(self.consensus.disk_stall().map(describe_stall));
        if !self.consensus.has_state() {
            reasons.push("this master has not received the state yet: the leader must reach its peer port".to_owned());
        }
        if !self.leader_known() {
            reasons.push(match self.consensus.status().outdated_address {
                Some(reason) => format!("this master has moved: {reason}"),
                None => match self.consensus.missing_quorum() {
                    Some(reason) => format!("no known leader: there is {reason}"),
                    None => "no known leader: an election is in progress".to_owned(),
                },
            });
        }
        // Clients write as soon as a master is ready: most of them to `default`, `barque token create` to `kube-system`.
        for name in ["default", "kube-system"] {
            if self.store.current().get(&Key::new("namespaces", "", name)).is_none() {
                reasons.push(format!("namespace {name} does not exist yet: the first leader creates it"));
            }
        }
        let leads = matches!(*self.consensus.leadership().borrow(), Leadership::Leader { .. });
        Readiness { ready: reasons.is_empty(), reasons, leads }
    }

    fn has_state(&self) -> bool {
        self.consensus.has_state()
    }

    fn malfunction(&self) -> Option<String> {
        self.consensus.disk_stall().filter(|time| *time >= LIVE_STALL_MAX).map(describe_stall)
    }

    fn epoch(&self) -> Option<HeaderValue> {
        self.epoch.clone()
    }

    fn status(&self) -> Value {
        let status = self.consensus.status();
        let state = self.store.current();
        let nodes = state.list(&Resource::from("nodes")).map(|node| node.summary(NodeStatus::of).0.clone()).collect();
        let (events, bytes) = state.history_size();
        let mut shown = json!(status);
        shown["cluster"] = json!(founded_as(&self.id));
        if let Some(began) = Epoch::of_cluster(&self.id).began() {
            shown["epoch"] = json!(began);
        }
        shown["keys_replaced"] = json!(authorities::read(&state).is_some());
        shown["level"] = json!({"cluster": state.level(), "known": state::level::known()});
        shown["nodes"] = Value::Array(nodes);
        shown["revision"] = json!(state.revision().0);
        shown["chain"] = json!(state.chain().iter().map(|byte| format!("{byte:02x}")).collect::<String>());
        shown["objects"] = json!(state.len());
        shown["size"] = json!({"bytes": state.bytes(), "bytes_max": self.store.bytes_max()});
        shown["largest_consumer"] = json!(health::largest_consumer(&state, self.store.bytes_max()));
        shown["memory"] = json!(self.monitor.memory());
        let (free, size) = self.disk.seen();
        shown["disk"] = json!({"free": free, "size": size, "holds_state": self.store.has_disk_pressure()});
        shown["disk"]["compaction"] = json!(self.disk.compaction());
        shown["disk"]["snapshot"] = json!(self.disk.snapshot());
        shown["disk"]["snapshot_written"] = json!(self.disk.snapshot_written());
        shown["health"] = json!(self.monitor.health());
        shown["history"] = json!({"events": events, "bytes": bytes, "compacted": state.compacted().0});
        shown["evictions_held"] = json!(self.observed.evictions_held());
        shown["controllers"] =
            json!(self.observed.backlog().map(|backlog| json!({"revision": backlog.revision.0, "busy": backlog.busy})));
        shown["backups"] = self.backups.status();
        if let Some(facts) = self.backup_store.facts(&state, &|_| true) {
            shown["backup_store"] = json!(facts);
        }
        shown["volumes"] = json!(explain::volumes::facts(&state, &|_| true));
        let blocked = self.workloads.blocked_failovers();
        shown["volumes"]["without_failover"] = json!(explain::volumes::without_failover(&blocked, &|_| true));
        if let Some(facts) = self.workloads.facts() {
            shown["workloads"] = json!(facts);
        }
        if let Some(facts) = self.workloads.image_facts() {
            shown["images"] = json!(facts);
        }
        shown["serving_authority"] = json!(self.authority.serving().and_then(|serving| serving.hash()).ok());
        shown["replaces_keys"] = json!(authorities::read(&state).is_some_and(|record| record.replacing));
        if let Some(facts) = self.holder.facts() {
            shown["api_address"] = json!(facts);
        }
        shown["api_names"] = json!(ApiNameFacts {
            cluster: self.certificates.api_names(),
            configured: self.certificates.configured_names().to_vec(),
        });
        if let Some(facts) = self.notifier.facts(&state) {
            shown["notifications"] = json!(facts);
        }
        shown["maintenance"] = json!(health::maintenance_facts(&state, &self.id));
        shown["draining"] = json!(self.draining.load(Ordering::SeqCst));
        shown
    }

    fn status_for(&self, request: StatusRequest) -> BoxFuture<'_, Result<Value, Status>> {
        Box::pin(async move {
            let mut blocked = self.workloads.blocked_failovers();
            if request.with_failover {
                let judge = self.judge.clone();
                let state = self.store.current();
                blocked =
                    base::spawn_blocking(move || judge.blocked_failovers(&state)).await.map_err(Status::internal)?;
            }
            let mut shown = self.status();
            if let Some(node) = request.leaving
                && request.allows.is_none()
            {
                let judge = self.judge.clone();
                let state = self.store.current();
                let find = move || explain::images::last_copies(&state, &judge.at(&state), &node, base::clock::now());
                shown["last_image_copies"] = json!(base::spawn_blocking(find).await.map_err(Status::internal)?);
            }
            let without_failover = match request.allows.map(Reader) {
                None => explain::volumes::without_failover(&blocked, &|_| true),
                Some(reader) => {
                    let state = self.store.current();
                    let placement = self.judge.at(&state);
                    let view = Inspector::new(&state, &[], &reader, &placement, base::clock::now());
                    restricted_status::restrict(&mut shown, &state, &view, &self.backup_store);
                    let may_name = |namespace: &str| view.may_list("persistentvolumeclaims", namespace);
                    explain::volumes::without_failover(&blocked, &may_name)
                }
            };
            shown["volumes"]["without_failover"] = json!(without_failover);
            Ok(shown)
        })
    }

    fn staleness(&self) -> Option<String> {
        self.consensus.missing_quorum()
    }

    fn masters(&self) -> Vec<String> {
        self.masters_known()
    }

    fn admit(&self, request: Value) -> BoxFuture<'_, Result<Value, Status>> {
        Box::pin(join::answer(self, request))
    }

    fn change(&self, change: ClusterChange) -> BoxFuture<'_, Result<Value, Status>> {
        match change {
            ClusterChange::RaiseLevel(wanted) => Box::pin(level::raise(&self.consensus, &self.store, &self.id, wanted)),
            ClusterChange::CheckApiAddress(address) => {
                Box::pin(api_address::check(&self.consensus, &self.store, self.holder.listen(), address))
            }
            ClusterChange::SetApiAddress(address) => {
                Box::pin(api_address::set(&self.consensus, &self.store, self.holder.listen(), address))
            }
            ClusterChange::RemoveApiAddress => Box::pin(api_address::remove(&self.consensus, &self.store)),
            ClusterChange::MakeBackup => Box::pin(async {
                let made = self.backups.create().await.map_err(|error| Status::unavailable(error.to_string()))?;
                Ok(json!({"name": made, "master": self.backups.master_name()}))
            }),
            ClusterChange::ReplaceKeys { finish, dry_run } => {
                let (authorities, consensus) = (Arc::clone(&self.authorities), Arc::clone(&self.consensus));
                Box::pin(
                    Replacement { authorities, consensus, store: self.store.clone(), cluster: self.id.clone() }
                        .step(finish, dry_run),
                )
            }
            ClusterChange::RemoveMaster { name, dry_run } => {
                Box::pin(async move { removal::remove(&self.consensus, &self.store, &self.id, &name, dry_run).await })
            }
        }
    }

    fn insight(&self, request: InsightRequest) -> BoxFuture<'_, Result<String, Status>> {
        let status = self.consensus.status();
        let voters = status.members.into_iter().filter(|member| member.voter).map(|member| member.name);
        let master = insight::Master {
            staleness: self.staleness(),
            seal: Arc::clone(&self.seal),
            voters: voters.collect(),
            capacity_bytes: self.monitor.memory().capacity_bytes,
            judge: self.judge.clone(),
            down_since: self.workloads.down_since(),
            usage: Arc::clone(&self.usage),
            volume_usage: Arc::clone(&self.volume_usage),
        };
        Box::pin(insight::answer(&self.store, request, master))
    }

    fn authorities(&self, known: &str) -> Option<Value> {
        let record = authorities::read(&self.store.current()).filter(|record| record.version() != known)?;
        // Until they are in use here, another heartbeat brings them.
        let bundle = self.authority.bundle();
        let in_use =
            bundle.is_replacing() == record.replacing && self.authority.fingerprint().ok()? == record.fingerprint;
        let (clients, serving) = (self.authority.clients().ok()?, self.authority.serving().ok()?);
        in_use.then(|| json!({"version": record.version(), "clients": clients.pem(), "serving": serving.pem()}))
    }

    fn dashboard(
        &self,
        visitor: access_model::dashboard::Visitor,
        request: http::Request<bytes::Bytes>,
    ) -> BoxFuture<'_, Result<http::Response<apiserver::Body>, Status>> {
        Box::pin(self.web.answer(self.masters_known(), visitor, request))
    }

    fn info(&self) -> access_model::login::ClusterInfo {
        let state = self.store.shared();
        let mut servers: Vec<String> = registry::api_names(&state).names.iter().map(ApiName::url).collect();
        let floating = registry::api_address(&state).map(|address| format!("https://{}", address.endpoint()));
        for url in floating.into_iter().chain(self.masters_known()) {
            if !servers.contains(&url) {
                servers.push(url);
            }
        }
        access_model::login::ClusterInfo {
            id: identity::epoch::founded_as(&self.id).to_owned(),
            servers,
            authority: self.authority.serving().map(String::from).unwrap_or_default(),
            ca_hash: format!("sha256:{}", self.authority.shown_hash().unwrap_or_default()),
        }
    }

    fn client_issuers(&self) -> Vec<String> {
        self.authority.clients().iter().flat_map(identity::client_certificate::issuers).collect()
    }

    fn backups(&self) -> Value {
        self.backups.list()
    }

    fn backup_file(&self, name: &str) -> Option<PathBuf> {
        self.backups.file(name)
    }

    fn backup_store<'a>(&'a self, request: StoreRequest<'a>) -> BoxFuture<'a, Result<Bytes, Status>> {
        Box::pin(async move {
            exclusions::check_store_request(&self.store.shared(), &self.id, &request)?;
            self.backup_store.answer(request).await
        })
    }

    fn image_from_backup<'a>(
        &'a self,
        digest: &'a image_model::Digest,
    ) -> BoxFuture<'a, Result<apiserver::Body, Status>> {
        Box::pin(self.backup_store.image(digest))
    }

    fn notifications(&self, origin: state::Origin, body: Bytes) -> BoxFuture<'_, Result<Value, Status>> {
        Box::pin(async move { Ok(json!(self.notifier.answer(origin, &body).await?)) })
    }

    fn maintenance(&self) -> Option<&dyn apiserver::Maintenance> {
        Some(&self.operations)
    }

    fn agent_tls(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.certificates.agent_client)
    }

    fn front_proxy(&self) -> Arc<ReloadableCert> {
        Arc::clone(&self.certificates.front_proxy)
    }

    fn signing_seal(&self) -> Arc<Seal> {
        Arc::clone(&self.seal)
    }

    fn extra_metrics(&self) -> String {
        let facts = serde_json::from_value::<Facts>(self.status()).ok();
        let health =
            facts.as_ref().map(|facts| health::exposition(facts, &self.id, base::clock::now())).unwrap_or_default();
        let store =
            health::backup_store_exposition(registry::backups::overview(&self.store.current()), base::clock::now());
        let volumes =
            health::volume_exposition(&explain::volumes::all(&self.store.current()), &facts.unwrap_or_default());
        self.consensus.metrics()
            + &state_size::metrics(&self.store)
            + &self.disk.metrics()
            + &crate::memory::metrics(&self.monitor.memory())
            + &health
            + &store
            + &volumes
    }
}
