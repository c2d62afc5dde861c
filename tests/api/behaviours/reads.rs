//! Reads: watches and their bookmarks, pages of lists, resource versions, selectors.

use std::collections::BTreeSet;

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::behaviours::basics::{forget, write_surely};
use crate::behaviours::masters::{Door, Masters, Shared, config_map, pod, revision, secret, short};

pub async fn initial_events_end_with_a_bookmark() {
    let masters = Masters::shared(Shared::Steady).await;
    for at in masters.doors() {
        let path = at.of("v1", "secrets");
        let mut newest = 0;
        for name in ["a", "b"] {
            newest = revision(&at.post(&path, &secret(name)).await.expect(201));
        }
        // As kubectl 1.37, Helm 4 and client-go since 1.35 ask, without and with a version.
        let streaming = "sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true";
        for from in [String::new(), "&resourceVersion=0".into(), format!("&resourceVersion={newest}")] {
            let mut lines = at.watch(&format!("{path}?{streaming}{from}")).await;
            assert_eq!((lines.short().await, lines.short().await), ("ADDED a".into(), "ADDED b".into()));
            let end = lines.event().await.expect("a bookmark");
            let annotations = json!({"k8s.io/initial-events-end": "true"});
            assert_eq!((&end["type"], &end["object"]["metadata"]["annotations"]), (&json!("BOOKMARK"), &annotations));
            assert!(revision(&end["object"]) >= newest);
        }
        for (query, field) in [
            ("sendInitialEvents=true&allowWatchBookmarks=true", "resourceVersionMatch"),
            ("sendInitialEvents=true&resourceVersionMatch=Exact&resourceVersion=1", "resourceVersionMatch"),
            ("resourceVersionMatch=NotOlderThan&resourceVersion=1", "resourceVersionMatch"),
        ] {
            at.get(&format!("{path}?watch=1&{query}")).await.refused(422, "Invalid", field);
        }
    }
}

pub async fn bookmarks_are_sent_only_when_allowed() {
    let masters = Masters::shared(Shared::Steady).await;
    for at in masters.doors() {
        let path = at.of("v1", "secrets");
        let from = revision(&at.get(&path).await.expect(200));
        let (allowed, not) =
            (format!("{path}?timeoutSeconds=3&allowWatchBookmarks=true"), format!("{path}?timeoutSeconds=3"));
        let (mut allowed, mut not) = tokio::join!(at.watch(&allowed), at.watch(&not));
        // Something else changes: the bookmark is newer than anything that the stream has told.
        at.post(&at.of("v1", "configmaps"), &config_map("a")).await.expect(201);
        let bookmark = allowed.event().await.expect("one at the end");
        assert!(revision(&bookmark["object"]) > from);
        assert_eq!([&bookmark["type"], &bookmark["object"]["kind"]], ["BOOKMARK", "Secret"]);
        let metadata = bookmark["object"]["metadata"].as_object().expect("metadata");
        let set: Vec<&String> = metadata.iter().filter(|(_, value)| !value.is_null()).map(|(key, _)| key).collect();
        assert_eq!(set, ["resourceVersion"], "only its version is set");
        assert_eq!((allowed.event().await, not.event().await), (None, None));
    }
}

pub async fn selector_changes_produce_added_and_deleted_events() {
    let masters = Masters::shared(Shared::Steady).await;
    for at in masters.doors() {
        let path = at.of("v1", "secrets");
        let mut lines = at.watch(&format!("{path}?labelSelector=a%3Db")).await;
        at.post(&path, &secret("x")).await.expect(201);
        let label = async |value: Value| {
            at.patch("merge", &format!("{path}/x"), &json!({"metadata": {"labels": {"a": value}}})).await.expect(200)
        };
        let entered = label(json!("b")).await;
        assert_eq!(lines.event().await.expect("an event"), json!({"type": "ADDED", "object": entered}));
        let left = label(json!("c")).await;
        let event = lines.event().await.expect("an event");
        assert_eq!(short(&event), "DELETED x");
        assert_eq!(event["object"]["metadata"]["labels"]["a"], "b", "as it was when it was last selected");
        assert_eq!(revision(&event["object"]), revision(&left));
        let again = label(json!("b")).await;
        assert_eq!(lines.short().await, "ADDED x");
        at.delete(&format!("{path}/x"), &Value::Null).await.expect(200);
        let after = at.post(&path, &secret("y")).await.expect(201);
        let event = lines.event().await.expect("an event");
        assert_eq!(short(&event), "DELETED x");
        let deleted = revision(&event["object"]);
        assert!(deleted > revision(&again) && deleted < revision(&after), "the version of the deletion itself");
    }
}

pub async fn watches_close_cleanly_and_resume_on_another_master() {
    let masters = Masters::for_failover().await;
    for at in masters.doors() {
        let mut lines = at.watch(&format!("{}?timeoutSeconds=1", at.of("v1", "secrets"))).await;
        assert_eq!(lines.try_line().await, Ok(None), "an end, not a broken stream");
    }
    let at = masters.follower();
    let path = at.of("v1", "secrets");
    let since = format!("{path}?resourceVersion={}", revision(&at.get(&path).await.expect(200)));
    let (mut ending, mut unbroken) = (masters.leader().watch(&since).await, at.watch(&since).await);
    at.post(&path, &secret("n0")).await.expect(201);
    let last = ending.event().await.expect("an event");
    // A master that is told to stop lets its clients go in order.
    masters.signal_leader(Signal::SIGTERM);
    assert_eq!(ending.try_line().await, Ok(None));
    for number in 1..5 {
        write_surely(at, &path, &format!("n{number}")).await;
    }
    let mut elsewhere = masters.all()[2].watch(&format!("{path}?resourceVersion={}", revision(&last["object"]))).await;
    assert_eq!(unbroken.short().await, "ADDED n0");
    for number in 1..5 {
        let wanted = format!("ADDED n{number}");
        assert_eq!((elsewhere.short().await, unbroken.short().await), (wanted.clone(), wanted));
    }
}

pub async fn list_pages_come_from_one_snapshot() {
    let masters = Masters::start().await;
    let mut tokens = Vec::new();
    for at in masters.doors() {
        let path = at.of("v1", "secrets");
        for number in 0..7 {
            let mut one = secret(&format!("n{number}"));
            one["metadata"]["labels"] = json!({"odd": (number % 2).to_string()});
            at.post(&path, &one).await.expect(201);
        }
        let first = at.get(&format!("{path}?limit=3")).await.expect(200);
        assert_eq!(first["metadata"]["remainingItemCount"], 4);
        // What changes meanwhile is not seen, whichever master gives the next page.
        at.delete(&format!("{path}/n5"), &Value::Null).await.expect(200);
        at.post(&path, &secret("n55")).await.expect(201);
        let mut names = names_of(&first);
        let mut token = token_of(&first);
        for by in masters.all().iter().rev() {
            let page = by.get(&format!("{path}?limit=3&continue={token}")).await.expect(200);
            assert_eq!(page["metadata"]["resourceVersion"], first["metadata"]["resourceVersion"]);
            names.extend(names_of(&page));
            token = token_of(&page);
            if token.is_empty() {
                break;
            }
        }
        assert_eq!(names, ["n0", "n1", "n2", "n3", "n4", "n5", "n6"]);
        let selected = at.get(&format!("{path}?limit=1&labelSelector=odd%3D1")).await.expect(200);
        assert!(!token_of(&selected).is_empty() && selected["metadata"]["remainingItemCount"].is_null(), "{selected}");
        tokens.push((path, token_of(&first), revision(&first)));
    }
    forget(&masters, "secrets", tokens.iter().map(|(.., revision)| *revision).max().expect("two lists")).await;
    for (by, (path, token, _)) in masters.doors().zip(tokens) {
        let status =
            by.get(&format!("{path}?limit=3&continue={token}")).await.refused(410, "Expired", "inconsistent list");
        let rest = by.get(&format!("{path}?continue={}", token_of(&status))).await.expect(200);
        assert_eq!(names_of(&rest), ["n3", "n4", "n55", "n6"], "the rest as it is now");
    }
}

fn token_of(list: &Value) -> String {
    list["metadata"]["continue"].as_str().unwrap_or("").to_owned()
}

fn names_of(list: &Value) -> Vec<String> {
    let items = list["items"].as_array().expect("a list");
    items.iter().map(|item| item["metadata"]["name"].as_str().expect("a name").to_owned()).collect()
}

pub async fn lists_reflect_writes_through_any_master() {
    let masters = Masters::for_failover().await;
    let at = masters.leader();
    let path = at.of("v1", "secrets");
    let all = masters.all();
    for round in 0..10 {
        for (number, writer) in all.iter().enumerate() {
            let name = format!("n{round}-{number}");
            writer.post(&path, &secret(&name)).await.expect(201);
            for reader in all {
                let selected = format!("{path}?fieldSelector=metadata.name%3D{name}");
                assert_eq!(
                    names_of(&reader.get(&selected).await.expect(200)),
                    [name.as_str()],
                    "{} to {}",
                    writer.master,
                    reader.master
                );
            }
        }
    }
    let read = at.get(&path).await.expect(200);
    let (now, count) = (revision(&read), 30);
    for by in masters.doors() {
        let any = by.get(&format!("{path}?resourceVersion=0")).await.expect(200);
        assert!(revision(&any) > 0);
        let exact = by.get(&format!("{path}?resourceVersion={now}&resourceVersionMatch=Exact")).await.expect(200);
        assert_eq!((revision(&exact), names_of(&exact).len()), (now, count));
        let newer =
            by.get(&format!("{path}?resourceVersion={now}&resourceVersionMatch=NotOlderThan")).await.expect(200);
        assert!(revision(&newer) >= now);
        for (query, words) in [
            ("resourceVersionMatch=Exact", "resourceVersionMatch is forbidden unless resourceVersion is provided"),
            (
                "resourceVersionMatch=Exact&resourceVersion=0",
                "resourceVersionMatch \"Exact\" is forbidden for resourceVersion \"0\"",
            ),
            ("resourceVersionMatch=Newest&resourceVersion=1", "Unsupported value: \"Newest\""),
        ] {
            by.get(&format!("{path}?{query}")).await.refused(422, "Invalid", words);
        }
    }
    // Also right after a change of leader: what was acknowledged before is there.
    let last = all[2].post(&path, &secret("last")).await.expect(201);
    masters.signal_leader(Signal::SIGKILL);
    for reader in &all[1..] {
        let found = crate::behaviours::masters::until("an answer", async || {
            let answer = reader.try_send("GET", &path, &[], "").await.ok()?;
            assert!(matches!(answer.code, 200 | 503 | 504), "{answer:?}");
            (answer.code == 200).then(|| answer.value())
        });
        let found = found.await;
        assert!(names_of(&found).contains(&"last".to_owned()) && revision(&found) >= revision(&last));
    }
}

pub async fn field_selectors_match_upstream() {
    let masters = Masters::shared(Shared::Defining).await;
    for at in masters.doors() {
        let mut bound = pod("bound", "true");
        bound["spec"]["nodeName"] = json!("elsewhere");
        at.post("/api/v1/nodes", &json!({"metadata": {"name": "elsewhere"}})).await;
        at.post(&at.of("v1", "pods"), &bound).await.expect(201);
        at.post(&at.of("v1", "pods"), &pod("free", "true")).await.expect(201);
        at.post(&at.of("v1", "secrets"), &secret("s")).await.expect(201);
        let event = json!({"metadata": {"name": "e"}, "type": "Normal", "reason": "Seen",
            "involvedObject": {"kind": "Ship", "namespace": at.namespace, "name": "a", "uid": "u"}});
        at.post(&at.of("v1", "events"), &event).await.expect(201);
        for (plural, selector, wanted) in [
            ("pods", "metadata.name=free", "free"),
            ("pods", "spec.nodeName=elsewhere", "bound"),
            ("pods", "spec.nodeName=", "free"),
            ("pods", "spec.nodeName!=,status.phase=Pending", "bound"),
            ("pods", "status.phase=Running", ""),
            ("pods", "status.phase!=Running,metadata.name!=free", "bound"),
            ("secrets", "type=Opaque", "s"),
            ("secrets", "type=helm.sh/release.v1", ""),
            ("events", "involvedObject.kind=Ship,involvedObject.name=a,reason=Seen", "e"),
            ("events", "involvedObject.uid=other", ""),
            ("configmaps", "metadata.name=none", ""),
        ] {
            let path =
                at.of("v1", &format!("{plural}?fieldSelector={}", selector.replace('=', "%3D").replace(',', "%2C")));
            assert_eq!(names_of(&at.get(&path).await.expect(200)).join(" "), wanted, "{plural} {selector}");
        }
        let everywhere = format!("/api/v1/secrets?fieldSelector=metadata.namespace%3D{},type%3DOpaque", at.namespace);
        assert_eq!(names_of(&at.get(&everywhere).await.expect(200)), ["s"]);
        let unknown = at.get(&at.of("v1", "pods?fieldSelector=spec.hostname%3Da")).await;
        unknown.refused(400, "BadRequest", "field label not supported: spec.hostname");
        let unknown = at.get(&at.of("v1", "configmaps?fieldSelector=data.a%3D1")).await;
        unknown.refused(
            400,
            "BadRequest",
            "\"data.a\" is not a known field selector: only \"metadata.name\", \"metadata.namespace\"",
        );
    }
}

pub async fn label_selectors_support_the_full_grammar() {
    let masters = Masters::shared(Shared::Steady).await;
    for at in masters.doors() {
        let path = at.of("v1", "secrets");
        for (name, labels) in
            [("a", json!({"x": "1"})), ("b", json!({"x": "2", "y": "1"})), ("c", json!({"example.com/z": ""}))]
        {
            let mut one = secret(name);
            one["metadata"]["labels"] = labels;
            at.post(&path, &one).await.expect(201);
        }
        for (selector, wanted) in [
            ("x=1", "a"),
            ("x==1", "a"),
            ("x!=1", "b c"),
            ("x", "a b"),
            ("!x", "c"),
            ("x in (1, 2)", "a b"),
            ("x in (1,2),y", "b"),
            ("x notin (1)", "b c"),
            ("x notin (1),x", "b"),
            ("example.com/z=", "c"),
            ("x>1", "b"),
            ("x<2", "a"),
            ("", "a b c"),
            (" x = 1 ", "a"),
        ] {
            assert_eq!(select(at, &path, selector).await.map(|names| names.join(" ")), Ok(wanted.into()), "{selector}");
        }
        for bad in ["x in ()x", "x=1=2", "x,,y", "!!x", "x in (1", "x in 1", "-x", "x=-", "x>a", "a b"] {
            assert_eq!(select(at, &path, bad).await, Err(400), "{bad}");
        }
    }
}

async fn select(at: &Door, path: &str, selector: &str) -> Result<Vec<String>, u16> {
    let encoded: String = selector.bytes().map(|byte| format!("%{byte:02X}")).collect();
    let answer = at.get(&format!("{path}?labelSelector={encoded}")).await;
    if answer.code != 200 {
        answer.refused(answer.code, "BadRequest", "");
        return Err(answer.code);
    }
    let names: BTreeSet<String> = names_of(&answer.value()).into_iter().collect();
    Ok(names.into_iter().collect())
}
