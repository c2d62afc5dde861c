//! Which workloads the tracker calls down, when, and in which words.

use jiff::{SignedDuration, Timestamp};

use super::*;
use crate::outages::{NAMED_MAX, Tracker, WorkloadFacts};

const OF_DEPLOYMENT: Option<(&str, &str, &str)> = Some(("apps/v1", "Deployment", "web"));
const OF_SET: Option<(&str, &str, &str)> = Some(("apps/v1", "ReplicaSet", "web-1"));

/// A cluster with a clock, whose tracker is updated every second.
struct Timeline {
    state: State,
    writes: u64,
    tracker: Tracker,
    now: Timestamp,
}

impl Timeline {
    /// Starts with the Deployment `web`, which is scaled to zero.
    fn new() -> Self {
        let set = object("apps/v1", "ReplicaSet", "web-1", OF_DEPLOYMENT, json!({"spec": {"replicas": 1}}));
        let state = state([ready_node("a"), set, deployment(0, json!({}))]);
        let now = "2026-01-01T01:00:00Z".parse().unwrap();
        let mut timeline = Self { state, writes: 1, tracker: Tracker::default(), now };
        timeline.wait(1);
        timeline
    }

    /// Starts with one ready pod of `web`.
    fn serving() -> Self {
        let mut timeline = Self::new();
        timeline.set_pod(&ready(), 1);
        timeline.wait(1);
        timeline
    }

    fn put(&mut self, value: &Value) {
        let text = |pointer: &str| value.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
        let kind = kind::by_kind(text("/apiVersion"), text("/kind")).unwrap();
        let key = Key::new(kind.resource(), text("/metadata/namespace"), text("/metadata/name"));
        let changes = vec![Change::Put { key, object: Arc::new(Object::new(kind, value).unwrap()) }];
        self.writes += 1;
        let id = RequestId(self.writes.into());
        let origin = Origin::Client("test".into());
        let transaction = Transaction { id, origin, at_ms: 0, preconditions: Vec::new(), changes };
        self.state.apply(self.writes, &Command::Transact(vec![transaction])).unwrap();
    }

    /// Writes the status of the only pod of `web`, and the Deployment's number of ready pods.
    fn set_pod(&mut self, status: &Value, ready: usize) {
        self.put(&pod("p", OF_SET, "a", status));
        self.put(&deployment(1, json!({"replicas": 1, "updatedReplicas": 1, "readyReplicas": ready})));
    }

    /// Lets time pass, and returns for how many of these seconds a workload was down.
    fn wait(&mut self, seconds: usize) -> usize {
        let mut down_seconds = 0;
        for _ in 0..seconds {
            self.now += SignedDuration::from_secs(1);
            self.tracker.update(&self.state, &Administrator::default(), self.now);
            down_seconds += usize::from(!self.tracker.down_since().is_empty());
        }
        down_seconds
    }

    fn facts(&self) -> WorkloadFacts {
        self.tracker.facts().unwrap()
    }

    fn why(&self, object: Option<&str>) -> Vec<Cause> {
        let caller = Administrator::default();
        let down_since = self.tracker.down_since();
        let view = Inspector::new(&self.state, &[], &caller, &caller, self.now).with_outages(&down_since);
        let report = why(&view, &Question { object: object.map(str::to_owned), ..Question::default() }).unwrap();
        let problems = report.findings.iter().filter(|finding| finding.severity == Severity::Problem);
        problems.map(|finding| finding.cause).collect()
    }

    /// The status of a pod whose container has just started, and is not ready.
    fn starting(&self) -> Value {
        let container = json!({"name": "main", "ready": false, "state": {"running": {"startedAt": self.now}}});
        json!({"phase": "Running", "containerStatuses": [container]})
    }

    /// The status of a pod whose container has crashed after 30 s, and is ready again or waits for its restart.
    fn crashed(&self, restarts: u32, is_ready: bool) -> Value {
        let began = self.now - SignedDuration::from_secs(30);
        let exit = json!({"exitCode": 1, "startedAt": began, "finishedAt": self.now, "message": "hunter2"});
        let state = if is_ready {
            json!({"running": {"startedAt": self.now}})
        } else {
            json!({"waiting": {"reason": "CrashLoopBackOff"}})
        };
        let container = json!({
            "name": "main", "ready": is_ready, "restartCount": restarts, "state": state, "lastState": {"terminated": exit},
        });
        let condition = json!({"type": "Ready", "status": if is_ready { "True" } else { "False" }});
        json!({"phase": "Running", "conditions": [condition], "containerStatuses": [container]})
    }
}

fn deployment(replicas: usize, status: Value) -> Value {
    object("apps/v1", "Deployment", "web", None, json!({"spec": {"replicas": replicas}, "status": status}))
}

fn waiting(reason: &str, message: &str) -> Value {
    let container = json!({"name": "main", "state": {"waiting": {"reason": reason, "message": message}}});
    json!({"phase": "Pending", "containerStatuses": [container]})
}

#[test]
fn loss_of_the_last_pod_is_an_outage_that_why_reports_even_without_a_cause() {
    let mut timeline = Timeline::serving();
    timeline.set_pod(&timeline.starting(), 0);
    assert_eq!(timeline.wait(10), 0);
    assert_eq!(timeline.why(None), []);
    assert_eq!(timeline.wait(1), 1);
    assert_eq!(timeline.facts().down.named[0].workload.to_string(), "Deployment default/web");
    assert_eq!(timeline.why(None), [], "only a notice at first");
    assert_eq!(timeline.wait(45), 45);
    assert_eq!(timeline.why(None), [Cause::Down]);
    assert_eq!(timeline.why(Some("deployment/web")), [Cause::Down]);

    timeline.set_pod(&ready(), 1);
    assert_eq!(timeline.why(None), [], "before the tracker has seen the recovery");
    assert_eq!(timeline.wait(1), 0);
}

#[test]
fn outage_on_a_dead_node_has_that_cause() {
    let mut timeline = Timeline::serving();
    timeline.put(&node("a", &json!({}), &[("Ready", "Unknown")]));
    timeline.set_pod(&timeline.starting(), 0);
    timeline.wait(11);
    let explanation = timeline.facts().down.named[0].explanation.clone().unwrap();
    assert!(explanation.cause.contains("Node a is not Ready"), "{explanation:?}");
    assert_eq!(timeline.why(None), [Cause::NodeNotReady]);
}

#[test]
fn harmless_remark_is_not_given_as_the_cause_of_an_outage() {
    let database = |ready: usize| {
        let status = json!({"replicas": 1, "updatedReplicas": 1, "readyReplicas": ready});
        object(
            "apps/v1",
            "StatefulSet",
            "db",
            None,
            json!({"spec": {"replicas": 1, "serviceName": "db"}, "status": status}),
        )
    };
    let owner = Some(("apps/v1", "StatefulSet", "db"));
    let mut timeline = Timeline::new();
    // Its pods have no DNS names, because the Service does not exist.
    timeline.put(&database(1));
    timeline.put(&pod("db-0", owner, "a", &ready()));
    timeline.wait(1);
    let mut restarting = waiting("ContainerCreating", "");
    restarting["phase"] = json!("Running");
    restarting["conditions"] = json!([{"type": "PodReadyToStartContainers", "status": "True"}]);
    timeline.put(&pod("db-0", owner, "a", &restarting));
    timeline.put(&database(0));
    timeline.wait(11);
    let explanation = timeline.facts().down.named[0].explanation.clone().unwrap();
    assert!(explanation.cause.ends_with("is starting."), "{explanation:?}");
}

#[test]
fn slow_start_is_an_outage_only_after_ten_minutes_and_a_failing_one_after_45_seconds() {
    let mut slow = Timeline::new();
    slow.set_pod(&slow.starting(), 0);
    assert_eq!([slow.wait(600), slow.wait(1)], [0, 1]);

    let mut failing = Timeline::new();
    failing.set_pod(&waiting("ImagePullBackOff", "not found"), 0);
    assert_eq!([failing.wait(45), failing.wait(1)], [0, 1]);
}

#[test]
fn start_with_a_failing_readiness_probe_is_an_outage_after_three_minutes() {
    let mut timeline = Timeline::new();
    let mut probed = pod("p", OF_SET, "a", &timeline.starting());
    probed["spec"]["containers"][0]["readinessProbe"] = json!({"tcpSocket": {"port": 80}});
    timeline.set_pod(&timeline.starting(), 0);
    timeline.put(&probed);
    assert_eq!(timeline.wait(180), 0);
    assert_eq!(timeline.why(None), [Cause::NotReady]);
    assert!(timeline.wait(10) > 0);
}

#[test]
fn quick_restart_is_no_outage_even_after_earlier_ones() {
    let mut timeline = Timeline::serving();
    timeline.set_pod(&timeline.crashed(4, false), 0);
    timeline.wait(2);
    timeline.set_pod(&timeline.crashed(5, true), 1);
    assert_eq!(timeline.wait(200), 0);
}

#[test]
fn rollout_that_replaces_the_only_pod_is_no_outage_but_a_loss_is_for_every_kind() {
    for (api_version, kind, [current, updated, ready]) in [
        ("apps/v1", "Deployment", ["replicas", "updatedReplicas", "readyReplicas"]),
        ("apps/v1", "StatefulSet", ["replicas", "updatedReplicas", "readyReplicas"]),
        ("apps/v1", "DaemonSet", ["currentNumberScheduled", "updatedNumberScheduled", "numberReady"]),
        ("apps/v1", "ReplicaSet", ["replicas", "updatedReplicas", "readyReplicas"]),
        ("v1", "ReplicationController", ["replicas", "updatedReplicas", "readyReplicas"]),
    ] {
        let with_pods = |updated_pods: usize, ready_pods: usize| {
            let mut fields = json!({"status": {current: 1, updated: updated_pods, ready: ready_pods}});
            match kind {
                "DaemonSet" => fields["status"]["desiredNumberScheduled"] = json!(1),
                _ => fields["spec"] = json!({"replicas": 1}),
            }
            object(api_version, kind, "app", None, fields)
        };
        let mut timeline = Timeline::new();
        timeline.put(&with_pods(1, 1));
        timeline.put(&with_pods(1, 0));
        assert_eq!(timeline.wait(11), 1, "{kind}");
        if kind.starts_with("Replica") {
            continue;
        }

        let mut timeline = Timeline::new();
        timeline.put(&with_pods(0, 1));
        timeline.put(&with_pods(1, 0));
        assert_eq!(timeline.wait(40), 0, "{kind}");
    }
}

#[test]
fn scaling_to_zero_is_no_outage_and_ends_one() {
    let mut timeline = Timeline::serving();
    timeline.set_pod(&timeline.starting(), 0);
    assert_eq!(timeline.wait(11), 1);
    timeline.put(&deployment(0, json!({})));
    assert_eq!(timeline.wait(700), 0);
}

#[test]
fn crash_loop_is_one_outage_although_its_pod_is_ready_between_crashes() {
    let mut timeline = Timeline::serving();
    timeline.set_pod(&timeline.crashed(0, false), 0);
    assert_eq!(timeline.wait(5), 0);
    timeline.set_pod(&timeline.crashed(1, true), 1);
    assert_eq!(timeline.wait(30), 0, "one crash is no loop");
    timeline.set_pod(&timeline.crashed(1, false), 0);
    timeline.wait(15);
    let since = timeline.facts().down.named[0].since;

    for restarts in 2..6 {
        timeline.set_pod(&timeline.crashed(restarts, true), 1);
        assert_eq!(timeline.wait(30), 30);
        assert_eq!(timeline.why(None), [Cause::ContainerExits]);
        timeline.set_pod(&timeline.crashed(restarts, false), 0);
        assert_eq!(timeline.wait(40), 40);
    }
    assert_eq!(timeline.facts().down.named[0].since, since);

    timeline.set_pod(&timeline.crashed(6, true), 1);
    assert_eq!(timeline.wait(200), 75, "it ends 45 s after the last lifetime");
}

#[test]
fn explanation_quotes_neither_the_output_nor_the_command_of_a_program() {
    let timeline = Timeline::serving();
    let mut with_command = pod("p", OF_SET, "a", &waiting("RunContainerError", ""));
    with_command["spec"]["containers"][0]["command"] = json!(["server --password hunter2"]);
    with_command["status"] =
        waiting("RunContainerError", "exec: \"server --password hunter2\": executable file not found");
    for (failing, words) in [
        (pod("p", OF_SET, "a", &timeline.crashed(3, false)), "exits with code 1"),
        (pod("p", OF_SET, "a", &waiting("PostStartHookError", "login with hunter2 failed")), "postStart hook fails"),
        (with_command, "does not start"),
    ] {
        let mut timeline = Timeline::serving();
        timeline.set_pod(&timeline.starting(), 0);
        timeline.put(&failing);
        timeline.wait(11);
        let facts = json!(timeline.facts()).to_string();
        assert!(facts.contains(words) && !facts.contains("hunter2"), "{facts}");

        let for_administrator = ask(&timeline.state, &Administrator::default(), Some("deployment/web"), Vec::new());
        assert!(for_administrator.render().contains("hunter2"), "{}", for_administrator.render());
    }
}

#[test]
fn restarted_master_finds_an_outage_and_its_beginning_at_once() {
    let mut timeline = Timeline::serving();
    let mut status = waiting("ImagePullBackOff", "not found");
    status["conditions"] = json!([{"type": "Ready", "status": "False", "lastTransitionTime": LONG_AGO}]);
    timeline.set_pod(&status, 0);
    timeline.tracker = Tracker::default();
    assert_eq!(timeline.tracker.facts(), None);
    timeline.wait(1);
    assert_eq!(timeline.facts().down.named[0].since.to_string(), LONG_AGO);
}

#[test]
fn later_outages_are_counted_and_displace_no_named_one() {
    let mut timeline = Timeline::new();
    for name in (100..160).rev() {
        for ready in [1, 0] {
            let fields = json!({"spec": {"replicas": 1}, "status": {"readyReplicas": ready}});
            timeline.put(&object("apps/v1", "Deployment", &format!("d{name}"), None, fields));
        }
        timeline.wait(1);
    }
    timeline.wait(11);
    let down = timeline.facts().down;
    assert_eq!((down.count, down.named.len(), down.named[0].workload.name.as_str()), (60, NAMED_MAX, "d159"));
}

#[test]
fn failed_release_is_listed_by_the_status_of_its_condition() {
    let mut timeline = Timeline::serving();
    for (status, replicas, counts) in [("True", 1, (1, 0)), ("True", 0, (1, 0)), ("False", 1, (0, 1))] {
        let condition = json!({"type": "RolledBack", "status": status, "message": "Revision 2 failed."});
        timeline.put(&deployment(replicas, json!({"readyReplicas": replicas, "conditions": [condition]})));
        timeline.wait(1);
        let facts = timeline.facts();
        assert_eq!((facts.rolled_back.count, facts.not_rolled_back.count), counts);
    }
    timeline.put(&deployment(1, json!({"readyReplicas": 1})));
    timeline.wait(1);
    assert_eq!(timeline.facts().not_rolled_back.count, 0);
}

#[test]
fn update_reads_no_pods_of_workloads_that_serve() {
    let mut timeline = Timeline::serving();
    for index in 0..100 {
        timeline.put(&pod(&format!("p{index}"), OF_SET, "a", &ready()));
    }
    timeline.put(&deployment(101, json!({"readyReplicas": 101})));
    let before = timeline.state.visits();
    timeline.wait(5);
    assert_eq!(timeline.state.visits() - before, 1, "only the Deployment's change is read");
}
