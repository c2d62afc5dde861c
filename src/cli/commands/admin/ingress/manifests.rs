//! The objects that run Traefik.
//!
//! A DaemonSet proxies the traffic. A Deployment of one further Traefik only writes the status of Ingresses: Traefik
//! does that at five requests a second, in the loop that also updates its routes.
//!
//! Traefik's `/ping` answers before any route is loaded. So the startup probe follows redirects that exist only once
//! each provider has loaded: from our HTTPRoute to our Ingress, and from there to `/ping`.
//!
//! Without a default certificate, Traefik generates an RSA key before it applies any change, even that of one endpoint.
//! On a busy node it then sends requests to pods that have already stopped.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::settings::{CLASS, CUSTOM_IMAGE, DEFAULT_CLASS, GATEWAY_RESOURCES, OWNER_LABEL, PINNED_IMAGE, Settings};

/// The namespace of all namespaced objects.
pub const NAMESPACE: &str = "kube-system";
/// The name of the DaemonSet, the Service and the RBAC objects.
pub const NAME: &str = "barque-ingress";
/// The name of the Deployment.
pub const STATUS_WRITER: &str = "barque-ingress-status";
/// The name of the dashboard's objects, and of the transport by which Traefik verifies masters.
pub const DASHBOARD: &str = "barque-dashboard";
/// The name of the Secret with the certificate for hosts that have none, and of its volume.
pub const DEFAULT_CERTIFICATE: &str = "barque-ingress-certificate";
/// The name of the objects that the startup probe follows.
const PROBE: &str = "barque-ingress-probe";
/// The group of Gateway API.
pub const GATEWAY_GROUP: &str = "gateway.networking.k8s.io";
/// The `spec.controller` that every Traefik serves.
pub const CONTROLLER: &str = "traefik.io/ingress-controller";
/// The variable that makes Traefik serve Gateway API.
pub const GATEWAY_SWITCH: &str = "TRAEFIK_PROVIDERS_KUBERNETESGATEWAY";
/// The variables that limit the time for reading a whole request, body included.
pub const READ_TIMEOUTS: [&str; 2] = [
    "TRAEFIK_ENTRYPOINTS_WEB_TRANSPORT_RESPONDINGTIMEOUTS_READTIMEOUT",
    "TRAEFIK_ENTRYPOINTS_WEBSECURE_TRANSPORT_RESPONDINGTIMEOUTS_READTIMEOUT",
];
/// Their value. Traefik's default of 60 s cuts off uploads, and without a limit a stalled client is never disconnected.
const READ_TIMEOUT: &str = "6h";
/// The port of probes and metrics, which the Service does not expose.
const ADMIN_PORT: u16 = 9000;
const INGRESS_PROBE_PATH: &str = "/loaded/ingresses";
const GATEWAY_PROBE_PATH: &str = "/loaded/gateways";
/// The pod annotation that holds the file provider's content. Unlike with a ConfigMap, a change replaces the pods.
pub const MIDDLEWARES: &str = "network.barque/traefik-middlewares";
/// The pod annotation with the uid of the default certificate's Secret. Traefik reads that Secret only when it starts.
const CERTIFICATE_UID: &str = "network.barque/certificate-uid";
/// How long a terminating Traefik keeps accepting connections, while nodes stop sending it new ones.
const ACCEPT_GRACE_SECONDS: u32 = 5;
/// How long open requests may take after that.
const DRAIN_SECONDS: u32 = 20;

/// An object and its place in the API.
pub struct Manifest {
    /// The object's URL path.
    pub path: String,
    /// The object to apply.
    pub object: Value,
}

impl Manifest {
    /// Completes an object with its type, its name and the owner's labels.
    pub fn new(api_version: &str, kind: &str, namespace: Option<&str>, name: &str, mut object: Value) -> Self {
        object["apiVersion"] = json!(api_version);
        object["kind"] = json!(kind);
        object["metadata"]["name"] = json!(name);
        object["metadata"]["labels"] = json!({"app.kubernetes.io/name": NAME, (OWNER_LABEL.0): OWNER_LABEL.1});
        let mut path = format!("/{}/{api_version}", if api_version == "v1" { "api" } else { "apis" });
        if let Some(namespace) = namespace {
            object["metadata"]["namespace"] = json!(namespace);
            path = format!("{path}/namespaces/{namespace}");
        }
        let plural = if kind.ends_with('s') { "es" } else { "s" };
        Self { path: format!("{path}/{}{plural}/{name}", kind.to_lowercase()), object }
    }

    /// Makes a workload replace its pods if they have started with another default certificate, or with none.
    pub fn follow_certificate(&mut self, secret_uid: &str) {
        if let Some(annotations) = self.object.pointer_mut("/spec/template/metadata/annotations") {
            annotations[CERTIFICATE_UID] = json!(secret_uid);
        }
    }

    /// As in `Service kube-system/barque-ingress`.
    pub fn title(&self) -> String {
        let text = |pointer: &str| self.object.pointer(pointer).and_then(Value::as_str);
        let namespace = text("/metadata/namespace").map(|namespace| format!("{namespace}/")).unwrap_or_default();
        format!("{} {namespace}{}", text("/kind").unwrap_or_default(), text("/metadata/name").unwrap_or_default())
    }
}

/// All objects but the [`default_certificate`], each after those that it depends on.
pub fn all(settings: &Settings) -> Vec<Manifest> {
    let mut all = Vec::from(access(settings));
    all.extend([service(), ingress_class(settings), probe_ingress()]);
    if settings.gateway_api {
        all.extend(gateway_objects());
    }
    all.extend([proxies(settings), status_writer(settings)]);
    all
}

/// The objects that any settings can produce.
pub fn possible() -> Vec<Manifest> {
    let mut possible = vec![default_certificate("", "")];
    possible.extend(all(&Settings { image: PINNED_IMAGE.into(), is_default: true, gateway_api: true }));
    possible
}

/// The Secret with a certificate and its key, both in PEM.
pub fn default_certificate(certificate: &str, key: &str) -> Manifest {
    let data = json!({"tls.crt": STANDARD.encode(certificate), "tls.key": STANDARD.encode(key)});
    let secret = json!({"type": "kubernetes.io/tls", "data": data});
    Manifest::new("v1", "Secret", Some(NAMESPACE), DEFAULT_CERTIFICATE, secret)
}

fn access(settings: &Settings) -> [Manifest; 3] {
    const RBAC: &str = "rbac.authorization.k8s.io/v1";
    let read = |group: &str, resources: &[&str]| json!({"apiGroups": [group], "resources": resources, "verbs": ["get", "list", "watch"]});
    let write_status = |group: &str, resources: &[&str]| {
        let resources: Vec<String> = resources.iter().map(|resource| format!("{resource}/status")).collect();
        json!({"apiGroups": [group], "resources": resources, "verbs": ["update"]})
    };
    let mut rules = vec![
        read("", &["services", "secrets", "nodes"]),
        read("discovery.k8s.io", &["endpointslices"]),
        read("networking.k8s.io", &["ingresses", "ingressclasses"]),
        write_status("networking.k8s.io", &["ingresses"]),
    ];
    if settings.gateway_api {
        let resources = GATEWAY_RESOURCES.map(|(_, resources)| resources).concat();
        rules.extend([
            read("", &["namespaces", "configmaps"]),
            read(GATEWAY_GROUP, &resources),
            write_status(GATEWAY_GROUP, &resources),
        ]);
    }
    let binding = json!({
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": NAME},
        "subjects": [{"kind": "ServiceAccount", "namespace": NAMESPACE, "name": NAME}],
    });
    [
        Manifest::new("v1", "ServiceAccount", Some(NAMESPACE), NAME, json!({})),
        Manifest::new(RBAC, "ClusterRole", None, NAME, json!({"rules": rules})),
        Manifest::new(RBAC, "ClusterRoleBinding", None, NAME, binding),
    ]
}

fn pod_labels(component: &str) -> Value {
    json!({"app.kubernetes.io/name": NAME, "app.kubernetes.io/component": component})
}

fn service() -> Manifest {
    let spec = json!({
        "type": "LoadBalancer",
        "externalTrafficPolicy": "Local",
        "ipFamilyPolicy": "PreferDualStack",
        "selector": pod_labels("proxy"),
        "ports": [
            {"name": "web", "port": 80, "protocol": "TCP", "targetPort": "web"},
            {"name": "websecure", "port": 443, "protocol": "TCP", "targetPort": "websecure"},
        ],
    });
    Manifest::new("v1", "Service", Some(NAMESPACE), NAME, json!({"spec": spec}))
}

fn ingress_class(settings: &Settings) -> Manifest {
    let class = json!({
        "metadata": {"annotations": {DEFAULT_CLASS: settings.is_default.to_string()}},
        "spec": {"controller": CONTROLLER},
    });
    Manifest::new("networking.k8s.io/v1", "IngressClass", None, CLASS, class)
}

fn probe_ingress() -> Manifest {
    // The middleware answers, so the backend is never called.
    let backend = json!({"service": {"name": NAME, "port": {"name": "web"}}});
    let ingress = json!({
        "metadata": {"annotations": {
            "kubernetes.io/description": "Do not delete: new Traefik pods are ready once they have loaded it.",
            "traefik.ingress.kubernetes.io/router.entrypoints": "traefik",
            "traefik.ingress.kubernetes.io/router.middlewares": "redirect-to-ping@file",
        }},
        "spec": {
            "ingressClassName": CLASS,
            "rules": [{"http": {"paths": [{"path": INGRESS_PROBE_PATH, "pathType": "Exact", "backend": backend}]}}],
        },
    });
    Manifest::new("networking.k8s.io/v1", "Ingress", Some(NAMESPACE), PROBE, ingress)
}

fn gateway_objects() -> [Manifest; 3] {
    let version = format!("{GATEWAY_GROUP}/v1");
    let class = json!({"controllerName": "traefik.io/gateway-controller"});
    let listener = json!({"name": "probe", "port": ADMIN_PORT, "protocol": "HTTP"});
    let gateway = json!({"gatewayClassName": CLASS, "listeners": [listener]});
    let target = json!({"type": "ReplaceFullPath", "replaceFullPath": INGRESS_PROBE_PATH});
    let route = json!({
        "parentRefs": [{"group": GATEWAY_GROUP, "kind": "Gateway", "name": PROBE}],
        "rules": [{
            "matches": [{"path": {"type": "Exact", "value": GATEWAY_PROBE_PATH}}],
            "filters": [{"type": "RequestRedirect", "requestRedirect": {"port": ADMIN_PORT, "path": target}}],
        }],
    });
    [
        Manifest::new(&version, "GatewayClass", None, CLASS, json!({"spec": class})),
        Manifest::new(&version, "Gateway", Some(NAMESPACE), PROBE, json!({"spec": gateway})),
        Manifest::new(&version, "HTTPRoute", Some(NAMESPACE), PROBE, json!({"spec": route})),
    ]
}

/// Traefik's options are environment variables, because server-side apply merges those by name: the ones that a user
/// adds survive the next `enable`.
fn option(name: &str, value: impl ToString) -> Value {
    json!({"name": format!("TRAEFIK_{name}"), "value": value.to_string()})
}

/// The options of both workloads. Traffic is accepted at `host`, or at all addresses if that is empty.
fn common_options(settings: &Settings, host: &str) -> Vec<Value> {
    let mut options = vec![
        option("GLOBAL_CHECKNEWVERSION", false),
        option("GLOBAL_SENDANONYMOUSUSAGE", false),
        option("LOG_NOCOLOR", true),
        option("PING", true),
        option("ENTRYPOINTS_TRAEFIK_ADDRESS", format!(":{ADMIN_PORT}")),
        // A Gateway's listeners must name the ports of entry points, so these equal the Service's.
        option("ENTRYPOINTS_WEB_ADDRESS", format!("{host}:80")),
        option("ENTRYPOINTS_WEB_ASDEFAULT", true),
        option("ENTRYPOINTS_WEBSECURE_ADDRESS", format!("{host}:443")),
        option("ENTRYPOINTS_WEBSECURE_ASDEFAULT", true),
        option("ENTRYPOINTS_WEBSECURE_HTTP_TLS", true),
        option("PROVIDERS_FILE_FILENAME", "/config/middlewares.yaml"),
        option("PROVIDERS_FILE_WATCH", false),
        option("PROVIDERS_KUBERNETESINGRESS_ALLOWEMPTYSERVICES", true),
        option("PROVIDERS_KUBERNETESINGRESS_STRICTPREFIXMATCHING", true),
    ];
    if !settings.is_default {
        // Otherwise Traefik also serves Ingresses without a class.
        options.push(option("PROVIDERS_KUBERNETESINGRESS_INGRESSCLASS", CLASS));
    }
    options
}

fn pod_template(settings: &Settings, component: &str, options: &[Value]) -> Value {
    let to_masters = json!({
        "serverName": access_model::dashboard::SERVER_NAME,
        "rootCAs": ["/var/run/secrets/kubernetes.io/serviceaccount/ca.crt"],
        // Pings find a master that has frozen.
        "forwardingTimeouts": {"dialTimeout": "5s", "readIdleTimeout": "2s", "pingTimeout": "3s"},
    });
    let middlewares = json!({
        "redirect-to-https": {"redirectScheme": {"scheme": "https", "permanent": true}},
        "redirect-to-ping": {"redirectRegex": {"regex": format!("{INGRESS_PROBE_PATH}$"), "replacement": "/ping"}},
    });
    let certificate = json!({"certFile": "/certificate/tls.crt", "keyFile": "/certificate/tls.key"});
    let file = json!({
        "http": {"serversTransports": {DASHBOARD: to_masters}, "middlewares": middlewares},
        "tls": {"stores": {"default": {"defaultCertificate": certificate}}},
    });
    let source = json!({"fieldPath": format!("metadata.annotations['{MIDDLEWARES}']")});
    let ping = json!({"path": "/ping", "port": ADMIN_PORT});
    json!({
        "metadata": {"labels": pod_labels(component), "annotations": {MIDDLEWARES: file.to_string()}},
        "spec": {
            "serviceAccountName": NAME,
            "priorityClassName": "system-cluster-critical",
            // A Service named `traefik` would add variables that Traefik reads as options.
            "enableServiceLinks": false,
            "terminationGracePeriodSeconds": ACCEPT_GRACE_SECONDS + DRAIN_SECONDS + 5,
            "securityContext": {
                "runAsNonRoot": true, "runAsUser": 65532, "runAsGroup": 65532,
                "seccompProfile": {"type": "RuntimeDefault"},
                "sysctls": [{"name": "net.ipv4.ip_unprivileged_port_start", "value": "0"}],
            },
            "containers": [{
                "name": "traefik",
                "image": settings.image,
                "env": options,
                "resources": {"requests": {"cpu": "50m", "memory": "64Mi"}},
                "securityContext": {
                    "allowPrivilegeEscalation": false,
                    "readOnlyRootFilesystem": true,
                    "capabilities": {"drop": ["ALL"]},
                },
                "readinessProbe": {"httpGet": ping, "periodSeconds": 2, "timeoutSeconds": 5},
                "livenessProbe": {"httpGet": ping, "periodSeconds": 10, "timeoutSeconds": 5, "failureThreshold": 6},
                "terminationMessagePolicy": "FallbackToLogsOnError",
                "volumeMounts": [
                    {"name": "config", "mountPath": "/config", "readOnly": true},
                    {"name": DEFAULT_CERTIFICATE, "mountPath": "/certificate", "readOnly": true},
                ],
            }],
            "volumes": [
                {"name": "config", "downwardAPI": {"items": [{"path": "middlewares.yaml", "fieldRef": source}]}},
                // Without the Secret, only the hosts that have no certificate of their own lose HTTPS.
                {"name": DEFAULT_CERTIFICATE, "secret": {"secretName": DEFAULT_CERTIFICATE, "optional": true}},
            ],
        },
    })
}

fn proxies(settings: &Settings) -> Manifest {
    let mut options = common_options(settings, "");
    options.push(option("METRICS_PROMETHEUS", true));
    // With the default of 2 s, requests go to backends that have already exited.
    options.push(option("PROVIDERS_PROVIDERSTHROTTLEDURATION", "50ms"));
    options.extend(READ_TIMEOUTS.map(|name| json!({"name": name, "value": READ_TIMEOUT})));
    for entry_point in ["WEB", "WEBSECURE", "TRAEFIK"] {
        let timer = |name: &str, seconds: u32| {
            option(&format!("ENTRYPOINTS_{entry_point}_TRANSPORT_LIFECYCLE_{name}"), format!("{seconds}s"))
        };
        options.push(timer("REQUESTACCEPTGRACETIMEOUT", ACCEPT_GRACE_SECONDS));
        options.push(timer("GRACETIMEOUT", DRAIN_SECONDS));
    }
    if settings.gateway_api {
        options.extend([
            json!({"name": GATEWAY_SWITCH, "value": "true"}),
            option("PROVIDERS_KUBERNETESGATEWAY_LABELSELECTOR", format!("{}={}", OWNER_LABEL.0, OWNER_LABEL.1)),
            // This provider writes status in any case, so a separate writer would conflict with it.
            option("PROVIDERS_KUBERNETESGATEWAY_STATUSADDRESS_SERVICE_NAMESPACE", NAMESPACE),
            option("PROVIDERS_KUBERNETESGATEWAY_STATUSADDRESS_SERVICE_NAME", NAME),
        ]);
    }
    let mut template = pod_template(settings, "proxy", &options);
    // Only the proxies buffer requests in files. For the emptyDir of a Deployment, `kubectl drain` would need a flag that
    // also deletes the data of users.
    append(&mut template["spec"]["volumes"], json!({"name": "tmp", "emptyDir": {}}));
    let container = &mut template["spec"]["containers"][0];
    append(&mut container["volumeMounts"], json!({"name": "tmp", "mountPath": "/tmp"}));
    container["ports"] = json!([
        {"name": "web", "containerPort": 80, "protocol": "TCP"},
        {"name": "websecure", "containerPort": 443, "protocol": "TCP"},
        {"name": "metrics", "containerPort": ADMIN_PORT, "protocol": "TCP"},
    ]);
    let path = if settings.gateway_api { GATEWAY_PROBE_PATH } else { INGRESS_PROBE_PATH };
    container["startupProbe"] = json!({
        "httpGet": {"path": path, "port": ADMIN_PORT}, "periodSeconds": 1, "timeoutSeconds": 5, "failureThreshold": 300,
    });
    let mut set = json!({"spec": {
        "selector": {"matchLabels": pod_labels("proxy")},
        // With the policy Local, a node without a ready pod would drop traffic.
        "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": "25%", "maxUnavailable": 0}},
        "template": template,
    }});
    if settings.image != PINNED_IMAGE {
        set["metadata"]["annotations"][CUSTOM_IMAGE] = json!(settings.image);
    }
    Manifest::new("apps/v1", "DaemonSet", Some(NAMESPACE), NAME, set)
}

fn append(list: &mut Value, item: Value) {
    if let Some(items) = list.as_array_mut() {
        items.push(item);
    }
}

fn status_writer(settings: &Settings) -> Manifest {
    let mut options = common_options(settings, "127.0.0.1");
    options.push(option("PROVIDERS_KUBERNETESINGRESS_INGRESSENDPOINT_PUBLISHEDSERVICE", format!("{NAMESPACE}/{NAME}")));
    let mut template = pod_template(settings, "status", &options);
    // When a node dies, the Ingresses' addresses change. If it was this pod's node, do not wait five minutes.
    template["spec"]["tolerations"] = json!(["not-ready", "unreachable"].map(|taint| {
        let key = format!("node.kubernetes.io/{taint}");
        json!({"key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 10})
    }));
    let spec = json!({"replicas": 1, "selector": {"matchLabels": pod_labels("status")}, "template": template});
    Manifest::new("apps/v1", "Deployment", Some(NAMESPACE), STATUS_WRITER, json!({"spec": spec}))
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::apps::v1::DaemonSet;

    use super::super::settings::GatewayDefinitions;
    use super::*;

    #[test]
    fn only_the_daemon_set_has_an_empty_dir() {
        let with_empty_dir = possible().into_iter().filter(|manifest| manifest.object.to_string().contains("emptyDir"));
        let titles: Vec<String> = with_empty_dir.map(|manifest| manifest.title()).collect();
        assert_eq!(titles, ["DaemonSet kube-system/barque-ingress"]);
    }

    #[test]
    fn a_custom_image_is_kept_until_another_is_named() {
        let choose = |image: Option<&str>, installed: Option<&Settings>| {
            let set: Option<DaemonSet> = installed.map(|old| serde_json::from_value(proxies(old).object).unwrap());
            Settings::choose(image, set.as_ref(), &[], &GatewayDefinitions::Absent)
        };
        let pinned = choose(None, None);
        assert_eq!(pinned.image, PINNED_IMAGE);
        assert!(proxies(&pinned).object["metadata"]["annotations"].is_null(), "an upgrade may move the pin");
        let mirror = choose(Some("mirror.example.com/traefik:1"), Some(&pinned));
        assert_eq!(choose(None, Some(&mirror)).image, "mirror.example.com/traefik:1");
        assert_eq!(choose(Some(PINNED_IMAGE), Some(&mirror)), pinned);
    }
}
