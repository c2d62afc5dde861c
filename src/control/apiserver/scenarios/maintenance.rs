//! Who may do what during an operation, whose state a script supplies. `tests/api/maintenance/` has real masters.

use std::io::{self, Write};
use std::path::PathBuf;

use futures::{StreamExt, TryStreamExt};
use http_body_util::StreamBody;
use hyper::body::Frame;
use maintenance_model::annotations::{CORDONED, REBOOTING};
use maintenance_model::api::{self, Control, RebootRequest, ScheduleRequest, Started, UpgradeRequest};
use maintenance_model::orders::{Ask, Order, OrderId, Report, Task};
use maintenance_model::package::{Format, Package};
use tempfile::NamedTempFile;

use super::*;
use crate::{Maintenance, PackageUpload};

const CONTENT: &str = "a package";

/// A master's maintenance, which only records what it is asked to change.
#[derive(Default)]
pub(super) struct Script {
    status: Mutex<api::Status>,
    /// The order of the node `n1`.
    order: Mutex<Option<Order>>,
    /// The file of every package.
    file: Mutex<Option<NamedTempFile>>,
    /// The users whose changes have arrived.
    changed_by: Mutex<Vec<String>>,
}

impl Script {
    fn change<T: Send + 'static>(&self, user: String, answer: T) -> BoxFuture<'_, Result<T, Status>> {
        self.changed_by.lock().unwrap().push(user);
        Box::pin(async { Ok(answer) })
    }

    fn present(&self) -> api::Status {
        self.status.lock().unwrap().clone()
    }
}

impl Maintenance for Script {
    fn status(&self) -> BoxFuture<'_, Result<api::Status, Status>> {
        Box::pin(async { Ok(self.present()) })
    }

    fn reboot(&self, user: String, _: RebootRequest) -> BoxFuture<'_, Result<Started, Status>> {
        self.change(user, Started::default())
    }

    fn upgrade(&self, user: String, _: UpgradeRequest) -> BoxFuture<'_, Result<Started, Status>> {
        self.change(user, Started::default())
    }

    fn schedule(&self, user: String, _: ScheduleRequest) -> BoxFuture<'_, Result<api::Status, Status>> {
        self.change(user, self.present())
    }

    fn control(&self, user: String, _: Control) -> BoxFuture<'_, Result<api::Status, Status>> {
        self.change(user, self.present())
    }

    fn order_of_node<'a>(&'a self, node: &'a str) -> BoxFuture<'a, Result<Option<Order>, Status>> {
        Box::pin(async move { Ok(if node == "n1" { self.order.lock().unwrap().clone() } else { None }) })
    }

    fn report(&self, _: Ask) -> BoxFuture<'_, Result<Report, Status>> {
        Box::pin(async { Ok(Report::default()) })
    }

    fn store_package(&self, upload: PackageUpload) -> BoxFuture<'_, Result<Package, Status>> {
        Box::pin(async move {
            let received = upload.content.try_collect::<Vec<Bytes>>().await;
            received.map_err(|error| Status::bad_request(format!("{:?}", error.kind())))?;
            Ok(package())
        })
    }

    fn package_file(&self, _: &str) -> Option<PathBuf> {
        self.file.lock().unwrap().as_ref().map(|file| file.path().to_owned())
    }
}

fn package() -> Package {
    Package {
        version: "0.6.0".to_owned(),
        architecture: "amd64".to_owned(),
        format: Format::Deb,
        sha256: "a".repeat(64),
        bytes: 9,
    }
}

fn package_path() -> String {
    format!("{}{}", api::PACKAGES, package().sha256)
}

fn cancel(operation: &str) -> Value {
    json!({"operation": operation, "change": {"kind": "cancel"}})
}

/// A cluster with the halted operation `one`, and the users `root`, `rebooter`, `reader` and `tenant`.
async fn with_operation(kind: &str) -> World {
    let world = World::new().await;
    let status = json!({"scheduleProblem": "budget bank/db", "operation": {
        "id": "one", "kind": kind, "startedBy": "alice", "startedAt": "2030-01-01T00:00:00Z", "state": "halted",
        "reason": "budget bank/db", "next": "change bank/db", "log": ["a line of the log"],
        "machines": [{"name": "n1", "step": "draining", "note": "pod bank/db-0"}],
    }});
    *world.cluster.maintenance.status.lock().unwrap() = serde_json::from_value(status).unwrap();

    let everything = json!({"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]});
    let reads_status = json!({"verbs": ["get"], "nonResourceURLs": ["/barque/v1/status"]});
    world.grant("root", "", "root", json!([everything])).await;
    world.grant("rebooter", "", "rebooter", json!([{"verbs": ["post"], "nonResourceURLs": [api::REBOOT]}])).await;
    world.grant("reader", "", "reader", json!([reads_status, rule(&["list"], &["pods"])])).await;
    world.grant("tenant", "", "tenant", json!([reads_status])).await;
    world.grant("tenant", "d", "tenant", json!([everything])).await;
    world
}

fn raise_level(world: &World) {
    let record = objects::records::level::record(state::level::MAINTENANCE, "u", base::clock::now()).unwrap();
    world.direct.write(vec![Change::Put { key: objects::records::level::record_key(), object: Arc::new(record) }]);
}

#[tokio::test]
async fn log_lines_are_for_full_administrators_and_names_for_those_who_may_see_them() {
    let world = with_operation("upgrade").await;
    for (user, sees_log, sees_names) in
        [("root", true, true), ("rebooter", false, true), ("reader", false, true), ("tenant", false, false)]
    {
        let answer = world.by(user, "GET", api::STATUS, &Value::Null).await;
        assert_eq!(answer.expect(200)["operation"]["machines"][0]["step"], "draining");
        assert_eq!(answer.text.contains("a line of the log"), sees_log, "{user}");
        assert_eq!(answer.text.contains("bank/"), sees_names, "{user}");
        assert_eq!(answer.text.contains("alice"), sees_names, "{user}");
    }
    // A change answers with the status too.
    let answer = world.by("rebooter", "POST", api::SCHEDULE, &json!({})).await;
    assert_eq!(answer.expect(200)["operation"]["log"], json!([]));
}

#[tokio::test]
async fn the_permission_to_reboot_cannot_change_an_upgrade() {
    let world = with_operation("upgrade").await;
    world.by("rebooter", "POST", api::UPGRADE_CONTROL, &cancel("one")).await.expect(403);
    world.by("rebooter", "POST", api::REBOOT_CONTROL, &cancel("one")).await.expect(409);
    // An operation with this id could be an upgrade that starts in the next moment.
    world.by("rebooter", "POST", api::REBOOT_CONTROL, &cancel("two")).await.expect(409);
    world.by("root", "POST", api::UPGRADE_CONTROL, &cancel("one")).await.expect(200);
    assert_eq!(*world.cluster.maintenance.changed_by.lock().unwrap(), ["root"]);

    let world = with_operation("reboot").await;
    world.by("rebooter", "POST", api::REBOOT_CONTROL, &cancel("one")).await.expect(200);
    let body = cancel("one").to_string();
    world
        .send(admin(), "POST", api::REBOOT_CONTROL, &[("impersonate-user", "root")], body.as_bytes())
        .await
        .expect(200);
    assert_eq!(*world.cluster.maintenance.changed_by.lock().unwrap(), ["rebooter", "root impersonated by admin"]);
}

#[tokio::test]
async fn a_node_downloads_only_the_package_that_it_is_ordered_to_stage() {
    let world = World::new().await;
    let script = &world.cluster.maintenance;
    let give = |task: Task| {
        *script.order.lock().unwrap() = Some(Order { id: OrderId { operation: "one".into(), sequence: 1 }, task });
    };
    let get = async |name: &str, path: &str| world.send(node(name), "GET", path, &[], b"").await;
    let path = package_path();
    get("n1", &path).await.expect(403);

    give(Task::Stage { package: package(), level: 4 });
    assert_eq!(get("n1", api::ORDER).await.expect(200)["task"]["kind"], "stage");
    assert_eq!(get("n2", api::ORDER).await.expect(200), Value::Null);
    get("n1", &path).await.expect(404);
    let mut file = NamedTempFile::new().unwrap();
    file.write_all(CONTENT.as_bytes()).unwrap();
    *script.file.lock().unwrap() = Some(file);
    let download = get("n1", &path).await;
    assert_eq!(download.text, CONTENT);
    assert_eq!(download.headers["content-length"], CONTENT.len().to_string().as_str());
    get("n2", &path).await.expect(403);
    get("n1", &format!("{}{}", api::PACKAGES, "b".repeat(64))).await.expect(403);

    give(Task::Try);
    get("n1", &path).await.expect(403);
}

#[tokio::test]
async fn no_role_lets_a_node_start_or_change_an_operation() {
    let world = with_operation("reboot").await;
    raise_level(&world);
    let rules =
        json!([{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}, {"verbs": ["*"], "nonResourceURLs": ["*"]}]);
    world.grant("system:node:n1", "", "too-much", rules).await;

    let path = package_path();
    let posts =
        [api::REBOOT, api::SCHEDULE, api::REBOOT_CONTROL, api::UPGRADE, api::UPGRADE_CONTROL, api::MASTER_REPORT];
    let others = [("GET", api::STATUS), ("PUT", path.as_str()), ("GET", path.as_str())];
    let body = cancel("one").to_string();
    for (method, path) in posts.map(|path| ("POST", path)).into_iter().chain(others) {
        for headers in [&[][..], &[("impersonate-user", "root")]] {
            let answer = world.send(node("n1"), method, path, headers, body.as_bytes()).await;
            assert_eq!(answer.code, 403, "{method} {path} {headers:?}: {}", answer.text);
        }
    }
    assert!(world.cluster.maintenance.changed_by.lock().unwrap().is_empty());
}

#[tokio::test]
async fn a_node_can_neither_set_nor_remove_the_marks_of_a_reboot() {
    let world = World::new().await;
    let own = "/api/v1/nodes/n1";
    let as_node = async |method: &str, path: &str, annotations: Value| {
        let media = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        let body = json!({"metadata": {"name": "n1", "annotations": annotations}}).to_string();
        world.send(node("n1"), method, path, &[("content-type", media)], body.as_bytes()).await
    };
    as_node("POST", "/api/v1/nodes", json!({REBOOTING: "one"})).await.expect(403);
    as_node("POST", "/api/v1/nodes", json!({})).await.expect(201);

    for key in [REBOOTING, CORDONED] {
        as_node("PATCH", own, json!({key: "one"})).await.expect(403);
        as_node("PATCH", &format!("{own}/status"), json!({key: "one"})).await.expect(403);
        world.patch(own, "merge-patch", &json!({"metadata": {"annotations": {key: "one"}}})).await.expect(200);
        as_node("PATCH", own, json!({key: "two"})).await.expect(403);
        as_node("PATCH", own, json!({key: null})).await.expect(403);
        as_node("PATCH", own, json!({"example.com/other": key})).await.expect(200);
    }
}

#[tokio::test]
async fn malformed_descriptions_of_packages_do_not_reach_the_master() {
    let world = World::new().await;
    let rows = [
        vec![Package { sha256: "../key".to_owned(), ..package() }],
        vec![Package { version: "0.6.0\nUser=x".to_owned(), ..package() }],
        vec![Package { architecture: "riscv64".to_owned(), ..package() }],
        vec![Package { bytes: u64::MAX, ..package() }],
        vec![package(); 7],
    ];
    for packages in rows {
        world.post(api::UPGRADE, &json!({"packages": packages})).await.expect(400);
    }
    world.post(api::UPGRADE, &json!({"packages": [package()]})).await.expect(200);
    assert_eq!(*world.cluster.maintenance.changed_by.lock().unwrap(), ["admin"]);
}

#[tokio::test(start_paused = true)]
async fn an_upload_needs_the_level_and_lasts_while_data_flows_but_not_forever() {
    let world = World::new().await;
    assert_eq!(world.put(&package_path(), &Value::Null).await.expect(409)["reason"], "UpgradeNotFinished");
    raise_level(&world);

    for (pause_seconds, chunks, code) in [(50, 10, 200), (70, 1, 400), (50, 100, 408)] {
        let frames = futures::stream::iter(0..chunks).then(move |_| async move {
            tokio::time::sleep(Duration::from_secs(pause_seconds)).await;
            Ok::<_, io::Error>(Frame::data(Bytes::from(CONTENT)))
        });
        let request = Request::put(package_path()).body(StreamBody::new(frames).boxed_unsync()).unwrap();
        let response = router::answer(Arc::clone(&world.api), ([127, 0, 0, 1], 50_000).into(), admin(), request).await;
        assert_eq!(response.status(), code, "{chunks} chunks, one in {pause_seconds} s");
    }
}
