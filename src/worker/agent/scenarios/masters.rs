//! Tests of the list of masters, which an agent gets from the cluster, uses for failover, and saves for a restart.

use super::*;
use client::Address;

/// Sets the masters in the responses to heartbeats.
fn list(cluster: &Cluster, masters: &[&Master]) {
    *cluster.masters.lock().unwrap() = masters.iter().map(|master| format!("https://{}", master.address)).collect();
}

/// Waits until exactly these masters are saved in the data folder.
async fn kept(dir: &Path, masters: &[&Master]) {
    let mut expected: Vec<Address> = masters.iter().map(|master| master.address.into()).collect();
    expected.sort_by_key(ToString::to_string);
    eventually("the list is kept", async || {
        let mut found = crate::read_masters(dir);
        found.sort_by_key(ToString::to_string);
        (found == expected).then_some(())
    })
    .await;
}

/// Gives the node a pod of this name and waits until it is ready.
pub(super) async fn serves(cluster: &Cluster, name: &str) {
    let path = format!("/api/v1/namespaces/ns/pods/{name}");
    let mut pod = pod(server());
    pod["metadata"]["name"] = json!(name);
    pod["metadata"]["uid"] = json!(name);
    cluster.put(&path, pod);
    eventually("the pod is ready", async || {
        let conditions = cluster.get(&path)?["status"]["conditions"].as_array()?.clone();
        conditions.iter().any(|it| it["type"] == "Ready" && it["status"] == "True").then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn master_list_is_updated_used_and_kept_across_a_restart() {
    let (dir, sim, cluster) = (tempfile::tempdir().unwrap(), sim(), Cluster::at(10));
    let (first, second) = (Master::start(&cluster).await, Master::start(&cluster).await);
    let configured: Address = first.address.into();
    list(&cluster, &[&first]);
    let agent = Agent::start(dir.path(), &sim, &[first.address]).await;
    serves(&cluster, "before").await;
    list(&cluster, &[&first, &second]);
    kept(dir.path(), &[&first, &second]).await;

    first.kill().await;
    heartbeats(&cluster, 5).await;
    serves(&cluster, "after").await;
    // A list with an invalid address is ignored.
    *cluster.masters.lock().unwrap() = vec!["https://".into(), format!("https://{}", second.address)];
    heartbeats(&cluster, 5).await;
    serves(&cluster, "still").await;
    agent.stop().await;

    // Restarted as `barque node` does it: with the saved list, then the configured one, which is outdated by now.
    let endpoints = Endpoints::restore(crate::read_masters(dir.path()), [configured]).unwrap();
    let agent = Agent::start_with_endpoints(dir.path(), Arc::new(sim.clone()), "scenario", endpoints, None).await;
    heartbeats(&cluster, 5).await;
    serves(&cluster, "again").await;
    // A master that has left the cluster is removed from the list.
    list(&cluster, &[&second]);
    kept(dir.path(), &[&second]).await;
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gateway_fails_over_to_a_master_from_the_updated_list() {
    let (dir, sim, cluster) = (tempfile::tempdir().unwrap(), sim(), Cluster::at(10));
    let (first, second) = (Master::start(&cluster).await, Master::start(&cluster).await);
    let [port] = base::ports::for_process().unwrap();
    let gateway = SocketAddr::from(([127, 0, 0, 1], port));
    let endpoints = Endpoints::in_order([first.address.into()]).unwrap();
    let agent = Agent::start_with_endpoints(dir.path(), Arc::new(sim), "scenario", endpoints, Some(gateway)).await;
    let tls = tls::api_client(&CLUSTER.serving().unwrap(), None).unwrap();
    let local = Client::new(Endpoints::in_order([gateway.into()]).unwrap(), tls);
    let asks = async || local.get("/api/v1/nodes/n").await.ok();
    eventually("the endpoint leads to the first", asks).await;
    list(&cluster, &[&first, &second]);
    kept(dir.path(), &[&first, &second]).await;
    first.kill().await;
    eventually("the endpoint leads to the second", asks).await;
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_configured_master_is_used_when_all_learned_ones_are_gone() {
    let (dir, sim, cluster) = (tempfile::tempdir().unwrap(), sim(), Cluster::at(10));
    let first = Master::start(&cluster).await;
    let [port] = base::ports::for_process().unwrap();
    let spare = SocketAddr::from(([127, 0, 0, 1], port));
    list(&cluster, &[&first]);
    let endpoints = Endpoints::restore(Vec::new(), [Address::from(first.address), spare.into()]).unwrap();
    let agent = Agent::start_with_endpoints(dir.path(), Arc::new(sim), "scenario", endpoints, None).await;
    kept(dir.path(), &[&first]).await;
    first.kill().await;
    let second = Master::start_at(&cluster, spare).await;
    list(&cluster, &[&second]);
    kept(dir.path(), &[&second]).await;
    serves(&cluster, "after").await;
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_lease_duration_scales_with_the_requested_heartbeat_interval() {
    let (dir, sim, cluster) = (tempfile::tempdir().unwrap(), sim(), Cluster::at(10));
    let master = Master::start(&cluster).await;
    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    for (pod, interval, seconds) in [("slow", Some(2_000), 80), ("fast", None, 40)] {
        *cluster.interval_ms.lock().unwrap() = interval;
        heartbeats(&cluster, 2).await;
        // A new pod causes a renewal.
        serves(&cluster, pod).await;
        eventually("the Lease has the new duration", async || {
            let lease = cluster.get("/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/n")?;
            (lease["spec"]["leaseDurationSeconds"] == seconds).then_some(())
        })
        .await;
    }
    agent.stop().await;
}
