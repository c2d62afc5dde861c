//! What nodes and users may do with the store.

use std::process::Command;

use client::Call;
use harness::fixture::{Access, run};
use harness::s3::{self, Behavior};
use identity::Credential;
use nix::sys::signal::Signal;
use testkit::require;

use super::{CLAIM, NEEDS, Shop};

#[test]
fn node_reads_and_adds_to_only_the_repository_of_its_run() {
    require!(s3::is_installed(), "{NEEDS}");
    let shop = Shop::protected(1, 2);
    let own = shop.kubectl("get pod db-0 -o jsonpath={.spec.nodeName}");
    let other = if own == "node-1" { "node-2" } else { "node-1" };
    let master = shop.cluster.status().unwrap()["masters"][0]["url"].as_str().unwrap().to_owned();
    let ask = |node: &str, method: &str, path: &str| {
        let credential = Credential::load(&shop.cluster.dir().join(node).join("client.json")).unwrap().unwrap();
        let call = Call::new(method.parse().unwrap(), format!("/barque/v1/backup-store{path}"));
        let kubeconfig = shop.cluster.kubeconfig();
        let response = harness::block_on(async || {
            Ok(Access::load(&kubeconfig)?.client_at(&master, Some(credential))?.request(call).await?)
        });
        response.map(|it| (it.status.as_u16(), String::from_utf8_lossy(&it.body).into_owned())).unwrap()
    };
    let pack = shop.server.paths(&[CLAIM, "/data/"]).unwrap()[0].replacen("prod/", "", 1);
    let root = pack.split("/data/").next().unwrap();
    shop.kubectl("scale statefulset/db --replicas=2");
    shop.await_pod("shop", "db-1");
    shop.ok("backup now pvc/data-db-1 -n shop");
    let foreign = shop.server.paths(&["data-db-1", "/data/"]).unwrap()[0].replacen("prod/", "", 1);
    shop.write("second");
    shop.server.proxy.set(Behavior::Hold(&["put ", "claims/", "/index/"]));
    let mut backup = shop.cluster.administer_in_background("backup now pvc/data-db-0 -n shop").unwrap();
    shop.server.proxy.await_request().unwrap();
    let run_name = || {
        let claim = shop.subject(CLAIM);
        format!("{}_shop_{CLAIM}_{}", claim["run"]["id"].as_str().unwrap(), claim["uid"].as_str().unwrap())
    };
    let name = run_name();
    let files = format!("/files?run={name}");
    for (node, method, path, code) in [
        (own.as_str(), "GET", format!("{files}&path={pack}"), 200),
        (&own, "DELETE", format!("{files}&path={pack}"), 403),
        (&own, "GET", format!("{files}&path={foreign}"), 403),
        (&own, "PUT", format!("{files}&path={foreign}"), 403),
        (&own, "POST", format!("{files}&path={foreign}&method=GET"), 403),
        (&own, "GET", format!("{files}&path=state/1/config"), 403),
        (&own, "GET", format!("{files}&prefix=claims/"), 403),
        (&own, "GET", format!("{files}&path={root}/../../../../../state/1/config"), 403),
        (&own, "PUT", format!("{files}&path=owners/2"), 403),
        (&own, "POST", format!("{files}&path={root}/config&method=PUT"), 403),
        (&own, "GET", String::new(), 403),
        (&own, "POST", String::new(), 403),
        (other, "GET", format!("{files}&path={pack}"), 409),
        (other, "GET", format!("/runs?run={name}"), 409),
    ] {
        assert_eq!(ask(node, method, &path).0, code, "{node} {method} {path}");
    }
    let (code, assignment) = ask(&own, "GET", &format!("/runs?run={name}"));
    assert!(code == 200 && !assignment.contains("s3-secret"));
    assert_eq!(ask(&own, "PUT", &format!("{files}&path={pack}")), (200, "false".to_owned()));
    let url: String = serde_json::from_str(&ask(&own, "POST", &format!("{files}&path={pack}&method=PUT")).1).unwrap();
    for (method, header, code) in
        [("PUT", "If-None-Match: *", "412"), ("PUT", "A: b", "403"), ("DELETE", "If-None-Match: *", "403")]
    {
        let arguments = ["-s", "-o", "/dev/null", "-w", "%{http_code}", "-d", "x", "-X", method, "-H", header, &url];
        assert_eq!(run(Command::new("curl").args(arguments)).unwrap(), code, "{method} {header}");
    }
    shop.server.proxy.set(Behavior::Pass);
    assert!(testkit::until("the backup", || backup.ended().unwrap()).success(), "{}", backup.log());
    assert_eq!(ask(&own, "GET", &format!("{files}&path={pack}")).0, 409);

    // A drill only reads.
    shop.server.proxy.set(Behavior::Hold(&["get ", "claims/", "/data/"]));
    let mut drill = shop.cluster.administer_in_background("backup drill pvc/data-db-0 -n shop").unwrap();
    shop.server.proxy.await_request().unwrap();
    let config = format!("/files?run={}&path={root}/config", run_name());
    assert_eq!(["GET", "PUT"].map(|method| ask(&own, method, &config).0), [200, 403]);
    shop.server.proxy.set(Behavior::IgnoreConditions);
    assert!(testkit::until("the drill", || drill.ended().unwrap()).success(), "{}", drill.log());

    // Where the server would let it overwrite, the node gets no URL.
    assert!(shop.ok(&shop.server.enable()).contains("through the masters"));
    shop.write("third");
    shop.server.proxy.set(Behavior::Hold(&["put ", "claims/", "/index/"]));
    let mut backup = shop.cluster.administer_in_background("backup now pvc/data-db-0 -n shop").unwrap();
    shop.server.proxy.await_request().unwrap();
    let agent = shop.cluster.nodes().unwrap().into_iter().find(|node| node.name == own).unwrap().pid;
    shop.cluster.signal(agent, Signal::SIGSTOP).unwrap();
    shop.server.proxy.set(Behavior::IgnoreConditions);
    let file = format!("/files?run={}&path={pack}", run_name());
    let answers = [ask(&own, "POST", &format!("{file}&method=PUT")).1, ask(&own, "PUT", &file).1];
    shop.cluster.signal(agent, Signal::SIGCONT).unwrap();
    assert_eq!(answers, ["null", "false"]);
    assert!(testkit::until("the backup", || backup.ended().unwrap()).success(), "{}", backup.log());

    shop.kubectl("create clusterrolebinding developer --clusterrole=admin --user=developer");
    for path in [String::new(), format!("/files?path={pack}")] {
        let answer =
            shop.cluster.kubectl(&["get", "--raw", &format!("/barque/v1/backup-store{path}"), "--as=developer"]);
        assert!(answer.unwrap_err().to_string().contains("Forbidden"));
    }
}
