"""Docker under systemd in other configurations than the default, each on a machine of its own."""

from harness import manifests
from harness.cluster import condition, configure_by_hand
from harness.lab import Lab
from harness.process import until

# Takes longer to exit than Docker's default stop timeout of 10 s.
SLOW_EXIT = "trap 'sleep 13; touch /out/$(hostname); exit' TERM; touch /tmp/ready; sleep 2147483647 & wait"


def test_a_missing_memory_controller_is_reported_and_restarts_nothing(lab: Lab) -> None:
    [machine] = lab.fresh()
    # Where the host hands the controller down, the machine's systemd keeps it from Docker.
    machine.write("/etc/systemd/system/system.slice.d/memory.conf", "[Slice]\nDisableControllers=memory\n")
    machine.run("systemctl daemon-reload; systemctl restart docker")
    assert machine.out("docker info --format '{{.MemoryLimit}}'") == "false"
    cluster = configure_by_hand([machine], [machine])
    container = {
        "resources": {"limits": {"memory": "64Mi", "cpu": "500m"}},
        "resizePolicy": [{"resourceName": "memory", "restartPolicy": "RestartContainer"}],
    }
    cluster.start(manifests.pod("limited", container=container))
    reported = condition(cluster.get(f"node {machine.name}"), "LimitsNotEnforced")
    assert "cgroup_enable=memory cgroup_memory=1" in reported.get("message", ""), reported
    until("the pod's event", lambda: cluster.items("events --field-selector reason=LimitNotEnforced"))
    # The first pod would have been stopped by the time a second one is ready.
    cluster.start(manifests.pod("later"))
    pod = cluster.get("pod limited")
    assert pod["status"]["containerStatuses"][0]["restartCount"] == 0, pod["status"]
    assert not condition(pod, "PodResizeInProgress"), pod["status"]


def test_containers_do_not_inherit_a_limit_of_1024_open_files(lab: Lab) -> None:
    [machine] = lab.fresh()
    # Docker 29 has no LimitNOFILE, so it gets systemd's soft limit.
    for unit in "containerd", "docker":
        machine.write(f"/etc/systemd/system/{unit}.service.d/files.conf", "[Service]\nLimitNOFILE=1024:8192\n")
    machine.run("systemctl daemon-reload; systemctl restart containerd docker")
    cluster = configure_by_hand([machine], [machine])
    cluster.start(manifests.pod("server"))
    limits = cluster.exec("server", "grep 'open files' /proc/1/limits").stdout
    assert limits.split()[3:5] == ["8192", "8192"], limits


def test_stopping_docker_gives_containers_their_grace_period(lab: Lab) -> None:
    [machine] = lab.fresh()
    cluster = configure_by_hand([machine], [machine])
    container = {
        "volumeMounts": [{"name": "out", "mountPath": "/out"}],
        "readinessProbe": {"exec": {"command": ["test", "-e", "/tmp/ready"]}, "periodSeconds": 1, "timeoutSeconds": 30},
    }
    volumes = [{"name": "out", "hostPath": {"path": "/srv/out", "type": "DirectoryOrCreate"}}]
    for name, shared in ("own", False), ("shared", True):
        spec = {"volumes": volumes, "terminationGracePeriodSeconds": 25, "shareProcessNamespace": shared}
        pod = manifests.pod(name, SLOW_EXIT, container=container)
        pod["spec"] |= spec
        cluster.start(pod)
    machine.run("systemctl stop docker.socket docker")
    assert (finished := machine.out("ls /srv/out").split()) == ["own", "shared"], finished
