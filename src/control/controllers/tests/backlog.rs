//! Tests of the backlog: once it is empty, a single read shows all that the controllers do.

use super::*;
use crate::ControllerStatus;

async fn settled_world() -> (World, Arc<ControllerStatus>) {
    let (store, direct) = DirectProposer::start();
    let (liveness, shutdown) = (Arc::clone(&direct.liveness), Shutdown::new());
    let options = Options::new("PEM", seal(), Arc::new(|_| Box::pin(async { Ok(()) })));
    let status = Arc::clone(&options.status);
    let fenced = FencedStore::new(store.clone(), direct.lead(1));
    let running = tokio::spawn(run(fenced, registry(&store), Arc::clone(&liveness), options, shutdown.stopping()));
    settle(&status).await;
    (World { store, direct, liveness, shutdown, running }, status)
}

async fn settle(status: &ControllerStatus) {
    testkit::until_async("idle controllers", async || match status.backlog() {
        Some(backlog) if backlog.busy.is_empty() => Ok(()),
        backlog => Err(format!("{backlog:?}")),
    })
    .await;
}

fn deployment(name: &str) -> Value {
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name, "namespace": "default"},
        "spec": {"replicas": 3, "selector": {"matchLabels": {"app": name}}, "template": {
            "metadata": {"labels": {"app": name}}, "spec": {"containers": [{"name": "main", "image": "web:1"}]}}}})
}

#[tokio::test]
async fn backlog_is_not_empty_while_a_change_is_unread_by_the_controllers() {
    let (world, status) = settled_world().await;
    // This runtime has one thread, so no controller runs between the two lines.
    world.create(deployment("web"));
    assert!(!status.backlog().unwrap().busy.is_empty());
    world.stop().await;
    testkit::until_async("no backlog after the tenure", async || status.backlog().is_none()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backlog_is_empty_only_after_downstream_controllers_have_finished() {
    let (world, status) = settled_world().await;
    for round in 1..=10 {
        let key = world.create(deployment(&format!("web-{round}")));
        settle(&status).await;
        assert_eq!(world.live_pods().len(), 3 * round);
        assert_eq!(world.value(&key).unwrap()["status"]["replicas"], 3);
    }
    world.stop().await;
}
