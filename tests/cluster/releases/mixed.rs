//! Masters and agents of an earlier release beside today's. These tests need `BARQUE_RELEASED`.

use std::path::{Path, PathBuf};
use std::process::Command;

use client::{ListWatch, PatchKind, Reflector, RevisionFloor};
use harness::{Cluster, Master, Shape};
use network_model::view::{Slice, compact};
use nix::sys::signal::Signal;
use objects::policy_enforcement::CONDITION;
use serde_json::{Value, json};
use state::level::LEVEL;
use testkit::{PATIENCE, until};

use super::rolling::{Load, assert_cannot_return, follow, follower, replace, upgrade};
use super::{
    RELEASE_0_1_0, RELEASE_0_2_0, RELEASE_0_3_0, RELEASE_0_4_0, Release, SHAPE, ask, assert_intact, chain, level, run,
};
use crate::deployed::{BARQUE, Place, Running, barque, kubectl};

/// The program of an earlier release; `None` without `BARQUE_RELEASED`.
pub(super) fn program(release: Release, folder: &Path) -> Option<PathBuf> {
    let released = std::env::var_os("BARQUE_RELEASED")?;
    let packed = Path::new(&released).join(release.commit).join("barque.xz");
    let program = folder.join("barque");
    let file = std::fs::File::create(&program).expect("a file");
    let unpacked = Command::new("xz").arg("-dc").arg(&packed).stdout(file).status().expect("xz");
    assert!(unpacked.success(), "{}", packed.display());
    run(Command::new("chmod").arg("+x").arg(&program));
    Some(program)
}

/// Writes objects of several kinds, and lets the leader's duties write more.
fn write(cluster: &Cluster, round: &str) {
    let namespace = format!("round-{round}");
    cluster.kubectl(&["create", "namespace", &namespace]).expect("a namespace");
    let kubectl = |line: &str| {
        let words = ["-n", &namespace].into_iter().chain(line.split(' ')).collect::<Vec<_>>();
        cluster.kubectl(&words).unwrap_or_else(|error| panic!("{line}: {error}"));
    };
    kubectl("create secret generic key --from-literal=a=b");
    kubectl("create configmap settings --from-literal=a=b");
    kubectl("create deployment web --image=web:1 --replicas=3");
    kubectl("expose deployment web --port=80");
    kubectl("create poddisruptionbudget web --selector=app=web --min-available=1");
    kubectl("rollout status deployment web --timeout=60s");
    kubectl("scale deployment web --replicas=1");
    kubectl("delete configmap settings");
}

pub(super) fn master_pid(cluster: &Cluster, name: &str) -> i32 {
    until(name, || cluster.masters().ok()?.into_iter().find(|master| master.name == name && master.pid != 0)).pid
}

/// Replaces a master or an agent by one with an empty folder, which runs the cluster's program.
fn rejoin(cluster: &Cluster, name: &str, pid: i32) {
    cluster.signal(pid, Signal::SIGTERM).expect("a signal");
    cluster.ended(pid).expect("its end");
    std::fs::remove_dir_all(cluster.dir().join(name)).expect("its folder");
    cluster.up().expect("it joins");
}

/// [`rejoin`] for a master, until it votes.
fn rejoin_master(cluster: &Cluster, name: &str) {
    rejoin(cluster, name, master_pid(cluster, name));
    until("three masters again", || cluster.masters().is_ok_and(|masters| masters.len() == 3));
    cluster.tolerates(1).expect("it votes");
}

#[test]
fn release_0_1_0_cluster_is_upgraded_under_load_and_can_go_back() {
    let folder = tempfile::tempdir().expect("a folder");
    testkit::require!(let Some(old) = program(RELEASE_0_1_0, folder.path()), "BARQUE_RELEASED");
    let cluster = Cluster::for_failover(&old, SHAPE).expect("a cluster of that release");
    write(&cluster, "old");
    let load = Load::start(&cluster);

    // One master and one agent of today beside the others; then all, in the order that the command names.
    let cluster = cluster.with_program(Path::new(BARQUE));
    replace(&cluster, follower(&cluster).pid);
    replace(&cluster, cluster.nodes().expect("nodes")[0].pid);
    write(&cluster, "one");
    for (command, words) in [("master remove master-1", "cannot remove masters"), ("keys replace", "upgrade")] {
        let mut barque = Command::new(BARQUE);
        let output = barque.args(command.split(' ')).arg("--kubeconfig").arg(cluster.kubeconfig()).output();
        let output = output.expect("it runs");
        assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains(words), "{output:?}");
    }
    let first = load.chain(&cluster);
    let leader = cluster.leader().expect("a leader").name;
    let steps = follow(Path::new(BARQUE), &cluster);
    assert_eq!((steps.len(), &steps[1]), (4, &leader), "the leader is the last master: {steps:?}");
    write(&cluster, "new");
    assert_ne!(load.chain(&cluster), first);
    let plan = upgrade(Path::new(BARQUE), &cluster, "check").expect("a plan");
    assert!(plan["cluster"]["level"] == 1 && plan["next"]["step"] == "finish", "{plan}");

    // The way back, on what today's has written.
    let cluster = cluster.with_program(&old);
    for master in cluster.masters().expect("masters") {
        replace(&cluster, master.pid);
    }
    for node in cluster.nodes().expect("nodes") {
        replace(&cluster, node.pid);
    }
    write(&cluster, "back");
    load.chain(&cluster);

    // Forward again, and this time the upgrade is finished.
    let cluster = cluster.with_program(Path::new(BARQUE));
    assert_eq!(follow(Path::new(BARQUE), &cluster).len(), 6);
    let finished = upgrade(Path::new(BARQUE), &cluster, "finish").expect("a level that all know");
    assert!(finished["before"] == 1 && finished["level"] == LEVEL, "{finished}");
    load.chain(&cluster);
    assert_intact(&cluster, "barque_state_comparisons_total");
    let cluster = assert_cannot_return(cluster, &old, Path::new(BARQUE));
    load.end(&cluster);
    chain(&cluster);
    for round in ["old", "one", "new", "back"] {
        // The last round may still be scaling down.
        let namespace = format!("round-{round}");
        let one_runs = cluster.wait(&format!("one running pod in {namespace}"), PATIENCE, || {
            let phases =
                cluster.kubectl(&["get", "pods", "-n", &namespace, "-o", "jsonpath={.items[*].status.phase}"])?;
            if phases == "Running" { Ok(Some(())) } else { Err(harness::Error::Answer(phases)) }
        });
        one_runs.expect("its Deployment has one replica");
    }
}

#[test]
fn release_0_2_0_masters_and_agents_lead_follow_and_join_beside_new_ones() {
    let folder = tempfile::tempdir().expect("a folder");
    testkit::require!(let Some(old) = program(RELEASE_0_2_0, folder.path()), "BARQUE_RELEASED");
    let new = Path::new(BARQUE);
    let cluster = Cluster::for_failover(&old, Shape { nodes: 2, ..SHAPE }).expect("a cluster of that release");
    let load = Load::start(&cluster);

    // A new master joins two old ones, and one agent is new.
    let cluster = cluster.with_program(new);
    rejoin_master(&cluster, "master-3");
    replace(&cluster, cluster.nodes().expect("nodes")[0].pid);
    write(&cluster, "one");
    load.chain(&cluster);
    // An old leader would close the connection at a lookup of usage.
    let node_metrics = ["--context", "master-3", "get", "nodes.v1.metrics.k8s.io", "-o", "name"];
    cluster.kubectl(&node_metrics).expect("a list, also under an old leader");

    // All masters are new, and then an old one joins them.
    for name in ["master-1", "master-2"] {
        replace(&cluster, master_pid(&cluster, name));
        let log = std::fs::read_to_string(cluster.dir().join(name).join("log")).expect("its log");
        assert!(!log.contains("/barque/v1/usage"), "{name} has denied a usage report: {log}");
    }
    until("the usage of the new agent alone", || {
        cluster.kubectl(&node_metrics).is_ok_and(|names| names.lines().count() == 1)
    });
    let cluster = cluster.with_program(&old);
    rejoin_master(&cluster, "master-2");
    write(&cluster, "two");
    load.chain(&cluster);

    // The way back, on what the new ones have written.
    for name in ["master-1", "master-3"] {
        replace(&cluster, master_pid(&cluster, name));
    }
    replace(&cluster, cluster.nodes().expect("nodes")[0].pid);
    write(&cluster, "back");
    load.chain(&cluster);

    let cluster = cluster.with_program(new);
    finish_with_old_agents(&cluster);
    load.chain(&cluster);
    let cluster = assert_cannot_return(cluster, &old, new);
    load.end(&cluster);
    chain(&cluster);
}

/// Upgrades the masters of a cluster with a NetworkPolicy, finishes the upgrade, and then upgrades one of two agents.
/// That one was new before, so its Node still has the condition that it wrote then.
fn finish_with_old_agents(cluster: &Cluster) {
    let new = Path::new(BARQUE);
    let policy = cluster.dir().join("policy.json");
    let deny = json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
        "metadata": {"name": "deny"}, "spec": {"podSelector": {}}});
    std::fs::write(&policy, deny.to_string()).expect("a file");
    cluster.kubectl(&["create", "-f", &policy.to_string_lossy()]).expect("a policy");
    let check = || until("a plan", || upgrade(new, cluster, "check"))["networkPolicies"].take();
    let expected = json!({"pending": ["default/deny"], "oldAgents": ["node-1", "node-2"], "failingNodes": []});
    until("both agents to be listed", || Some(check()).filter(|seen| *seen != expected).map_or(Ok(()), Err));
    let text = until("the plan as text", || {
        let output = Command::new(new).args(["upgrade", "check", "--kubeconfig"]).arg(cluster.kubeconfig()).output();
        String::from_utf8(output.ok()?.stdout).ok().filter(|text| text.contains("Next:"))
    });
    assert!(text.starts_with("These NetworkPolicies") && text.contains("\n  default/deny\n"), "{text}");

    for name in ["master-1", "master-2", "master-3"] {
        replace(cluster, master_pid(cluster, name));
    }
    let reasons = || {
        let path = format!("jsonpath={{.items[*].status.conditions[?(@.type=='{CONDITION}')].reason}}");
        cluster.kubectl(&["get", "nodes", "-o", &path]).unwrap_or_else(|error| error.to_string())
    };
    assert!(!reasons().contains("AgentTooOld"), "nothing is enforced yet");
    let finished = until("the end of the upgrade", || upgrade(new, cluster, "finish"));
    assert!(finished["level"] == LEVEL && finished["networkPolicies"] == expected, "{finished}");
    until("the leader to mark both agents", || reasons() == "AgentTooOld AgentTooOld");
    replace(cluster, cluster.nodes().expect("nodes")[0].pid);
    until("the upgraded agent to clear its condition", || reasons() == "Supported AgentTooOld");
    assert_eq!(check(), json!({"pending": [], "oldAgents": ["node-2"], "failingNodes": []}));
}

#[test]
fn release_0_3_0_masters_and_agents_lead_follow_and_join_beside_new_ones_with_equal_journals() {
    let folder = tempfile::tempdir().expect("a folder");
    testkit::require!(let Some(old) = program(RELEASE_0_3_0, folder.path()), "BARQUE_RELEASED");
    let new = Path::new(BARQUE);
    let cluster = Cluster::for_failover(&old, Shape { nodes: 2, ..SHAPE }).expect("a cluster of that release");
    let load = Load::start(&cluster);

    let master = cluster.dir().join("master-1");
    let of_administrator =
        harness::fixture::run(Command::new(&old).args(["kubeconfig", "--servers", "127.0.0.1:1", "--dir"]).arg(master))
            .expect("a kubeconfig");
    let issued_by_old =
        [cluster.administer("kubeconfig --user alice --role view").expect("a kubeconfig"), of_administrator];

    // A new master and a new agent join under an old leader. Then the others are upgraded.
    let cluster = cluster.with_program(new);
    assert_undelete_refuses_to_omit_a_claim(new, &cluster);
    join_master_and_agent(&cluster, env!("CARGO_PKG_VERSION"));
    write(&cluster, "one");
    assert_masters_agree(&cluster, &load);
    assert_access_needs_a_finished_upgrade(&cluster);
    assert_eq!(follow(new, &cluster).len(), 3, "two masters and an agent differ in their release alone");
    undelete_settings(new, &cluster, "one");

    let plan = until("a plan", || upgrade(new, &cluster, "check"));
    assert_eq!(plan["next"]["step"], "finish", "{plan}");
    assert_access_needs_a_finished_upgrade(&cluster);

    // An old master and an old agent join under a new leader. Then the others go back, on what they have written.
    let cluster = cluster.with_program(&old);
    join_master_and_agent(&cluster, RELEASE_0_3_0.version);
    write(&cluster, "two");
    assert_masters_agree(&cluster, &load);
    assert_eq!(follow(&old, &cluster).len(), 3);
    undelete_settings(&old, &cluster, "two");
    assert_masters_agree(&cluster, &load);
    assert_eq!(level(&cluster.kubeconfig()), RELEASE_0_3_0.level);

    // Forward again. At the next level the masters compare states that both releases have written.
    let cluster = cluster.with_program(new);
    follow(new, &cluster);
    let finished = until("the end of the upgrade", || upgrade(new, &cluster, "finish"));
    assert!(finished["before"] == RELEASE_0_3_0.level && finished["level"] == LEVEL, "{finished}");
    assert_intact(&cluster, "barque_state_comparisons_total");
    let cluster = assert_cannot_return(cluster, &old, new);
    load.end(&cluster);
    assert_unknown_certificates_are_revoked(&cluster, &issued_by_old);
}

#[test]
fn api_name_is_stored_by_release_0_4_0_and_served_after_the_upgrade() {
    const ADD: &str = "api-name add api.example.test";
    let folder = tempfile::tempdir().expect("a folder");
    testkit::require!(let Some(old) = program(RELEASE_0_4_0, folder.path()), "BARQUE_RELEASED");
    let new = Path::new(BARQUE);
    let cluster = Cluster::for_failover(&old, Shape { nodes: 1, ..SHAPE }).expect("a cluster of that release");
    let cluster = cluster.with_program(new);
    let refusal = cluster.administer(ADD).expect_err("no master knows the names").to_string();
    assert!(refusal.contains("upgrade them first"), "{refusal}");
    let serves = |master: &str| {
        let name = "--tls-server-name=api.example.test";
        cluster.kubectl(&["--context", master, name, "get", "--raw", "/livez"]).is_ok()
    };
    let tls_server_name = || {
        let issued = cluster.administer("kubeconfig --user alice --role view").expect("a kubeconfig");
        let first = client::Kubeconfig::parse(&issued).expect("a kubeconfig").servers.remove(0);
        assert_eq!(first.address.host(), "api.example.test");
        first.tls_server_name
    };

    // The gateway leads to the old leader, so the command has to find the upgraded follower.
    let upgraded = follower(&cluster);
    replace(&cluster, upgraded.pid);
    cluster.tolerates(1).expect("it votes");
    let report = ask(new, &cluster.kubeconfig(), ADD).expect("the upgraded master takes the name");
    for master in report["masters"].as_array().expect("masters") {
        let name = master["name"].as_str().expect("a name");
        assert_eq!(master["certificate"], if name == upgraded.name { "current" } else { "unsupported" }, "{report}");
        assert_eq!(serves(name), name == upgraded.name, "{name}");
    }
    assert_eq!(tls_server_name().as_deref(), Some("kubernetes"));
    chain(&cluster);

    follow(new, &cluster);
    for master in cluster.masters().expect("masters") {
        assert!(serves(&master.name), "{}", master.name);
    }
    assert_eq!(tls_server_name(), None);
}

#[test]
fn release_0_4_0_masters_and_agents_work_beside_new_ones_with_equal_states_and_one_backup_store() {
    let folder = tempfile::tempdir().expect("a folder");
    testkit::require!(let Some(old) = program(RELEASE_0_4_0, folder.path()), "BARQUE_RELEASED");
    let new = Path::new(BARQUE);
    let cluster = Cluster::for_failover(&old, Shape { nodes: 2, ..SHAPE }).expect("a cluster of that release");
    let load = Load::start(&cluster);
    start_database_with_backups(&cluster, folder.path());
    back_up_rows(&cluster, "written by the old release");
    let issued = cluster.administer("kubeconfig --user alice --role view").expect("a kubeconfig");
    cluster.administer("revoke user/alice").expect("a revocation");

    // A new master and a new agent join under an old leader. Then the others are upgraded.
    let cluster = cluster.with_program(new);
    join_master_and_agent(&cluster, env!("CARGO_PKG_VERSION"));
    write(&cluster, "one");
    assert_masters_agree(&cluster, &load);
    assert_intact(&cluster, "barque_state_comparisons_total");
    assert_user_is_removed_before_level_4(&cluster);
    assert_eq!(follow(new, &cluster).len(), 3, "two masters and an agent differ in their release alone");
    undelete_settings(new, &cluster, "one");
    assert_is_revoked(&cluster, &issued, "alice");
    assert_eq!(restore_rows(&cluster), "written by the old release");
    back_up_rows(&cluster, "written by the new release");

    // An old master and an old agent join under a new leader. Then the others go back, on what they have written.
    let cluster = cluster.with_program(&old);
    join_master_and_agent(&cluster, RELEASE_0_4_0.version);
    write(&cluster, "two");
    assert_masters_agree(&cluster, &load);
    assert_intact(&cluster, "barque_state_comparisons_total");
    assert_eq!(follow(&old, &cluster).len(), 3);
    undelete_settings(&old, &cluster, "two");
    assert_is_revoked(&cluster, &issued, "alice");
    assert_eq!(restore_rows(&cluster), "written by the new release");
    assert_eq!(level(&cluster.kubeconfig()), RELEASE_0_4_0.level);

    // Forward again, to the end of the upgrade.
    let cluster = cluster.with_program(new);
    assert_eq!(follow(new, &cluster).len(), 5);
    let finished = until("the end of the upgrade", || upgrade(new, &cluster, "finish"));
    assert!(finished["before"] == RELEASE_0_4_0.level && finished["level"] == LEVEL, "{finished}");
    assert_intact(&cluster, "barque_state_comparisons_total");
    let cluster = assert_cannot_return(cluster, &old, new);
    load.end(&cluster);
    chain(&cluster);
}

/// Starts the pod `db-0` with a claim, and enables backups to a directory below `folder`. The pod runs on node-2,
/// because [`join_master_and_agent`] empties the folder of node-1.
fn start_database_with_backups(cluster: &Cluster, folder: &Path) {
    let labels = json!({"app": "db"});
    let claim = json!({"metadata": {"name": "data", "annotations": {"backup.barque/schedule": "never"}},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "16Mi"}}}});
    let container = json!({"name": "db", "image": "db:1", "volumeMounts": [{"name": "data", "mountPath": "/data"}]});
    let pod = json!({"containers": [container], "nodeSelector": {"kubernetes.io/hostname": "node-2"}});
    let set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"}, "spec": {
        "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod},
        "volumeClaimTemplates": [claim]}});
    let [manifest, store, recovery] = ["db.json", "store", "recovery.json"].map(|name| folder.join(name));
    std::fs::write(&manifest, set.to_string()).expect("a manifest");
    cluster.kubectl(&["create", "-f", &manifest.to_string_lossy()]).expect("a StatefulSet");
    std::fs::create_dir(&store).expect("a directory");
    let enable = format!("backup enable {} --recovery-file {} --drill-days 0", store.display(), recovery.display());
    cluster.administer(&enable).expect("a store");
}

/// The path of a file on the volume of `db-0`, once that pod runs.
fn rows_file(cluster: &Cluster) -> PathBuf {
    let phase = ["get", "pod/db-0", "-o", "jsonpath={.status.phase}"];
    until("the pod db-0", || cluster.kubectl(&phase).is_ok_and(|phase| phase == "Running"));
    let volume = cluster.kubectl(&["get", "pvc/data-db-0", "-o", "jsonpath={.spec.volumeName}"]).expect("a volume");
    cluster.dir().join("node-2/agent/volumes").join(volume).join("data/rows")
}

/// Writes rows, backs them up, and overwrites them.
fn back_up_rows(cluster: &Cluster, rows: &str) {
    let file = rows_file(cluster);
    std::fs::write(&file, rows).expect("a file");
    cluster.administer("backup now pvc/data-db-0 -n default").expect("a backup");
    std::fs::write(&file, "not backed up").expect("a file");
}

fn restore_rows(cluster: &Cluster) -> String {
    cluster.administer("restore pvc/data-db-0 -n default --again --yes").expect("a restore");
    std::fs::read_to_string(rows_file(cluster)).expect("the restored file")
}

fn assert_access_needs_a_finished_upgrade(cluster: &Cluster) {
    for line in
        ["revoke user/alice", "auth oidc --issuer https://127.0.0.1:1 --client-id c", "dashboard enable --host d"]
    {
        let refusal = cluster.administer(line).expect_err(line).to_string();
        assert!(refusal.contains("run `barque upgrade finish`"), "{refusal}");
    }

    // Such a cluster cannot revoke, but a removal still ends the role.
    cluster.administer("user add bob --role view --replace").expect("a kubeconfig");
    cluster.administer("user renew bob").expect("a kubeconfig");
    let refusal = cluster.administer("user remove bob").expect_err("a valid certificate").to_string();
    for words in ["Removed the role view", "STILL VALID", "run `barque upgrade finish`"] {
        assert!(refusal.contains(words), "{refusal}");
    }
}

/// For a cluster that has masters of release 0.4.0.
fn assert_user_is_removed_before_level_4(cluster: &Cluster) {
    let issued = cluster.administer("user add bob --role view").expect("a kubeconfig");
    let refusal = cluster.administer("user remove bob --issued").expect_err("an unfinished upgrade").to_string();
    assert!(refusal.contains("run `barque upgrade finish`"), "{refusal}");
    cluster.administer("user renew bob").expect("the refusal has changed nothing");

    let removed = cluster.administer("user remove bob").expect("a removal");
    assert!(removed.contains("Removed the role view"), "{removed}");
    assert_is_revoked(cluster, &issued, "bob");
}

/// The kubeconfigs are those of alice and of an administrator, which were never used.
fn assert_unknown_certificates_are_revoked(cluster: &Cluster, kubeconfigs: &[String; 2]) {
    let listed = cluster.administer("access").expect("a list");
    assert!(listed.contains("Users with roles but no known credential: alice."), "{listed}");
    for (kubeconfig, user) in kubeconfigs.iter().zip(["alice", "admin"]) {
        cluster.administer(&format!("revoke user/{user} --force")).expect("a revocation");
        assert_is_revoked(cluster, kubeconfig, user);
    }
}

/// Asserts that the cluster refuses the certificate in the text of a user's kubeconfig.
fn assert_is_revoked(cluster: &Cluster, kubeconfig: &str, user: &str) {
    let own = client::Kubeconfig::load(&cluster.kubeconfig()).expect("a file");
    let credential = client::Kubeconfig::parse(kubeconfig).expect("a kubeconfig").credential;
    let path = cluster.dir().join("old");
    client::Kubeconfig { credential, ..own }.save(&path).expect("a file");
    let refusal = format!("{:?}", kubectl(&path, "get --raw /api"));
    assert!(refusal.contains(&format!("the certificate of {user} was revoked")), "{refusal}");
}

/// Its log entry is above that release's limit for a message, so only a lone master could commit it.
#[test]
fn oversized_event_that_release_0_3_0_accepted_replicates_after_the_upgrade() {
    let folder = tempfile::tempdir().expect("a folder");
    testkit::require!(let Some(old) = program(RELEASE_0_3_0, folder.path()), "BARQUE_RELEASED");
    let [kubeconfig, token, manifest] = ["kubeconfig", "token", "event.json"].map(|name| folder.path().join(name));
    let first = Place::make(folder.path(), "a", "127.0.0.1", None);
    let mut running = Running::start(Command::new(old).args(first.arguments()), first.log());
    first.ready(&mut running);
    first.kubeconfig(&kubeconfig, &[&first.api]);
    let component = "x".repeat(1_450_000);
    let event = json!({"apiVersion": "v1", "kind": "Event", "metadata": {"name": "large"},
        "involvedObject": {"namespace": "default"}, "reportingComponent": component});
    std::fs::write(&manifest, event.to_string()).expect("a file");
    let create = format!("create --raw /api/v1/namespaces/default/events -f {}", manifest.display());
    kubectl(&kubeconfig, &create).expect("that release accepts it");
    running.stop();

    let _upgraded = first.start_ready();
    let create = ["token", "create", "--role", "master", "--kubeconfig", &kubeconfig.to_string_lossy()];
    std::fs::write(&token, barque(&create)).expect("a file");
    let second = Place::make(folder.path(), "b", "127.0.0.1", Some((&first.api, &token)));
    let _joined = second.start_ready();
    let caller = second.caller();
    let (code, stored) = until("an answer", || {
        caller.get("/api/v1/namespaces/default/events/large").filter(|(code, _)| [200, 404].contains(code))
    });
    assert!(code == 200 && stored.contains(&component), "{code}");
}

/// Lets a follower and an agent join again with the cluster's program, and waits until they alone have its `version`.
fn join_master_and_agent(cluster: &Cluster, version: &str) {
    // Not the founder, whose configuration names nobody to join.
    let master = if cluster.leader().expect("a leader").name == "master-3" { "master-2" } else { "master-3" };
    rejoin_master(cluster, master);
    let node = cluster.nodes().expect("nodes").remove(0);
    rejoin(cluster, &node.name, node.pid);
    until(&format!("{master} and {} alone to run {version}", node.name), || {
        let plan = upgrade(Path::new(BARQUE), cluster, "check")?;
        let all = ["masters", "nodes"].into_iter().flat_map(|role| plan["cluster"][role].as_array().expect("a list"));
        let names: Vec<&str> = all.filter(|it| it["version"] == version).filter_map(|it| it["name"].as_str()).collect();
        if names == [master, node.name.as_str()] { Ok(()) } else { Err(plan.to_string()) }
    });
}

/// Asserts that the masters have the same chain, and that each shows the same changes from its own journal.
fn assert_masters_agree(cluster: &Cluster, load: &Load) {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let query = json!({"limit": 500, "diffs": true});
    let journal = |master: &Master| -> Result<Vec<Value>, harness::Error> {
        let client = cluster.master_client(&master.name)?;
        let history = runtime.block_on(client.create("/barque/v1/history", &query))?;
        Ok(history["changes"].as_array().expect("changes").clone())
    };
    let equal_journals = || -> Result<(), harness::Error> {
        let journals = cluster.masters()?.iter().map(journal).collect::<Result<Vec<_>, _>>()?;
        assert!(journals.iter().all(|changes| !changes.is_empty()), "a master has no journal");
        let Some(other) = journals.iter().find(|other| **other != journals[0]) else { return Ok(()) };
        let first = journals[0].iter().zip(other).find(|(one, other)| one != other);
        Err(harness::Error::Answer(format!(
            "{} and {} changes; these differ: {first:?}",
            journals[0].len(),
            other.len()
        )))
    };
    load.paused(|| {
        chain(cluster);
        until("equal journals", equal_journals);
    });
}

/// Brings back the ConfigMap that [`write()`] has deleted in a round.
fn undelete_settings(program: &Path, cluster: &Cluster, round: &str) {
    let namespace = format!("--namespace=round-{round}");
    let line = format!("undelete configmap/settings {namespace}");
    ask(program, &cluster.kubeconfig(), &line).expect("the journal has its content");
    let value = cluster.kubectl(&["get", "configmap", "settings", &namespace, "-o", "jsonpath={.data.a}"]);
    assert_eq!(value.expect("it is back"), "b");
}

/// Masters of release 0.3.0 restore a StatefulSet without the claims that were deleted separately.
fn assert_undelete_refuses_to_omit_a_claim(program: &Path, cluster: &Cluster) {
    let labels = json!({"app": "db"});
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}});
    let pod = json!({"containers": [{"name": "db", "image": "db:1"}], "nodeSelector": {"disk": "none"}});
    let set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"}, "spec": {
        "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}]}});
    let file = cluster.dir().join("db.json");
    std::fs::write(&file, set.to_string()).expect("a manifest");
    cluster.kubectl(&["create", "-f", &file.to_string_lossy()]).expect("a StatefulSet");
    until("its claim", || cluster.kubectl(&["get", "pvc/data-db-0"]).is_ok());
    cluster.kubectl(&["delete", "statefulset/db", "pvc/data-db-0"]).expect("their deletion");

    let mut undelete = Command::new(program);
    let output = undelete.args(["undelete", "statefulset/db", "--kubeconfig"]).arg(cluster.kubeconfig()).output();
    let output = output.expect("it runs");
    let is_named = String::from_utf8_lossy(&output.stdout).contains("default/data-db-0 would be empty");
    assert!(!output.status.success() && is_named, "{output:?}");
    assert!(cluster.kubectl(&["get", "statefulset/db"]).is_err());
}

#[test]
fn image_import_names_each_missing_step_of_the_upgrade() {
    let folder = tempfile::tempdir().expect("a folder");
    testkit::require!(let Some(old) = program(RELEASE_0_4_0, folder.path()), "BARQUE_RELEASED");
    let new = Path::new(BARQUE);
    let shape = Shape { masters: 1, nodes: 2, ..SHAPE };
    let cluster = Cluster::start(&old, shape).expect("a cluster of that release").with_program(new);
    let archive = folder.path().join("app.tar");
    std::fs::write(&archive, testkit::images::TestImage::new("app").archive(&["app:1"])).expect("a file");
    let import = || cluster.administer(&format!("image import {}", archive.display()));
    let assert_refused = |words: &str| {
        let refusal = import().expect_err(words).to_string();
        assert!(refusal.contains(words), "{refusal}");
    };

    assert_refused("this master is too old");
    replace(&cluster, master_pid(&cluster, "master-1"));
    assert_refused("need a finished upgrade");
    until("the end of the upgrade", || upgrade(new, &cluster, "finish"));
    assert_refused("upgrade Barque on the nodes");

    let nodes = cluster.nodes().expect("nodes");
    replace(&cluster, nodes[0].pid);
    let output = until("an import to the upgraded node", import);
    assert!(output.contains(&format!("cannot use imported images on {}:", nodes[1].name)), "{output}");
}

#[test]
fn compact_watch_resumes_without_a_list_while_masters_are_upgraded_and_taken_back() {
    let folder = tempfile::tempdir().expect("a folder");
    testkit::require!(let Some(old) = program(RELEASE_0_4_0, folder.path()), "BARQUE_RELEASED");
    let mut cluster = Cluster::start(&old, Shape { nodes: 1, ..SHAPE }).expect("a cluster of that release");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let _entered = runtime.enter();
    let client = cluster.masters_client().expect("a client");
    let slices = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";
    let query = format!("fieldSelector=metadata.name%3Dweb&{}={}", compact::PARAMETER, compact::VERSION);
    let source = ListWatch { path: format!("{slices}?{query}"), floor: RevisionFloor::default() };
    let slice = json!({"metadata": {"name": "web"}, "addressType": "IPv4", "endpoints": []});
    runtime.block_on(client.create(slices, &slice)).expect("an EndpointSlice");

    // The slice, the number of events since the last list, and whether the last of them was compact.
    let decode = |object: Value, last: Option<&(Slice, u8, bool)>| {
        let slice = compact::decode_slice(&object, last.map(|(slice, ..)| slice))?;
        Ok((slice, last.map_or(0, |(_, events, _)| events + 1), object.get("compact").is_some()))
    };
    let reflector = Reflector::start_incremental(client.clone(), source, &base::Stopping::never(), decode);
    assert!(runtime.block_on(reflector.synced()));

    let mut endpoints = Vec::new();
    for (program, expects_compact) in [(Path::new(BARQUE), true), (old.as_path(), false)] {
        cluster = cluster.with_program(program);
        for master in ["master-1", "master-2", "master-3"] {
            replace(&cluster, master_pid(&cluster, master));
            endpoints.push(json!({"addresses": [format!("10.0.0.{}", endpoints.len() + 1)]}));
            let patch = json!({"endpoints": endpoints});
            let written = runtime.block_on(client.patch(&format!("{slices}/web"), PatchKind::Merge, &patch));
            let expected = Slice::read(&written.expect("a change"));
            let seen = until("the change", || reflector.get("default/web").filter(|seen| seen.0 == expected));
            assert_eq!(usize::from(seen.1), endpoints.len(), "the reflector has listed again");
        }
        assert_eq!(reflector.get("default/web").expect("the slice").2, expects_compact);
    }
}
