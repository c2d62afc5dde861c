//! The exchange of images: uploads, fetches from faulty peers, exports, reports, and the removal of copies.

use std::sync::MutexGuard;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper_util::rt::TokioIo;
use image_model::api::{self, Report, Resolution, Sources};
use image_model::{Assignment, Digest, Origin, Purpose, Reference};
use testkit::images::{ARCHITECTURE, Archive, TestImage};

use super::fake_images::FakeImages;
use super::fake_peer::{FakePeer, Reply};
use super::*;

/// The simulated engine has no image of this name.
const NAME: &str = "missing:1";
/// Larger than any disk.
const TOO_LARGE: u64 = 1 << 60;

/// A node in a cluster that exchanges images. Its grace period for unreferenced copies is zero.
struct Site {
    sim: Sim,
    cluster: Arc<Cluster>,
    agent: Agent,
    master: Master,
    directory: tempfile::TempDir,
}

#[derive(Clone, Copy)]
enum Caller {
    Master,
    OtherNode,
}

impl Site {
    async fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let sim = sim();
        let cluster = Cluster::at(10);
        cluster.images.lock().unwrap().announce(Resolution::Unknown);
        let master = Master::start(&cluster).await;
        let agent = start_agent(directory.path(), &sim, master.address).await;
        let site = Self { sim, cluster, agent, master, directory };
        site.reported("the first report", |_| true).await;
        site
    }

    fn images(&self) -> MutexGuard<'_, FakeImages> {
        self.cluster.images.lock().unwrap()
    }

    /// Waits until the last report is as `is_expected` says.
    async fn reported(&self, what: &str, is_expected: impl Fn(&Report) -> bool) -> Report {
        eventually(what, async || match self.images().reports.last() {
            Some(report) if is_expected(report) => Ok(report.clone()),
            other => Err(format!("{other:?}")),
        })
        .await
    }

    async fn holds(&self, images: &[&TestImage]) {
        let mut expected: Vec<Digest> = images.iter().map(|image| digest_of(image)).collect();
        expected.sort();
        self.reported("the held images", |report| report.held == expected).await;
    }

    /// Replaces the node's assignments by imports of these images.
    fn assign(&self, images: &[image_model::Image], peers: &[&FakePeer]) {
        let sources = Sources { peers: peers.iter().map(|fake| fake.peer.clone()).collect(), ..Sources::default() };
        let assignment = |image: &image_model::Image| {
            let name = NAME.parse().unwrap();
            (Assignment { node: "n".to_owned(), image: image.clone(), name, purpose: Purpose::Import }, sources.clone())
        };
        self.images().assign(images.iter().map(assignment).collect());
    }

    async fn request(&self, caller: Caller, method: &str, path: &str, body: Vec<u8>) -> (u16, Bytes) {
        let tls = match caller {
            Caller::Master => {
                let own = ReloadableCert::new(CLUSTER.master_client(1).unwrap()).unwrap();
                tls::agent_client(&CLUSTER.serving().unwrap(), own).unwrap()
            }
            Caller::OtherNode => to_agents("other"),
        };
        let stream = tokio::net::TcpStream::connect(("127.0.0.1", self.agent.port)).await.unwrap();
        let name = identity::names::agent_server_name("n").unwrap();
        let stream = identity::handshake::connect(tls, name, stream, testkit::PATIENCE).await.unwrap();
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
        tokio::spawn(connection);
        let request = http::Request::builder().method(method).uri(path).header("host", "n");
        let response = sender.send_request(request.body(Full::new(Bytes::from(body))).unwrap()).await.unwrap();
        (response.status().as_u16(), response.into_body().collect().await.unwrap().to_bytes())
    }

    async fn upload(&self, image: &TestImage, size_bytes: u64, archive: Vec<u8>) -> (u16, String) {
        let path = format!("{}?sizeBytes={size_bytes}", path_of(image));
        let (code, body) = self.request(Caller::Master, "PUT", &path, archive).await;
        (code, String::from_utf8_lossy(&body).into_owned())
    }

    async fn engine_digests(&self) -> Vec<String> {
        self.sim.list_images().await.unwrap().into_iter().map(|image| image.id).collect()
    }

    fn add_pod(&self) {
        let mut wanted = pod(server());
        wanted["spec"]["containers"][0]["image"] = json!(NAME);
        self.cluster.put(POD, wanted);
    }
}

async fn start_agent(directory: &Path, sim: &Sim, master: SocketAddr) -> Agent {
    let endpoints = Endpoints::in_order([master.into()]).unwrap();
    Agent::start_configured(directory, Arc::new(sim.clone()), "scenario", endpoints, |options| {
        options.to_agents = Some(to_agents("n"));
        options.image_cleanup.min_age = Duration::ZERO;
    })
    .await
}

fn to_agents(node: &str) -> Arc<rustls::ClientConfig> {
    let request = KeyRequest::generate(node).unwrap();
    let certificate = CLUSTER.node_client(request.request_pem(), node).unwrap();
    let own = ReloadableCert::new(request.complete(certificate).unwrap()).unwrap();
    tls::agent_client(&CLUSTER.serving().unwrap(), own).unwrap()
}

fn digest_of(image: &TestImage) -> Digest {
    image.digest().parse().unwrap()
}

fn path_of(image: &TestImage) -> String {
    api::agent_path(&digest_of(image))
}

fn described(image: &TestImage) -> image_model::Image {
    image_model::Image { digest: digest_of(image), architecture: ARCHITECTURE.to_owned(), size_bytes: 1 << 16 }
}

/// The configuration of `image` with another image's layers.
fn forged(image: &TestImage) -> Vec<u8> {
    TestImage { layers: TestImage::new("forged").layers, ..image.clone() }.archive(&[])
}

fn is_archive_of(archive: &[u8], image: &TestImage) -> bool {
    image_archive::verify::relay(archive, std::io::sink(), &digest_of(image), "a:1", 1 << 30).is_ok()
}

#[tokio::test]
async fn upload_is_loaded_without_its_tags_and_reported_once() {
    let site = Site::start().await;
    let image = TestImage::large("uploaded", 3);
    assert_eq!(site.request(Caller::Master, "HEAD", &path_of(&image), Vec::new()).await.0, 404);
    for _ in 0..2 {
        assert_eq!(site.upload(&image, 3 << 20, image.archive(&[NAME])).await, (200, String::new()));
    }
    assert_eq!(site.sim.image_present(NAME).await.unwrap(), None);
    assert_eq!(site.request(Caller::Master, "HEAD", &path_of(&image), Vec::new()).await.0, 200);
    let (code, archive) = site.request(Caller::Master, "GET", &path_of(&image), Vec::new()).await;
    assert!(code == 200 && is_archive_of(&archive, &image));

    site.holds(&[&image]).await;
    let reports = site.images().reports.len();
    heartbeats(&site.cluster, 30).await;
    assert_eq!(site.images().reports.len(), reports, "an idle node sends no report");
    let node = site.cluster.get("/api/v1/nodes/n").unwrap();
    assert_eq!(node["metadata"]["annotations"][api::CAPABLE_ANNOTATION], "true");
    site.agent.stop().await;
}

#[tokio::test]
async fn bad_upload_is_refused_with_its_reason_and_leaves_no_image() {
    let site = Site::start().await;
    let image = TestImage::large("good", 8);
    let foreign = TestImage::for_platform("linux", "s390x", "foreign");
    let whole = image.archive(&[]);
    for (image, size_bytes, archive, code, words) in [
        (&image, 1, whole[..whole.len() / 2].to_vec(), 400, "is not image"),
        (&image, 1, forged(&image), 400, "layer"),
        (&foreign, 1, foreign.archive(&[]), 422, "is for linux/s390x"),
        (&image, TOO_LARGE, whole.clone(), 507, "must stay free to avoid evictions: free space"),
    ] {
        let refusal = site.upload(image, size_bytes, archive).await;
        assert!(refusal.0 == code && refusal.1.contains(words), "{refusal:?} lacks {words:?}");
        assert_eq!(site.engine_digests().await, Vec::<String>::new());
    }
    assert_eq!(site.upload(&image, 1, whole).await.0, 200);
    site.agent.stop().await;
}

#[tokio::test]
async fn image_is_sent_only_to_a_node_that_the_masters_authorize() {
    let site = Site::start().await;
    let image = TestImage::new("private");
    let path = path_of(&image);
    site.upload(&image, 1, image.archive(&[])).await;
    let fetch = async || site.request(Caller::OtherNode, "POST", &path, b"null".to_vec()).await;
    assert_eq!(fetch().await.0, 403);
    site.images().authorized.push("other".to_owned());
    let (code, archive) = fetch().await;
    assert!(code == 200 && is_archive_of(&archive, &image));
    for method in ["GET", "HEAD", "PUT"] {
        assert_eq!(site.request(Caller::OtherNode, method, &path, Vec::new()).await.0, 405, "{method}");
    }
    site.cluster.failing_paths.lock().unwrap().push(api::AUTHORIZE);
    assert_eq!(fetch().await.0, 503);
    site.agent.stop().await;
}

#[tokio::test]
async fn fetch_skips_peers_that_lie_die_stall_or_refuse_and_returns_to_a_busy_one() {
    let site = Site::start().await;
    let image = TestImage::new("assigned");
    let archive = image.archive(&[]);
    let busy = FakePeer::start("busy", vec![Reply::Refuses(429, "busy"), Reply::Sends(archive.clone())]).await;
    let liar = FakePeer::start("liar", vec![Reply::Sends(forged(&image))]).await;
    let dying = FakePeer::start("dying", vec![Reply::Dies(archive.clone())]).await;
    let stalling = FakePeer::start("stalling", vec![Reply::Stalls(archive.clone())]).await;
    let refusing = FakePeer::start("refusing", vec![Reply::Refuses(403, "forbidden")]).await;
    let mut impostor = FakePeer::start("impostor", vec![Reply::Sends(archive)]).await;
    impostor.peer.node = "another-name".to_owned();
    let peers = [&busy, &liar, &dying, &stalling, &refusing, &impostor];
    site.assign(&[described(&image)], &peers);
    site.holds(&[&image]).await;
    assert_eq!(peers.map(FakePeer::requests), [2, 1, 1, 1, 1, 0]);
    assert_eq!(site.engine_digests().await, [image.digest()]);
    assert!(site.images().reports.iter().all(|report| report.failed.is_empty()));
    site.agent.stop().await;
}

#[tokio::test]
async fn failed_assignment_is_reported_with_its_reason_until_a_retry_succeeds() {
    let site = Site::start().await;
    let image = TestImage::new("assigned");
    let huge = image_model::Image { size_bytes: TOO_LARGE, ..described(&TestImage::new("huge")) };
    let mut replies = vec![Reply::Dies(image.archive(&[])); 3];
    replies.push(Reply::Sends(image.archive(&[])));
    let peer = FakePeer::start("peer", replies).await;
    site.assign(&[huge.clone(), described(&image)], &[&peer]);

    let report = site.reported("both failures", |report| report.failed.len() == 2).await;
    let reason = |digest: &Digest| &report.failed.iter().find(|failed| failed.digest == *digest).unwrap().reason;
    assert!(reason(&huge.digest).contains("not enough disk space"), "{report:?}");
    assert!(reason(&digest_of(&image)).contains("from node \"peer\": the transfer broke off"), "{report:?}");
    assert!(report.held.is_empty());
    let report = site.reported("the image", |report| report.held == [digest_of(&image)]).await;
    assert_eq!(report.failed.iter().map(|failed| &failed.digest).collect::<Vec<_>>(), [&huge.digest]);
    assert_eq!(peer.requests(), 4, "an image that cannot fit is not asked for");
    site.agent.stop().await;
}

#[tokio::test]
async fn standby_copy_that_no_peer_can_send_is_pulled_if_the_registry_has_that_image() {
    let site = Site::start().await;
    let image = TestImage::new("standby");
    let without_files = Archive::default().finish_docker(&[]);
    let peer = FakePeer::start("peer", vec![Reply::Sends(without_files); 100]).await;
    let assign_as = |published: &TestImage| {
        let archive = published.archive(&["app:1"]);
        let name: Reference = "app:1".parse().unwrap();
        let public_name = Some(name.with_digest(&Digest::of(&archive)));
        site.sim.publish(archive).unwrap();
        let assignment = Assignment { node: "n".to_owned(), image: described(&image), name, purpose: Purpose::Standby };
        let sources = Sources { peers: vec![peer.peer.clone()], public_name, ..Sources::default() };
        site.images().assign(vec![(assignment, sources)]);
    };

    assign_as(&TestImage::new("another"));
    let report = site.reported("the failure", |report| report.failed.len() == 1).await;
    for words in ["does not contain the image", "from the registry: docker.io/library/app@sha256:"] {
        assert!(report.failed[0].reason.contains(words) && report.held.is_empty(), "{report:?}");
    }
    site.sim.make_unsavable(&image.digest());
    assign_as(&image);
    site.reported("the pulled copy", |report| report.unsendable == [digest_of(&image)] && report.failed.is_empty())
        .await;

    // As an import, the image must be loaded again.
    assert_eq!(site.request(Caller::Master, "HEAD", &path_of(&image), Vec::new()).await.0, 404);
    let sender = FakePeer::start("sender", vec![Reply::Sends(image.archive(&[]))]).await;
    site.assign(&[described(&image)], &[&sender]);
    site.reported("the loaded copy", |report| report.held == [digest_of(&image)] && report.unsendable.is_empty()).await;
    assert_eq!(sender.requests(), 1);
    site.agent.stop().await;
}

#[tokio::test]
async fn withdrawn_assignment_ends_its_transfer_and_leaves_no_image() {
    let site = Site::start().await;
    let image = TestImage::new("withdrawn");
    let peer = FakePeer::start("peer", vec![Reply::Stalls(image.archive(&[]))]).await;
    site.assign(&[described(&image)], &[&peer]);
    eventually("the request", async || peer.requests() == 1).await;
    site.assign(&[], &[]);
    // The only source has more than a minute.
    eventually("the end of the connection", async || peer.counts.ended.load(Ordering::SeqCst) == 1).await;
    assert_eq!(site.engine_digests().await, Vec::<String>::new());
    site.agent.stop().await;
}

#[tokio::test]
async fn assigned_image_that_is_removed_by_hand_is_fetched_again() {
    let site = Site::start().await;
    let image = TestImage::new("assigned");
    let peer = FakePeer::start("peer", vec![Reply::Sends(image.archive(&[]))]).await;
    site.assign(&[described(&image)], &[&peer]);
    site.holds(&[&image]).await;
    site.sim.remove_image(&image.digest()).unwrap();
    eventually("the image is back", async || site.engine_digests().await == [image.digest()]).await;
    assert_eq!(peer.requests(), 2);
    site.agent.stop().await;
}

#[tokio::test]
async fn unreferenced_copy_is_removed_unless_it_is_assigned_used_or_uploaded_or_was_there_before() {
    let site = Site::start().await;
    let [assigned, used, uploaded, built, unused] =
        ["assigned", "used", "uploaded", "built", "unused"].map(TestImage::new);
    site.images().references_nothing = true;
    site.upload(&uploaded, 1, uploaded.archive(&[])).await;
    site.sim.load_archive(built.archive(&["built:1"])).await.unwrap();
    let replies = [&assigned, &used, &unused].map(|image| Reply::Sends(image.archive(&[])));
    let peer = FakePeer::start("peer", replies.into()).await;
    site.assign(&[&assigned, &used, &unused, &built].map(described), &[&peer]);
    site.holds(&[&assigned, &used, &uploaded, &built, &unused]).await;
    site.images().announce(Resolution::Imported { image: described(&used), sources: Sources::default() });
    site.add_pod();
    ready(&site.cluster).await;

    site.assign(&[described(&assigned)], &[]);
    site.holds(&[&assigned, &used, &uploaded]).await;
    let mut expected = [&assigned, &used, &uploaded, &built].map(TestImage::digest);
    expected.sort();
    assert_eq!(site.engine_digests().await, expected);
    site.agent.stop().await;
}

#[tokio::test]
async fn restarted_agent_runs_an_imported_name_without_masters() {
    let site = Site::start().await;
    let image = TestImage::new("imported");
    site.upload(&image, 1, image.archive(&[])).await;
    site.sim.load_archive(TestImage::new("of the same name").archive(&[NAME])).await.unwrap();
    site.images().announce(Resolution::Imported { image: described(&image), sources: Sources::default() });
    site.add_pod();
    ready(&site.cluster).await;
    let Site { sim, agent, master, directory, .. } = site;
    let address = master.address;
    agent.stop().await;
    master.kill().await;

    let first = running(&sim).await.remove(0);
    sim.kill(&first.id, "SIGKILL").await.unwrap();
    let agent = start_agent(directory.path(), &sim, address).await;
    let second = eventually("the container's restart", async || running(&sim).await.pop()).await;
    assert_eq!(second.image_id, image.digest());
    agent.stop().await;
}

#[tokio::test]
async fn started_image_is_held_until_it_is_removed_and_reported_again_by_the_next_agent() {
    let mut site = Site::start().await;
    let image = TestImage::new("built here");
    site.sim.load_archive(image.archive(&[NAME])).await.unwrap();
    site.add_pod();
    site.holds(&[&image]).await;
    let started = site.images().started.clone();
    assert_eq!(started.len(), 1);
    assert_eq!((&started[0].image.digest, &started[0].origin), (&digest_of(&image), &Origin::Machine));

    site.agent.stop().await;
    site.agent = start_agent(site.directory.path(), &site.sim, site.master.address).await;
    eventually("the second report of the start", async || site.images().started.len() == 2).await;
    site.sim.remove_image(&image.digest()).unwrap();
    site.holds(&[]).await;
    site.agent.stop().await;
}
