//! An admission webhook as users run it: a server in a pod, behind a Service, whose certificate is trusted only by its
//! configuration.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use harness::{Error, IMAGE, NGINX_IMAGE};
use identity::Authority;
use serde_json::json;
use testkit::require;

use super::{apply, cluster, ok, until, wait};

/// nginx speaks TLS, and passes each question on to the script in the container beside it.
const SITE: &str = "server {
    listen 8443 ssl;
    ssl_certificate /keys/tls.crt;
    ssl_certificate_key /keys/tls.key;
    location / { proxy_pass http://127.0.0.1:8080/cgi-bin/judge; }
}";

/// Refuses what is black.
const JUDGE: &str = r#"#!/bin/sh
review=$(cat)
uid=$(printf %s "$review" | busybox sed 's/.*"uid":"\([^"]*\)","userInfo".*/\1/')
case $review in *'"colour":"black"'*) allowed=false ;; *) allowed=true ;; esac
printf 'Content-Type: application/json\r\n\r\n'
printf '{"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": {"uid": "%s", "allowed": %s,' "$uid" $allowed
printf '"status": {"message": "no black ships"}}}'
"#;

#[test]
fn webhook_in_a_pod_is_called_by_every_master() {
    require!(let Some(cluster) = cluster(), "a Docker engine");
    harness::ensure_nginx_image().expect("nginx's image");
    let authority = Authority::generate("elsewhere").expect("an authority");
    let credential = authority.api_serving(1, &["judge.default.svc".to_owned()]).expect("a certificate");
    let keys = json!({"tls.crt": credential.certificate_pem(), "tls.key": credential.key_pem()});
    let mount = |name: &str, path: &str| json!({"name": name, "mountPath": path});
    let server = json!({"name": "server", "image": NGINX_IMAGE, "readinessProbe": {"tcpSocket": {"port": 8443}, "periodSeconds": 1},
        "volumeMounts": [mount("site", "/etc/nginx/sites-enabled"), mount("keys", "/keys")]});
    let judge = json!({"name": "judge", "image": IMAGE, "command": ["httpd", "-f", "-p", "127.0.0.1:8080", "-h", "/site"],
        "volumeMounts": [mount("judge", "/site/cgi-bin")]});
    let volumes = json!([
        {"name": "site", "configMap": {"name": "judge", "items": [{"key": "site", "path": "site"}]}},
        {"name": "judge", "configMap": {"name": "judge", "items": [{"key": "judge", "path": "judge", "mode": 0o755}]}},
        {"name": "keys", "secret": {"secretName": "judge"}}]);
    for object in [
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "judge"}, "data": {"site": SITE, "judge": JUDGE}}),
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "judge"}, "type": "kubernetes.io/tls", "stringData": keys}),
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "judge", "labels": {"app": "judge"}},
            "spec": {"terminationGracePeriodSeconds": 1, "containers": [server, judge], "volumes": volumes}}),
        json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "judge"},
            "spec": {"selector": {"app": "judge"}, "ports": [{"port": 443, "targetPort": 8443}]}}),
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "judged"}}),
    ] {
        apply(&cluster, &object);
    }
    until(&cluster, "judge", "{.status.conditions[?(@.type=='Ready')].status}", "True");
    wait(&cluster, "the Service's endpoint", || {
        let address =
            cluster.kubectl(&["get", "endpoints", "judge", "-o", "jsonpath={.subsets[*].addresses[*].ip}"])?;
        Ok((!address.is_empty()).then_some(()))
    });
    let bundle = STANDARD.encode(authority.serving().expect("the serving authority").pem());
    let service = json!({"namespace": "default", "name": "judge"});
    apply(
        &cluster,
        &json!({
            "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration", "metadata": {"name": "judge"},
            "webhooks": [{
                "name": "judge.example.com", "admissionReviewVersions": ["v1"], "sideEffects": "None", "timeoutSeconds": 5,
                "clientConfig": {"service": service, "caBundle": bundle},
                "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "judged"}},
                "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"], "operations": ["CREATE"]}],
            }],
        }),
    );

    let create = |context: &str, name: &str, colour: &str| {
        let colour = format!("--from-literal=colour={colour}");
        cluster.kubectl(&["--context", context, "-n", "judged", "create", "configmap", name, &colour])
    };
    let refused = |context: &str, colour: &str, words: &str| {
        wait(&cluster, &format!("{words:?} of {context}"), || {
            match create(context, &format!("{colour}-{context}"), colour) {
                Err(Error::Command { output, .. }) if output.contains(words) => Ok(Some(())),
                // This master has not learned of the webhook yet.
                other => {
                    cluster.kubectl(&[
                        "-n",
                        "judged",
                        "delete",
                        "configmap",
                        &format!("{colour}-{context}"),
                        "--ignore-not-found",
                    ])?;
                    other.map(|_| None)
                }
            }
        });
    };
    let masters: Vec<String> = cluster.masters().expect("the masters").into_iter().map(|master| master.name).collect();
    for master in &masters {
        refused(master, "black", "admission webhook \"judge.example.com\" denied the request: no black ships");
        create(master, &format!("white-{master}"), "white").expect("nobody minds");
    }
    // Without its server nothing passes, for that is what the configuration says.
    ok(&cluster, &["delete", "pod", "judge", "--timeout=60s"]);
    for master in &masters {
        refused(master, "grey", "failed calling webhook \"judge.example.com\"");
    }
}
