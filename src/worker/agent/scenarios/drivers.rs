//! An agent with a storage driver, whose gRPC server is tonic's.

use std::collections::BTreeSet;
use std::future::Ready;
use std::path::PathBuf;
use std::sync::Mutex;

use hyper_util::rt::{TokioExecutor, TokioIo};
use placement::claims;
use prost::Message;
use tonic::body::Body;
use tonic::{Response, Status};
use volumes::csi::messages::{
    Capabilities, Capability, CapabilityRpc, EXPAND_VOLUME, Empty, ExpandVolume, NodeInfo, PluginInfo, PublishVolume,
    RegistrationStatus, ReleaseVolume, STAGE_UNSTAGE_VOLUME, StageVolume, Topology, VOLUME_MOUNT_GROUP,
};

use super::*;

const CLAIM: &str = "/api/v1/namespaces/ns/persistentvolumeclaims/data";
pub(super) const VOLUME: &str = "/api/v1/persistentvolumes/pv";
const SECRET: &str = "/api/v1/namespaces/storage/secrets/login";
const PASSWORD: &str = "correct-horse";

/// A driver that refuses calls in the wrong order, and whose first answer of each kind gets lost.
#[derive(Clone, Default)]
struct Driver(Arc<Mutex<Known>>);

#[derive(Default)]
struct Known {
    socket: PathBuf,
    /// All calls, without repetitions in a row.
    calls: Vec<String>,
    answered: BTreeSet<String>,
    staged: BTreeSet<String>,
    published: BTreeSet<String>,
    registered: bool,
    /// The group in the last request to publish.
    group: String,
    /// The requests to expand a volume, and whether they fail.
    expansions: usize,
    fails_expansion: bool,
}

struct Method<F>(F);

impl<Q, R, F: Fn(Q) -> Result<R, Status>> tonic::server::UnaryService<Q> for Method<F> {
    type Response = R;
    type Future = Ready<Result<Response<R>, Status>>;

    fn call(&mut self, request: tonic::Request<Q>) -> Self::Future {
        std::future::ready((self.0)(request.into_inner()).map(Response::new))
    }
}

async fn unary<Q, R>(request: http::Request<Body>, answer: impl Fn(Q) -> Result<R, Status>) -> http::Response<Body>
where
    Q: Message + Default + 'static,
    R: Message + 'static,
{
    tonic::server::Grpc::new(tonic_prost::ProstCodec::<R, Q>::default()).unary(Method(answer), request).await
}

impl Driver {
    /// Serves at the sockets of its registration and its other services, which are one.
    fn serve(&self, kubelet: &Path) -> tokio::task::JoinHandle<()> {
        let socket = kubelet.join("plugins_registry/d.example.com-reg.sock");
        self.0.lock().unwrap().socket.clone_from(&socket);
        let listener = tokio::net::UnixListener::bind(&socket).unwrap();
        let driver = self.clone();
        tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let driver = driver.clone();
                tokio::spawn(async move {
                    let service = hyper::service::service_fn(move |request: http::Request<hyper::body::Incoming>| {
                        let driver = driver.clone();
                        async move { Ok::<_, !>(driver.answer(request.map(Body::new)).await) }
                    });
                    let builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
                    let _ = builder.serve_connection(TokioIo::new(stream), service).await;
                });
            }
        })
    }

    async fn answer(&self, request: http::Request<Body>) -> http::Response<Body> {
        let path = request.uri().path().to_owned();
        match path.rsplit('/').next().unwrap_or_default() {
            "GetInfo" => {
                let info = PluginInfo {
                    kind: "CSIPlugin".into(),
                    name: "d.example.com".into(),
                    endpoint: self.0.lock().unwrap().socket.display().to_string(),
                    versions: vec!["1.0.0".into()],
                };
                unary(request, move |_: Empty| Ok(info.clone())).await
            }
            "NotifyRegistrationStatus" => {
                unary(request, |status: RegistrationStatus| {
                    self.0.lock().unwrap().registered = status.registered;
                    Ok(Empty {})
                })
                .await
            }
            "NodeGetInfo" => {
                let topology = Topology { segments: [("d.example.com/zone".to_owned(), "z".to_owned())].into() };
                let info = NodeInfo { node_id: "id-n".into(), volumes_max: 7, topology: Some(topology) };
                unary(request, move |_: Empty| Ok(info.clone())).await
            }
            "NodeGetCapabilities" => {
                let all = [STAGE_UNSTAGE_VOLUME, EXPAND_VOLUME, VOLUME_MOUNT_GROUP]
                    .map(|kind| Capability { rpc: Some(CapabilityRpc { kind }) });
                unary(request, move |_: Empty| Ok(Capabilities { all: all.to_vec() })).await
            }
            "NodeExpandVolume" => {
                unary(request, |_: ExpandVolume| {
                    let mut known = self.0.lock().unwrap();
                    known.expansions += 1;
                    if known.fails_expansion { Err(Status::internal("resize2fs failed")) } else { Ok(Empty {}) }
                })
                .await
            }
            "NodeStageVolume" => {
                unary(request, |call: StageVolume| {
                    let is_complete =
                        call.secrets["password"] == PASSWORD && call.publish_context["device"] == "/dev/x";
                    self.step("stage", &call.volume_id, |known| {
                        known.staged.insert(call.staging_path.clone());
                        is_complete
                    })
                    .map_err(|status| {
                        Status::new(status.code(), format!("mount -o pass={PASSWORD}: {}", status.message()))
                    })
                })
                .await
            }
            "NodePublishVolume" => {
                unary(request, |call: PublishVolume| {
                    let is_inline = call.volume_id.starts_with("csi-");
                    self.step("publish", &call.volume_id, |known| {
                        known.group = call.capability.clone().unwrap().mount.unwrap().group;
                        if !volumes::mounts::is_listed(Path::new(&call.target_path)).unwrap() {
                            std::fs::create_dir_all(&call.target_path).unwrap();
                        }
                        known.published.insert(call.target_path.clone());
                        is_inline || known.staged.contains(&call.staging_path)
                    })
                })
                .await
            }
            "NodeUnpublishVolume" => {
                unary(request, |call: ReleaseVolume| {
                    self.step("unpublish", &call.volume_id, |known| {
                        let _ = std::fs::remove_dir(&call.path);
                        known.published.remove(&call.path);
                        true
                    })
                })
                .await
            }
            "NodeUnstageVolume" => {
                unary(request, |call: ReleaseVolume| {
                    self.step("unstage", &call.volume_id, |known| {
                        known.staged.remove(&call.path);
                        known.published.is_empty()
                    })
                })
                .await
            }
            other => panic!("{other}"),
        }
    }

    /// Does a step; the answer to the first of each kind is lost. `act` says whether it was right to ask for it now.
    fn step(&self, name: &str, volume: &str, act: impl FnOnce(&mut Known) -> bool) -> Result<Empty, Status> {
        let mut known = self.0.lock().unwrap();
        assert!(volume == "handle" || volume == "csi-uid-allowed-data", "{volume}");
        if known.calls.last().is_none_or(|last| last != name) {
            known.calls.push(name.to_owned());
        }
        if !act(&mut known) {
            known.calls.push(format!("{name} at the wrong time"));
            return Err(Status::failed_precondition("not now"));
        }
        if known.answered.insert(name.to_owned()) {
            Err(Status::unavailable("the answer got lost"))
        } else {
            Ok(Empty {})
        }
    }
}

pub(super) fn using_claim(name: &str) -> Value {
    let mut spec = server();
    spec["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
    let mut pod = pod(spec);
    pod["metadata"]["name"] = json!(name);
    pod["metadata"]["uid"] = json!(format!("uid-{name}"));
    pod
}

pub(super) fn prepare(cluster: &Cluster) {
    let secret = json!({"namespace": "storage", "name": "login"});
    cluster.put(SECRET, json!({"metadata": {"name": "login"}, "data": {"password": "Y29ycmVjdC1ob3JzZQ=="}}));
    cluster.put(
        VOLUME,
        json!({"metadata": {"name": "pv"}, "spec": {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"],
            "claimRef": {"namespace": "ns", "name": "data", "uid": "c"},
            "csi": {"driver": "d.example.com", "volumeHandle": "handle", "nodeStageSecretRef": secret}}}),
    );
    cluster.put(
        CLAIM,
        json!({"metadata": {"name": "data", "namespace": "ns", "uid": "c"}, "spec": {"volumeName": "pv"},
            "status": {"phase": "Bound"}}),
    );
}

fn attach(cluster: &Cluster) {
    // As the leader and the driver's attacher do it.
    let name = claims::attachment_name("d.example.com", "handle", "n");
    let attached = json!({"attached": true, "attachmentMetadata": {"device": "/dev/x"}});
    let spec = json!({"attacher": "d.example.com", "nodeName": "n", "source": {"persistentVolumeName": "pv"}});
    cluster.put(
        &format!("/apis/storage.k8s.io/v1/volumeattachments/{name}"),
        json!({"metadata": {"name": name}, "spec": spec, "status": attached}),
    );
}

pub(super) async fn delete(cluster: &Cluster, name: &str) {
    let path = format!("/api/v1/namespaces/ns/pods/{name}");
    cluster.change(&path, |pod| {
        pod["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        pod["metadata"]["deletionGracePeriodSeconds"] = json!(1);
    });
    eventually("the pod is gone", async || cluster.get(&path).is_none().then_some(())).await;
}

pub(super) async fn told(cluster: &Cluster, words: &str) {
    let has_them = |event: &Value| event["message"].to_string().contains(words);
    eventually(words, async || cluster.all("/events/").iter().any(has_them).then_some(())).await;
}

pub(super) async fn phase(cluster: &Cluster, pod: &str, wanted: &str) {
    let path = format!("/api/v1/namespaces/ns/pods/{pod}");
    eventually(&format!("{pod} {wanted}"), async || (cluster.get(&path)?["status"]["phase"] == wanted).then_some(()))
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn csi_volume_is_staged_first_and_unstaged_last_across_an_agent_restart() {
    let (dir, sim, cluster) = (tempfile::tempdir().unwrap(), sim(), Cluster::at(10));
    let master = Master::start(&cluster).await;
    prepare(&cluster);
    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    let kubelet = dir.path().join("kubelet");
    eventually("the folder for registrations", async || kubelet.join("plugins_registry").is_dir().then_some(())).await;
    cluster.put("/api/v1/namespaces/ns/pods/a", using_claim("a"));
    told(&cluster, "d.example.com not found in the list").await;

    let driver = Driver::default();
    let serving = driver.serve(&kubelet);
    eventually("the registration", async || driver.0.lock().unwrap().registered.then_some(())).await;
    let listed = cluster.get("/apis/storage.k8s.io/v1/csinodes/n").unwrap();
    assert_eq!(
        listed["spec"]["drivers"],
        json!([{"name": "d.example.com", "nodeID": "id-n", "topologyKeys": ["d.example.com/zone"],
            "allocatable": {"count": 7}}])
    );
    assert_eq!(cluster.get("/api/v1/nodes/n").unwrap()["metadata"]["labels"]["d.example.com/zone"], "z");

    attach(&cluster);
    told(&cluster, "mount -o pass=[redacted]").await;
    phase(&cluster, "a", "Running").await;
    let in_use = json!(["kubernetes.io/csi/d.example.com^handle"]);
    eventually("the volume in the node's status", async || {
        (cluster.get("/api/v1/nodes/n")?["status"]["volumesInUse"] == in_use).then_some(())
    })
    .await;
    cluster.put("/api/v1/namespaces/ns/pods/b", using_claim("b"));
    phase(&cluster, "b", "Running").await;
    assert_eq!(driver.0.lock().unwrap().published.len(), 2);

    // An agent that was killed knows what it has to undo.
    agent.stop().await;
    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    for name in ["a", "b"] {
        delete(&cluster, name).await;
    }
    {
        let known = driver.0.lock().unwrap();
        assert!(known.staged.is_empty() && known.published.is_empty(), "{:?} {:?}", known.staged, known.published);
        let (first, last) = (known.calls.first().unwrap(), known.calls.last().unwrap());
        assert_eq!((first.as_str(), last.as_str()), ("stage", "unstage"), "{:?}", known.calls);
        assert!(!known.calls.iter().any(|call| call.contains("wrong")), "{:?}", known.calls);
    }
    eventually("the volume may be detached", async || {
        cluster.get("/api/v1/nodes/n")?["status"]["volumesInUse"].is_null().then_some(())
    })
    .await;

    serving.abort();
    std::fs::remove_file(kubelet.join("plugins_registry/d.example.com-reg.sock")).unwrap();
    eventually("the driver is off the list", async || {
        let listed = cluster.get("/apis/storage.k8s.io/v1/csinodes/n")?;
        (listed["spec"]["drivers"] == json!([])).then_some(())
    })
    .await;
    agent.stop().await;
}

/// An agent with the pod `a`, which waits for the driver.
struct Waiting {
    dir: tempfile::TempDir,
    cluster: Arc<Cluster>,
    master: Master,
    agent: Agent,
}

impl Waiting {
    async fn start(change: impl FnOnce(&Cluster)) -> Self {
        let (dir, cluster) = (tempfile::tempdir().unwrap(), Cluster::at(10));
        let master = Master::start(&cluster).await;
        prepare(&cluster);
        attach(&cluster);
        change(&cluster);
        let agent = Agent::start(dir.path(), &sim(), &[master.address]).await;
        cluster.put("/api/v1/namespaces/ns/pods/a", using_claim("a"));
        told(&cluster, "d.example.com not found in the list").await;
        Self { dir, cluster, master, agent }
    }

    /// Starts a driver that loses no answer, and waits until the pod runs.
    async fn install_driver(&self) -> Driver {
        let driver = Driver::default();
        driver.0.lock().unwrap().answered = ["stage", "publish", "unpublish", "unstage"].map(str::to_owned).into();
        driver.serve(&self.dir.path().join("kubelet"));
        phase(&self.cluster, "a", "Running").await;
        driver
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pod_waiting_for_an_unregistered_csi_driver_can_be_deleted() {
    let waiting = Waiting::start(|_| {}).await;
    delete(&waiting.cluster, "a").await;
    waiting.agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_driver_gets_only_the_lifecycle_modes_that_it_lists() {
    let waiting = Waiting::start(|_| {}).await;
    let (driver, cluster) = (waiting.install_driver().await, &waiting.cluster);
    let allow = |mode: &str| {
        let rules = json!({"metadata": {"name": "d.example.com"}, "spec": {"volumeLifecycleModes": [mode]}});
        cluster.put("/apis/storage.k8s.io/v1/csidrivers/d.example.com", rules);
    };
    let create_inline = |name: &str, driver: &str| {
        let mut pod = using_claim(name);
        pod["spec"]["volumes"] = json!([{"name": "data", "csi": {"driver": driver}}]);
        pod["spec"]["securityContext"] = json!({"fsGroup": 77});
        cluster.put(&format!("/api/v1/namespaces/ns/pods/{name}"), pod);
    };
    create_inline("unlisted", "d.example.com");
    told(cluster, "not supported by driver d.example.com (no CSIDriver object)").await;
    allow("Persistent");
    told(cluster, "not supported by driver d.example.com (only supports").await;
    create_inline("local", claims::DRIVER);
    told(cluster, "not supported by driver volumes.barque").await;
    assert_eq!(driver.0.lock().unwrap().published.len(), 1, "only the claim of the first pod");
    delete(cluster, "unlisted").await;

    allow("Ephemeral");
    create_inline("allowed", "d.example.com");
    phase(cluster, "allowed", "Running").await;
    assert_eq!(driver.0.lock().unwrap().group, "77");
    cluster.put("/api/v1/namespaces/ns/pods/b", using_claim("b"));
    told(cluster, r#"volume mode \"Persistent\" not supported"#).await;
    waiting.agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn csi_volume_is_published_again_after_a_reboot_without_reading_its_claim() {
    let waiting = Waiting::start(|_| {}).await;
    let driver = waiting.install_driver().await;
    waiting.agent.stop().await;
    driver.0.lock().unwrap().published.clear();
    // The agent cannot read the claim, and goes by its record.
    waiting.cluster.remove(CLAIM);
    let rebooted = sim();
    let agent = Agent::start(waiting.dir.path(), &rebooted, &[waiting.master.address]).await;
    eventually("a container", async || running(&rebooted).await.pop()).await;
    assert_eq!(driver.0.lock().unwrap().published.len(), 1);
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pods_that_bypass_the_scheduler_share_read_write_once_pod_one_at_a_time() {
    let single = |volume: &mut Value| volume["spec"]["accessModes"] = json!(["ReadWriteOncePod"]);
    let waiting = Waiting::start(|cluster| cluster.change(VOLUME, single)).await;
    waiting.install_driver().await;
    waiting.cluster.put("/api/v1/namespaces/ns/pods/b", using_claim("b"));
    told(&waiting.cluster, "ReadWriteOncePod and is in use by another pod").await;
    delete(&waiting.cluster, "a").await;
    phase(&waiting.cluster, "b", "Running").await;
    waiting.agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn claim_status_shows_the_size_after_driver_expansion() {
    let pending = |claim: &mut Value| {
        claim["status"]["capacity"] = json!({"storage": "512Mi"});
        claim["status"]["conditions"] = json!([{"type": "FileSystemResizePending", "status": "True"}]);
    };
    let waiting = Waiting::start(|cluster| cluster.change(CLAIM, pending)).await;
    waiting.install_driver().await;
    let status = waiting.cluster.get(CLAIM).unwrap()["status"].take();
    assert_eq!((&status["capacity"]["storage"], &status["conditions"]), (&json!("1Gi"), &json!([])));
    waiting.agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_volume_is_expanded_only_when_pending_and_a_failure_does_not_stop_the_pod() {
    let waiting = Waiting::start(|_| {}).await;
    let (driver, cluster) = (waiting.install_driver().await, &waiting.cluster);
    assert_eq!(driver.0.lock().unwrap().expansions, 0);
    driver.0.lock().unwrap().fails_expansion = true;
    let pending = json!([{"type": "FileSystemResizePending", "status": "True"}]);
    cluster.change(CLAIM, |claim| claim["status"]["conditions"] = pending.clone());
    cluster.put("/api/v1/namespaces/ns/pods/b", using_claim("b"));
    told(cluster, "resize2fs failed").await;
    phase(cluster, "b", "Running").await;
    assert_eq!(cluster.get(CLAIM).unwrap()["status"]["conditions"], pending);
    waiting.agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_server_behind_a_driver_stops_only_the_pods_that_need_it() {
    let waiting = Waiting::start(|_| {}).await;
    let driver = waiting.install_driver().await;
    let staging = driver.0.lock().unwrap().staged.first().unwrap().clone();
    testkit::require!(let Some(_staging) = super::nfs::mount_dead(Path::new(&staging)), "root and FUSE");
    let target = waiting.dir.path().join("kubelet/pods/uid-b/volumes/kubernetes.io~csi/pv/mount");
    let _target = super::nfs::mount_dead(&target);
    waiting.cluster.put("/api/v1/namespaces/ns/pods/b", using_claim("b"));
    told(&waiting.cluster, "is not responding").await;
    waiting.cluster.put(POD, pod(server()));
    ready(&waiting.cluster).await;
    for name in ["a", "b"] {
        delete(&waiting.cluster, name).await;
    }
    waiting.agent.stop().await;
}
