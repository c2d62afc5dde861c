//! A cluster that leaves its addresses and its CronJobs to another copy of it, with all controllers.

use backup_model::{Settings, Withdrawal};

use super::floating_addresses::{apply_pool, create_service, holders, settle, shown, start};
use super::*;

fn withdraw(world: &World, withdrawal: Option<Withdrawal>) {
    let object = Settings { withdrawal, ..Settings::default() }.object().unwrap();
    world.put(vec![Change::Put { key: Settings::key(), object: Arc::new(object) }]);
}

#[tokio::test(start_paused = true)]
async fn withdrawn_cluster_keeps_its_addresses_but_gives_them_to_no_node() {
    let world = start().await;
    apply_pool(&world, "lan", &["10.0.0.100"]);
    let service = create_service(&world, 1, 80, json!({}), "Cluster");
    let state = |world: &World| format!("{} {}", holders(world), shown(world, &service));
    settle().await;
    assert_eq!(state(&world), "n1 10.0.0.100 Assigned");
    for withdrawal in [Withdrawal::Successor("other".into()), Withdrawal::Rehearsal] {
        withdraw(&world, Some(withdrawal));
        settle().await;
        assert_eq!(state(&world), "- 10.0.0.100 Withdrawn");
        withdraw(&world, None);
        settle().await;
        assert_eq!(state(&world), "n1 10.0.0.100 Assigned");
    }
    world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn cron_job_starts_no_job_while_the_cluster_has_a_successor() {
    let world = start().await;
    withdraw(&world, Some(Withdrawal::Successor("other".into())));
    let template = json!({"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]}});
    let key = world.create(json!({"apiVersion": "batch/v1", "kind": "CronJob",
        "metadata": {"name": "tick", "namespace": "default"},
        "spec": {"schedule": "* * * * *", "jobTemplate": {"spec": {"template": template}}}}));
    // A run is due.
    let mut overdue = world.value(&key).unwrap();
    overdue["status"]["lastScheduleTime"] = json!(time::format(base::clock::now() - Duration::from_secs(120)));
    let object = Object::new(kind::by_kind("batch/v1", "CronJob").unwrap(), &overdue).unwrap();
    world.put(vec![Change::Put { key, object: Arc::new(object) }]);
    settle().await;
    assert!(world.list("jobs.batch", "default").is_empty());
    withdraw(&world, None);
    settle().await;
    assert_eq!(world.list("jobs.batch", "default").len(), 1);
    world.stop().await;
}
