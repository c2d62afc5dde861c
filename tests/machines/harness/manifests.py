"""Kubernetes objects for cases."""

from typing import Any

from .images import SHELL

Object = dict[str, Any]
IDLE = "trap exit TERM; sleep 2147483647 & wait"
# Answers requests on port 80 with the pod's name. /big does not fit into one packet.
SERVE = "mkdir -p /www; hostname >/www/index.html; head -c 300000 /dev/zero >/www/big; httpd -h /www; " + IDLE


def pod(name: str, script: str = IDLE, *, node: str = "", container: Object | None = None, **spec: Any) -> Object:
    """A pod with the label app=NAME. `container` and `spec` add fields; `node` pins it through the scheduler."""
    main = {"name": "main", "image": SHELL, "command": ["sh", "-c", script]} | (container or {})
    if node:
        spec["nodeSelector"] = {"kubernetes.io/hostname": node}
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "labels": {"app": name}},
        "spec": {"containers": [main], "terminationGracePeriodSeconds": 5} | spec,
    }


def claim(name: str, size: str = "32Mi", **spec: Any) -> Object:
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": {"name": name},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}} | spec,
    }


def pod_with_claim(name: str, *, node: str = "") -> Object:
    """A pod that has the claim of the same name at /data."""
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]
    return pod(name, node=node, container={"volumeMounts": [{"name": "data", "mountPath": "/data"}]}, volumes=volumes)


def web(replicas: int) -> list[Object]:
    """The Deployment `web`, spread over the nodes that are up, and its Service."""
    selector = {"matchLabels": {"app": "web"}}
    spread = {
        "maxSkew": 1,
        "topologyKey": "kubernetes.io/hostname",
        "whenUnsatisfiable": "DoNotSchedule",
        "nodeTaintsPolicy": "Honor",
        "labelSelector": selector,
    }
    probe = {"readinessProbe": {"httpGet": {"port": 80}, "periodSeconds": 1, "timeoutSeconds": 5}}
    spec = pod("web", SERVE, container=probe, topologySpreadConstraints=[spread])["spec"]
    template = {"metadata": {"labels": {"app": "web"}}, "spec": spec}
    return [
        {
            "apiVersion": "apps/v1",
            "kind": "Deployment",
            "metadata": {"name": "web"},
            "spec": {"replicas": replicas, "selector": selector, "template": template},
        },
        {
            "apiVersion": "v1",
            "kind": "Service",
            "metadata": {"name": "web"},
            "spec": {"type": "NodePort", "selector": {"app": "web"}, "ports": [{"port": 80}]},
        },
    ]
