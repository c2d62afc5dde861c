//! Masters in cgroups with little memory.

use std::path::Path;

use harness::cgroup::MemoryCgroup;
use serde_json::Value;
use testkit::require;

use crate::deployed::{BARQUE, Caller, Place, Running, barque, kubectl, until};

/// The memory of a small master, and the limit of the state that follows from it.
const MEMORY_MIB: u64 = 400;
const LIMIT_MIB: u64 = 30;
/// The size of a large ConfigMap.
const LARGE_BYTES: usize = 1_000_000;

fn start_in(cgroup: &MemoryCgroup, place: &Place) -> Running {
    Running::start(cgroup.command(Path::new(BARQUE)).args(place.arguments()), place.log())
}

fn start_ready_in(cgroup: &MemoryCgroup, place: &Place) -> Running {
    let mut master = start_in(cgroup, place);
    place.ready(&mut master);
    master
}

fn limit_mib(caller: &Caller) -> u64 {
    let (_, status) = until("the master's status", || caller.get("/barque/v1/status"));
    let status: Value = serde_json::from_str(&status).expect("JSON");
    status["size"]["bytes_max"].as_u64().expect("a limit") >> 20
}

/// Creates large ConfigMaps until one is refused, and returns how many were created.
fn fill(caller: &Caller, prefix: &str, count_max: usize) -> usize {
    (0..count_max).take_while(|number| caller.create(&format!("{prefix}-{number}"), LARGE_BYTES)).count()
}

#[test]
fn small_master_survives_a_runaway_deployment_and_a_restart() {
    require!(testkit::precondition::kubectl().is_some(), "kubectl");
    require!(let Ok(cgroup) = MemoryCgroup::create(MEMORY_MIB), "root and the memory cgroup controller");
    let folder = tempfile::tempdir().unwrap();
    let place = Place::make(folder.path(), "a", "127.0.0.1", None);
    let mut master = start_ready_in(&cgroup, &place);
    let kubeconfig = folder.path().join("kubeconfig");
    place.kubeconfig(&kubeconfig, &[&place.api]);
    let caller = place.caller();

    let command = "x".repeat(20_000);
    kubectl(&kubeconfig, &format!("create deployment web --image=web --replicas=1000000 -- {command}")).unwrap();
    until("the refusal of further pods", || {
        assert!(master.ended().is_none(), "the master has ended: {}", master.log());
        caller.get("/apis/apps/v1/replicasets").is_some_and(|(_, sets)| sets.contains("ReplicaFailure"))
    });

    master.kill();
    let mut master = start_ready_in(&cgroup, &place);
    assert_eq!(limit_mib(&caller), LIMIT_MIB);
    kubectl(&kubeconfig, "delete deployment web --wait=false").unwrap();
    until("room for a large object", || caller.create("large", LARGE_BYTES));
    master.stop();
}

#[test]
fn small_master_survives_rewrites_of_large_objects() {
    require!(let Ok(cgroup) = MemoryCgroup::create(300), "root and the memory cgroup controller");
    let folder = tempfile::tempdir().unwrap();
    let place = Place::make(folder.path(), "a", "127.0.0.1", None);
    let mut master = start_ready_in(&cgroup, &place);
    let caller = place.caller();
    assert_eq!(fill(&caller, "large", 12), 12);
    for number in 0..250 {
        let data = format!("{number:04}").repeat(LARGE_BYTES / 4);
        let code = caller.replace(&format!("large-{}", number % 12), &data).map(|(code, _)| code);
        assert_eq!(code, Some(200), "rewrite {number}: {}", master.log());
    }
    master.stop();
}

#[test]
fn state_beyond_the_budget_gets_one_allowance_and_a_warning() {
    require!(let Ok(cgroup) = MemoryCgroup::create(MEMORY_MIB), "root and the memory cgroup controller");
    let folder = tempfile::tempdir().unwrap();
    let place = Place::make(folder.path(), "a", "127.0.0.1", None);
    place.edit("# stateMibMax: 512", "stateMibMax: 512");
    let mut master = start_ready_in(&cgroup, &place);
    let caller = place.caller();
    assert_eq!(fill(&caller, "old", 34), 34, "the configured limit wins");
    until("a warning about the configured limit", || master.log().contains("remove `stateMibMax`"));
    master.stop();

    place.edit("stateMibMax: 512", "");
    let mut master = start_ready_in(&cgroup, &place);
    until("a warning about the allowance", || master.log().contains("shrink the objects below 22 MiB"));
    let allowance = limit_mib(&caller);
    let created = fill(&caller, "new", 34);
    assert!((5..=17).contains(&created), "the state can grow by up to half, but {created} objects were created");
    master.kill();

    let _master = start_ready_in(&cgroup, &place);
    assert_eq!(limit_mib(&caller), allowance);
    for number in 0..34 {
        assert_eq!(caller.delete(&format!("old-{number}")).unwrap().0, 200);
    }
    until("the end of the allowance", || limit_mib(&caller) == LIMIT_MIB);
}

#[test]
fn small_master_joins_only_if_the_state_fits_and_counts_until_it_is_removed() {
    require!(let Ok(cgroup) = MemoryCgroup::create(MEMORY_MIB), "root and the memory cgroup controller");
    let folder = tempfile::tempdir().unwrap();
    let large = Place::make(folder.path(), "large", "127.0.0.1", None);
    let mut leader = large.start_ready();
    let caller = large.caller();
    let own_limit = limit_mib(&caller);
    let kubeconfig = folder.path().join("kubeconfig");
    large.kubeconfig(&kubeconfig, &[&large.api]);
    let kubeconfig = kubeconfig.to_str().unwrap();
    let token = folder.path().join("token");
    std::fs::write(&token, barque(&["token", "create", "--role", "master", "--kubeconfig", kubeconfig])).unwrap();
    let small = Place::make(folder.path(), "small", "127.0.0.1", Some((&large.api, &token)));

    assert_eq!(fill(&caller, "large", 33), 33);
    let mut refused = start_in(&cgroup, &small);
    assert!(!refused.wait().success());
    assert!(refused.log().contains("the joining master has room for 30 MiB"), "{}", refused.log());

    for number in 0..15 {
        assert_eq!(caller.delete(&format!("large-{number}")).unwrap().0, 200);
    }
    let mut learner = start_ready_in(&cgroup, &small);
    until("the small master's limit on the large one", || limit_mib(&caller) == LIMIT_MIB);
    learner.kill();
    leader.stop();
    let _leader = large.start_ready();
    assert_eq!(limit_mib(&caller), LIMIT_MIB);

    barque(&["master", "remove", "small", "--kubeconfig", kubeconfig]);
    until("the large master's own limit", || limit_mib(&caller) == own_limit);
}
