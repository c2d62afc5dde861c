//! The table of clients: which existing programs run against this API in tests, and what of them does not work yet.

/// One client, or several versions of it.
pub struct Client {
    /// Its name and version.
    pub name: &'static str,
    /// What it does in the test.
    pub does: &'static str,
    /// The test's file below `tests/`.
    pub test: &'static str,
    /// What does not work yet, and why; empty where nothing is missing.
    pub missing: &'static str,
}

/// In the order of the document.
pub const CLIENTS: &[Client] = &[
    Client {
        name: "kubectl 1.32 and 1.37",
        does: "every command except cp, through the gateway and through a follower",
        test: "api/kubectl/mod.rs",
        missing: "",
    },
    Client {
        name: "kubectl 1.32 and 1.37",
        does: "cp and port-forward with real containers, through the gateway and through a follower",
        test: "docker/containers/commands.rs",
        missing: "",
    },
    Client {
        name: "kubectl 1.32 and 1.37",
        does: "rollouts, waits, watches, logs and applies that are in progress when the leader fails",
        test: "api/clients/kubectl.rs",
        missing: "",
    },
    Client {
        name: "Helm 4.3",
        does: "install, upgrade, rollback, test and uninstall of a chart with hooks and a custom kind",
        test: "api/clients/helm.rs",
        missing: "",
    },
    Client {
        name: "Python client 37",
        does: "typed and dynamic calls, every patch type, watches, informers, exec, leader election",
        test: "api/clients/python.rs",
        missing: "",
    },
    Client {
        name: "kopf 1.45",
        does: "create, update, resume and delete with finalizers, status and events",
        test: "api/clients/kopf.rs",
        missing: "",
    },
    Client {
        name: "kube-rs 5.3",
        does: "a controller with finalizer, owned objects, server-side apply, status and events",
        test: "api/clients/kube_rs.rs",
        missing: "",
    },
    Client {
        name: "Prometheus 2.53",
        does: "discovery of nodes, pods, services, endpoints and endpoint slices",
        test: "api/clients/prometheus.rs",
        missing: "",
    },
];
