"""Where Barque answers differently from Kubernetes: (scenario, observation) -> (Barque's answer, why)."""

from typing import Any

SECCOMP = "pods without a profile get the engine's, unless the node's configuration says otherwise"
UTS = "Docker cannot put a container into the UTS namespace of another; each has the pod's host name"

DIFFERENCES: dict[tuple[str, str], tuple[Any, str]] = {
    ("isolation.seccomp_profiles", "unset/c mode"): (["2"], SECCOMP),
    ("isolation.namespaces", "within a pod"): (["ipc", "net"], UTS),
    ("isolation.namespaces", "with shareProcessNamespace"): (["ipc", "net", "pid"], UTS),
}
