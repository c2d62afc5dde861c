//! Who may use the images of a node.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn image_of_an_interrupted_pull_with_credentials_stays_private() {
    let (dir, sim, cluster) = (tempfile::tempdir().unwrap(), sim(), Cluster::at(10));
    let master = Master::start(&cluster).await;
    let mut spec = server();
    spec["containers"][0]["imagePullPolicy"] = json!("Never");
    let reference = spec["containers"][0]["image"].as_str().unwrap().to_owned();
    let pulls = dir.path().join("pulls.json");
    std::fs::write(&pulls, json!([{"reference": reference}]).to_string()).unwrap();
    sim.pull_image(runtime::PullSpec { reference, credentials: None }, None).await.unwrap();
    cluster.put(POD, pod(spec));

    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    eventually("the refusal", async || {
        cluster.all("/events/").iter().any(|it| it["message"].to_string().contains("was pulled with credentials"))
    })
    .await;
    assert_eq!(std::fs::read_to_string(pulls).unwrap(), "[]");
    agent.stop().await;
}
