//! The image controller among all others. The tests play the agents, and the clock advances only when all are idle.

use image_model::api::CAPABLE_ANNOTATION;
use image_model::{
    ASSIGNMENTS, Access, Digest, FAILURES, Failure, HOLDINGS, Holding, Image, Import, Origin, Purpose, STANDBYS,
    Standby, USAGES, Usage,
};
use placement::claims::{DRIVER, NODE_LABEL, replicas};
use replica_model::{Phase, Record, Replication};

use super::cost::{Case, Cluster, assert_constant_cost_after};
use super::*;

pub(super) fn image(content: &str) -> Image {
    Image { digest: Digest::of(content.as_bytes()), architecture: "amd64".into(), size_bytes: 1 << 20 }
}

fn node_key(name: &str) -> Key {
    Key::new("nodes", "", name)
}

fn deployment_key() -> Key {
    Key::new("deployments.apps", "default", "web")
}

/// Gives a Node an agent that exchanges images, and four cores.
pub(super) fn make_capable(node: &mut Value) {
    node["metadata"]["annotations"][CAPABLE_ANNOTATION] = json!("true");
    node["metadata"]["labels"]["kubernetes.io/arch"] = json!("amd64");
    node["metadata"]["labels"]["kubernetes.io/hostname"] = node["metadata"]["name"].clone();
    node["status"]["allocatable"] = json!({"cpu": "4", "pods": "500"});
}

async fn pass(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}

impl World {
    fn put_record(&self, key: Key, object: Object) {
        self.put(vec![Change::Put { key, object: Arc::new(object) }]);
    }

    /// Imports the image with this content, which `holders` have.
    pub(super) fn import(&self, name: &str, content: &str, holders: &[&str]) {
        let images = vec![image(content)];
        let import = Import { name: name.parse().unwrap(), images, time: base::clock::now(), user: "u".into() };
        self.put_record(import.key(), import.object().unwrap());
        for node in holders {
            self.hold(content, node);
        }
    }

    fn hold(&self, content: &str, node: &str) {
        let node_uid = image_state::node(&self.store.current(), node).unwrap().uid.clone();
        let holding = Holding { node: node.into(), node_uid, digest: image(content).digest, is_unsendable: false };
        self.put_record(holding.key(), holding.object().unwrap());
    }

    fn fail(&self, content: &str, node: &str) {
        let digest = image(content).digest;
        let failure = Failure { node: node.into(), digest, reason: "disk full".into(), time: base::clock::now() };
        self.put_record(failure.key(), failure.object().unwrap());
    }

    /// Reports that a pod has pulled its images, whose content is their name.
    fn report_start(&self, pod: &Key) {
        let stored = Arc::clone(self.store.current().get(pod).unwrap());
        for named in image_state::images_of(&stored) {
            let content = named.reference.to_string();
            let usage = Usage {
                namespace: pod.namespace.to_string(),
                owner: image_state::owner_of(&stored),
                reference: named.reference,
                image: image(&content),
                origin: Origin::Registry { manifest: None, access: Access::Public },
                time: base::clock::now(),
            };
            self.put_record(usage.key(), usage.object().unwrap());
            self.hold(&content, stored.meta().field("spec.nodeName"));
        }
    }

    /// The nodes that are told to keep an image for this purpose.
    pub(super) fn assigned(&self, content: &str, purpose: Purpose) -> Vec<String> {
        let assignments = image_state::assignments_of_digest(&self.store.current(), &image(content).digest);
        assignments.iter().filter(|one| one.purpose == purpose).map(|one| one.node.clone()).collect()
    }

    fn standby_nodes(&self) -> Vec<String> {
        let state = self.store.current();
        let standbys = state.list(&STANDBYS.into()).filter_map(|stored| image_state::record::<Standby>(stored));
        standbys.map(|standby| standby.node.clone()).collect()
    }

    fn count(&self, resource: &str) -> usize {
        self.store.current().count(&resource.into())
    }
}

impl Cluster {
    async fn with_images(nodes: usize) -> Self {
        let cluster = Self::start(nodes).await;
        cluster.enable_images();
        cluster
    }

    fn enable_images(&self) {
        rollbacks::set_level(&self.world, state::level::IMAGES);
        for index in 0..self.world.count("nodes") {
            self.overwrite(&node_key(&format!("n{index}")), make_capable);
        }
    }

    fn set_ready(&self, node: &str, status: &str, reason: &str) {
        let conditions = json!([{"type": "Ready", "status": status, "reason": reason}]);
        self.overwrite(&node_key(node), |node| node["status"]["conditions"] = conditions);
    }

    /// Runs the Deployment `web` with one replica of `app:1` on `n0`.
    async fn deploy(&self, change_spec: impl FnOnce(&mut Value)) {
        let mut web = deployment(1, "app:1");
        change_spec(&mut web["spec"]["template"]["spec"]);
        self.world.create(web);
        self.start_pod("web").await;
    }

    async fn start_pod(&self, app: &str) {
        self.settle().await;
        self.world.report_start(&self.pod_of(app));
        self.settle().await;
    }

    fn run_on(&self, pod: &Key, node: &str) {
        self.overwrite(pod, |pod| {
            pod["spec"]["nodeName"] = json!(node);
            pod["status"]["phase"] = json!("Running");
        });
    }
}

#[tokio::test(start_paused = true)]
async fn imported_image_is_restored_to_two_nodes_after_a_loss_but_not_during_a_reboot() {
    let cluster = Cluster::with_images(3).await;
    let world = &cluster.world;
    world.import("app:1", "one", &["n1", "n2"]);
    cluster.set_ready("n2", "False", placement::ready_reason::REBOOTING);
    pass(120).await;
    assert_eq!(world.assigned("one", Purpose::Import), ["n1", "n2"]);

    cluster.set_ready("n2", "False", "Lost");
    pass(29).await;
    assert_eq!(world.assigned("one", Purpose::Import), ["n1", "n2"]);
    pass(2).await;
    assert_eq!(world.assigned("one", Purpose::Import), ["n0", "n1", "n2"]);

    // The lost node keeps its assignment until two others have held the image for a minute.
    pass(100).await;
    world.hold("one", "n0");
    pass(59).await;
    assert_eq!(world.assigned("one", Purpose::Import), ["n0", "n1", "n2"]);
    pass(2).await;
    assert_eq!(world.assigned("one", Purpose::Import), ["n0", "n1"]);
    cluster.world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn failed_or_stuck_assignment_goes_to_another_node() {
    let cluster = Cluster::with_images(3).await;
    let world = &cluster.world;
    world.import("app:1", "one", &["n0"]);
    pass(1).await;
    let first = world.assigned("one", Purpose::Import).remove(1);
    let second = if first == "n1" { "n2" } else { "n1" };

    pass(605).await;
    assert_eq!(world.assigned("one", Purpose::Import), ["n0", second]);
    let failure = image_state::failure(&world.store.current(), &image("one").digest, &first).unwrap();
    assert!(failure.reason.contains("within 10 minutes"), "{}", failure.reason);

    // The first node is tried again only when its failure has expired.
    world.fail("one", second);
    pass(800).await;
    assert_eq!(world.assigned("one", Purpose::Import), ["n0", second]);
    pass(110).await;
    assert_eq!(world.assigned("one", Purpose::Import), ["n0", first.as_str()]);
    cluster.world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn records_of_replaced_nodes_and_unreferenced_images_are_deleted() {
    let cluster = Cluster::with_images(2).await;
    let world = &cluster.world;
    world.import("app:1", "one", &["n0", "n1"]);
    pass(1).await;
    world.put(vec![Change::Delete { key: node_key("n1") }]);
    cluster.add_node("n1");
    pass(1).await;
    assert_eq!(world.count(HOLDINGS), 1);
    assert_eq!(world.assigned("one", Purpose::Import), ["n0"]);

    cluster.overwrite(&node_key("n1"), make_capable);
    pass(1).await;
    assert_eq!(world.assigned("one", Purpose::Import), ["n0", "n1"]);

    // An import without any holder, as after the restore of a site.
    world.fail("one", "n1");
    world.import("app:1", "two", &[]);
    pass(1).await;
    assert_eq!(world.assigned("two", Purpose::Import), ["n0", "n1"]);
    assert_eq!([ASSIGNMENTS, HOLDINGS, FAILURES].map(|resource| world.count(resource)), [2, 0, 0]);

    world.put(vec![Change::Delete { key: Import::key_of(&"app:1".parse().unwrap()) }]);
    pass(1).await;
    assert_eq!(world.count(ASSIGNMENTS), 0);
    cluster.world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn standby_outlasts_the_failover_and_then_moves_on() {
    let cluster = Cluster::with_images(3).await;
    let world = &cluster.world;
    world.import("init:1", "init", &["n0"]);
    cluster.deploy(|spec| spec["initContainers"] = json!([{"name": "init", "image": "init:1"}])).await;
    let standby = world.standby_nodes().remove(0);
    let third = if standby == "n1" { "n2" } else { "n1" };
    assert_eq!(world.assigned("app:1", Purpose::Standby), [standby.as_str()]);
    assert!(image_state::assignment(&world.store.current(), &image("init").digest, &standby).is_some());
    world.hold("app:1", &standby);
    world.hold("init", &standby);

    cluster.set_ready("n0", "False", "Lost");
    world.put(vec![Change::Delete { key: cluster.pod_of("web") }]);
    pass(310).await;
    assert_eq!(world.assigned("app:1", Purpose::Standby), [standby.as_str()]);

    cluster.run_on(&cluster.pod_of("web"), &standby);
    pass(1).await;
    assert_eq!(world.assigned("app:1", Purpose::Standby), [third]);
    cluster.world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn standby_follows_rollouts_imports_and_scaling() {
    let cluster = Cluster::with_images(3).await;
    let world = &cluster.world;
    cluster.deploy(|_| {}).await;
    let standby = world.standby_nodes();

    world.edit(&deployment_key(), |web| web["spec"]["template"]["spec"]["containers"][0]["image"] = json!("app:2"));
    cluster.start_pod("web").await;
    assert_eq!(world.assigned("app:2", Purpose::Standby), standby);
    assert_eq!(world.count(ASSIGNMENTS), 1);
    assert_eq!(world.count(USAGES), 2, "the usage of the old ReplicaSet stays for a rollback");

    world.import("app:2", "imported", &["n0"]);
    pass(1).await;
    assert!(world.assigned("app:2", Purpose::Standby).is_empty());
    assert!(image_state::assignment(&world.store.current(), &image("imported").digest, &standby[0]).is_some());

    world.edit(&deployment_key(), |web| web["spec"]["replicas"] = json!(2));
    pass(1).await;
    assert_eq!(world.standby_nodes(), standby);
    let state = world.store.current();
    let pending = state.find(&"pods".into(), "", state::Term::node("")).next().unwrap();
    cluster.run_on(&pending.key, "n1");
    pass(1).await;
    assert_eq!(world.count(STANDBYS), 0);

    world.delete(&deployment_key(), Propagation::Background);
    cluster.settle().await;
    assert_eq!(world.count(USAGES), 0);
    cluster.world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn standby_is_on_a_node_where_the_pod_could_run() {
    let cluster = Cluster::with_images(6).await;
    let world = &cluster.world;
    for node in ["n0", "n2", "n3", "n4"] {
        cluster.overwrite(&node_key(node), |node| node["metadata"]["labels"]["disk"] = json!("ssd"));
    }
    cluster.overwrite(&node_key("n2"), |node| node["spec"]["taints"] = json!([{"key": "k", "effect": "NoSchedule"}]));
    cluster.overwrite(&node_key("n3"), |node| node["metadata"]["labels"]["kubernetes.io/arch"] = json!("arm64"));
    world.create(json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "hog", "namespace": "default"},
        "spec": {"nodeName": "n4", "containers": [{"name": "c", "image": "i", "resources": {"requests": {"cpu": "3"}}}]}}));
    let demanding = |spec: &mut Value| {
        spec["nodeSelector"] = json!({"disk": "ssd"});
        spec["containers"][0]["resources"] = json!({"requests": {"cpu": "2"}});
    };
    cluster.deploy(demanding).await;
    assert_eq!(world.count(STANDBYS), 0);

    cluster.overwrite(&node_key("n5"), |node| node["metadata"]["labels"]["disk"] = json!("ssd"));
    pass(1).await;
    assert_eq!(world.standby_nodes(), ["n5"]);

    // A failure moves it only when there is another node.
    world.fail("app:1", "n5");
    pass(1).await;
    assert_eq!(world.standby_nodes(), ["n5"]);
    cluster.overwrite(&node_key("n2"), |node| node["spec"]["taints"] = json!([]));
    pass(1).await;
    assert_eq!(world.assigned("app:1", Purpose::Standby), ["n2"]);
    cluster.world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn standby_of_a_pod_with_a_volume_is_the_secondary_or_none() {
    let cluster = Cluster::with_images(4).await;
    let world = &cluster.world;
    let named = json!({"namespace": "default", "name": "data"});
    let on_n0 = json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["n0"]}]});
    let volume = world.create(json!({"apiVersion": "v1", "kind": "PersistentVolume",
        "metadata": {"name": "data", "labels": {NODE_LABEL: "n0"}},
        "spec": {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "claimRef": named,
            "csi": {"driver": DRIVER, "volumeHandle": "data"}, "nodeAffinity": {"required": {"nodeSelectorTerms": [on_n0]}}}}));
    world.create(json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": named,
        "spec": {"storageClassName": "", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}}));
    cluster
        .deploy(|spec| spec["volumes"] = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]))
        .await;
    assert_eq!(world.count(STANDBYS), 0);

    for secondary in ["n2", "n3"] {
        cluster.overwrite(&volume, |volume| {
            let mut record = Record::new(0, "n0", secondary);
            // In its first phase, the volume would have the pod restarted.
            record.phase = Phase::Single;
            let replication = Replication::new(volume["metadata"]["uid"].as_str().unwrap(), record);
            replicas::store(volume, &replication);
        });
        pass(1).await;
        assert_eq!(world.assigned("app:1", Purpose::Standby), [secondary]);
    }
    cluster.world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn usage_is_deleted_with_its_pod_job_or_revision() {
    let cluster = Cluster::with_images(1).await;
    let world = &cluster.world;
    let bare = world.create(json!({"apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": "bare", "namespace": "default", "labels": {"app": "bare"}},
        "spec": {"containers": [{"name": "c", "image": "i"}]}}));
    cluster.add_workload("Job", "job", json!({}));
    cluster.add_workload("StatefulSet", "db", json!({"revisionHistoryLimit": 0}));
    for app in ["bare", "job", "db", "daemon"] {
        cluster.start_pod(app).await;
    }
    let owners = || {
        let usages = image_state::usages(&world.store.current());
        let mut names: Vec<String> = usages.iter().map(|usage| usage.owner.name.clone()).collect();
        names.sort();
        names.join(" ")
    };
    cluster.overwrite(&cluster.pod_of("job"), |pod| pod["status"] = json!({"phase": "Succeeded"}));
    cluster.settle().await;
    assert_eq!(owners(), "bare daemon db job");

    world.delete(&bare, Propagation::Background);
    world.delete(&Key::new("jobs.batch", "default", "job"), Propagation::Background);
    world.edit(&Key::new("statefulsets.apps", "default", "db"), |set| {
        set["spec"]["template"]["spec"]["containers"][0]["image"] = json!("newer");
    });
    cluster.settle().await;
    assert_eq!(owners(), "daemon");
    cluster.world.stop().await;
}

/// All Deployments have a standby for the same imported image, so most nodes have an assignment for it.
#[tokio::test(start_paused = true)]
async fn images_cost_the_same_in_a_larger_cluster() {
    let steps: [fn(&Cluster); 3] = [
        Cluster::enable_images,
        |cluster| cluster.world.import("i", "popular", &[]),
        |cluster| {
            assert_eq!(cluster.world.count(STANDBYS), cluster.world.count("nodes"));
            for assignment in
                image_state::assignments_of_digest(&cluster.world.store.current(), &image("popular").digest)
            {
                cluster.world.hold("popular", &assignment.node);
            }
        },
    ];
    let cases: [Case; 6] = [
        ("import", |cluster| cluster.world.import("app:1", "one", &["n1", "n2"])),
        ("removal", |cluster| {
            cluster.world.put(vec![Change::Delete { key: Import::key_of(&"app:1".parse().unwrap()) }]);
        }),
        ("fetch of a popular image", |cluster| cluster.world.hold("popular", "n0")),
        ("images of a node", |cluster| {
            cluster.overwrite(&node_key("n1"), |node| node["status"]["images"] = json!([{"names": ["i"]}]));
        }),
        ("usage", |cluster| cluster.world.report_start(&cluster.pod_of("app-1"))),
        ("new single replica", |cluster| cluster.add_workload("Deployment", "new", json!({"replicas": 1}))),
    ];
    assert_constant_cost_after(&steps, &cases).await;
}

#[tokio::test(start_paused = true)]
async fn change_of_an_unsuitable_node_wakes_no_workload_that_lacks_a_standby() {
    let steps: [fn(&Cluster); 4] = [
        Cluster::enable_images,
        |cluster| {
            for index in 1..cluster.world.count("nodes") {
                let taints = json!([{"key": "k", "effect": "NoSchedule"}]);
                cluster.overwrite(&node_key(&format!("n{index}")), |node| node["spec"]["taints"] = taints);
            }
        },
        |cluster| cluster.world.import("i", "popular", &["n0", "n2"]),
        |cluster| assert_eq!(cluster.world.count(STANDBYS), 0),
    ];
    let cases: [Case; 1] = [("more cores", |cluster| {
        cluster.overwrite(&node_key("n1"), |node| node["status"]["allocatable"]["cpu"] = json!("8"));
    })];
    assert_constant_cost_after(&steps, &cases).await;
}
