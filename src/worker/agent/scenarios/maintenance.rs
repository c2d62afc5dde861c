//! Tests of the leader's ask, and of the agent's self-check. The maintainer has no configuration, so it carries out nothing.

use super::server::text;
use super::*;
use futures::future::BoxFuture;
use http_body_util::Full;
use hyper_util::rt::TokioIo;
use maintainer::{Maintainer, Role};
use maintenance_model::api::AGENT_REPORT;
use maintenance_model::orders::{AgentCheck, Order, Report};
use maintenance_model::package::Package;

struct NoOrders;

impl maintainer::Cluster for NoOrders {
    fn order(&self) -> BoxFuture<'_, Result<Option<Order>, String>> {
        Box::pin(async { Ok(None) })
    }

    fn download<'a>(&'a self, _: &'a Package, _: &'a Path) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async { Err("there is no package".to_owned()) })
    }
}

async fn ask(port: u16, credential: identity::Credential) -> (u16, String) {
    let tls = tls::agent_client(&CLUSTER.serving().unwrap(), ReloadableCert::new(credential).unwrap()).unwrap();
    let name = identity::names::agent_server_name("n").unwrap();
    let stream = tokio::net::TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let stream = identity::handshake::connect(tls, name, stream, Duration::from_secs(5)).await.unwrap();
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    let request = http::Request::post(AGENT_REPORT).header("Host", "n").header("Content-Type", "application/json");
    text(sender.send_request(request.body(Full::new(bytes::Bytes::from("{}"))).unwrap()).await.unwrap()).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_masters_get_a_report_and_the_self_check_leaves_no_sandbox() {
    let dir = tempfile::tempdir().unwrap();
    let sim = sim();
    let cluster = Cluster::at(10);
    let master = Master::start(&cluster).await;
    let endpoints = Endpoints::in_order([master.address.into()]).unwrap();
    let maintainer = Maintainer::new(maintainer::Options { role: Role::Node, read_settings: None }, Arc::new(NoOrders));
    let configure = |options: &mut Options| options.maintainer = Some(maintainer);
    let agent = Agent::start_configured(dir.path(), Arc::new(sim.clone()), "scenario", endpoints, configure).await;
    cluster.put(POD, pod(server()));
    ready(&cluster).await;

    let report = eventually("the self-check has ended", async || {
        let (code, body) = ask(agent.port, CLUSTER.master_client(1).unwrap()).await;
        assert_eq!(code, 200, "{body}");
        let report: Report = serde_json::from_str(&body).unwrap();
        (report.agent != Some(AgentCheck::Pending)).then_some(report)
    })
    .await;
    assert_eq!(report.agent, Some(AgentCheck::Passed));
    assert!(report.unmanaged.is_some());
    assert_eq!(sim.list().await.unwrap().sandboxes.len(), 1, "only the pod's");

    let request = KeyRequest::generate("other").unwrap();
    let certificate = CLUSTER.node_client(request.request_pem(), "other").unwrap();
    let (code, body) = ask(agent.port, request.complete(certificate).unwrap()).await;
    assert_eq!(code, 404, "{body}");
    agent.stop().await;
}
