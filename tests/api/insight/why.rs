//! The command `barque why` on simulated nodes: output, exit codes, names, permissions.

use serde_json::{Value, json};

use crate::insight::site::{Site, object, script, why, with, workload};

#[test]
fn why_ignores_rollouts_suggests_names_and_respects_tenant_access() {
    let site = Site::start(1, 2, "sim");
    site.apply(&[object("Namespace", "shop", &json!({})), object("Namespace", "bank", &json!({}))]);
    let plain = |name| workload("Deployment", name, &json!({}), &json!({}));
    // Each new pod has to wait for the port of an old one.
    let port = json!({"ports": [{"containerPort": 80, "hostPort": 10_084}]});
    let strategy = json!({"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}});
    let proxy =
        with(workload("Deployment", "shop/proxy", &json!({}), &port), &json!({"replicas": 2, "strategy": strategy}));
    site.apply(&[with(plain("shop/web"), &json!({"replicas": 4, "minReadySeconds": 1})), plain("bank/web"), proxy]);
    an_advancing_rollout_has_no_findings(&site);
    names_are_corrected(&site);
    equal_causes_are_one_finding(&site);
    a_tenant_learns_nothing_of_others(&site);
}

fn an_advancing_rollout_has_no_findings(site: &Site) {
    site.kubectl("-n shop rollout status deployment/web --timeout=60s");
    let mut rollout =
        site.cluster.kubectl_command(&["-n", "shop", "rollout", "status", "deployment/web", "--timeout=60s"]);
    site.kubectl("-n shop rollout restart deployment/web deployment/proxy");
    let mut rollout = rollout.spawn().expect("kubectl");
    let ended = testkit::until("the end of the rollout", || {
        let answer = why(&site.admin, "");
        assert_eq!((answer.code, answer.first_line()), (0, "No problems found in the cluster."), "{}", answer.text);
        rollout.try_wait().expect("its state")
    });
    assert!(ended.success() && rollout.wait().is_ok());
}

fn names_are_corrected(site: &Site) {
    for (line, code, words) in [
        ("DEPLOY/web -n bank", 0, "No problem found with Deployment bank/web"),
        ("deployments.apps/web -n bank", 0, "No problem found with Deployment bank/web"),
        ("node-1", 0, "No problem found with Node node-1"),
        ("deployment/web", 2, "exists in bank and shop: choose one with -n"),
        ("deployment/wbe -n shop", 1, "Did you mean: -n shop deployment/web, or -n bank deployment/web?"),
        ("pod/web -n bank", 1, "Did you mean: -n bank pod/web-"),
        ("deploymnet/web", 2, "did you mean deployment?"),
        ("-n shpo", 1, "Did you mean: namespace/shop?"),
        ("pod/\u{1b}[2J", 1, r"Pod default/\u{1b}[2J was not found"),
        ("pod/", 2, "use KIND/NAME"),
    ] {
        let answer = why(&site.admin, line);
        assert!(answer.code == code && answer.text.contains(words), "{line}: {answer:?}");
    }
}

fn equal_causes_are_one_finding(site: &Site) {
    let container = json!({"envFrom": [{"configMapRef": {"name": "settings"}}]});
    let needy = |name| with(workload("Deployment", name, &json!({}), &container), &json!({"replicas": 3}));
    site.apply(&[needy("bank/ledger"), needy("bank/vault")]);
    let report = testkit::until("two Deployments and six pods", || {
        let answer = why(&site.admin, "-n bank -o json");
        let report: Value = serde_json::from_str(&answer.text).expect("JSON");
        if answer.code == 3 && report["findings"][0]["affectedCount"] == 8 { Ok(report) } else { Err(answer.text) }
    });
    let findings = report["findings"].as_array().expect("a list");
    assert_eq!((findings.len(), &findings[0]["cause"]), (1, &json!("config-missing")), "{report:#}");
    assert_eq!(why(&site.admin, "-n shop").code, 0);
}

fn a_tenant_learns_nothing_of_others(site: &Site) {
    let (port, place) =
        (json!({"ports": [{"containerPort": 80, "hostPort": 10_083}]}), json!({"kubernetes.io/hostname": "node-1"}));
    site.kubectl("taint node node-2 owner=bank:NoSchedule");
    site.apply(&[
        workload("Pod", "bank/teller", &json!({"nodeName": "node-1"}), &port),
        workload("Pod", "shop/port", &json!({"nodeSelector": place}), &port),
        workload("Pod", "shop/crash", &json!({"restartPolicy": "Never"}), &script("echo confidential; exit 1")),
    ]);
    let tenant = site.user("tenant", "--role view -n shop");
    site.kubectl("create clusterrole pods --verb=get,list --resource=pods");
    let without_logs = site.user("clerk", "--role pods -n shop");
    testkit::until("the log", || why(&tenant, "pod/crash").text.contains("| confidential"));
    let clerk = why(&without_logs, "pod/crash").text;
    assert!(clerk.contains("exits with code 1") && !clerk.contains("confidential"), "{clerk}");

    assert!(why(&site.admin, "pod/port").text.contains("bank/teller"));
    let own = why(&tenant, "pod/port");
    assert!(own.text.contains("1 of 2 nodes: a taint.") && own.text.contains("a Pod that you may not read"), "{own:?}");
    for line in ["", "-o json", "pod/port", "pod/tellr", "deployment/ledgr", "-n shop", "namespace/bnak", "node/node"] {
        let text = why(&tenant, line).text;
        assert!(
            ["bank", "teller", "ledger", "settings", "node-2"].iter().all(|word| !text.contains(word)),
            "{line}: {text}"
        );
    }
    // What exists and what does not get the same answer.
    let [present, absent] =
        ["teller", "nobody"].map(|name| why(&tenant, &format!("pod/{name} -n bank")).text.replace(name, ""));
    assert!(present == absent && present.contains("not readable with your roles"), "{present}{absent}");
    let [present, absent] = ["bank", "nowhere"].map(|name| why(&tenant, &format!("-n {name}")));
    assert_eq!((present.code, present.text.replace("bank", "nowhere")), (1, absent.text));
}
