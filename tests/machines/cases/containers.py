"""Containers and volumes on Debian 13. The guest has cgroup v2 with its controllers, AppArmor and NFS."""

import json

from harness import manifests
from harness.cluster import Cluster, condition
from harness.lab import Lab
from harness.manifests import Object
from harness.process import until

CGROUP = "/sys/fs/cgroup"
PROFILE = """profile no-tmp flags=(attach_disconnected) {
  file,
  signal,
  deny /tmp/** w,
}
"""


def limits(memory: str, cpu: str = "1") -> Object:
    return {"resources": {"requests": {"memory": "16Mi", "cpu": "10m"}, "limits": {"memory": memory, "cpu": cpu}}}


def scope(pod: Object) -> str:
    """Returns the systemd unit of a pod's container."""
    return f"docker-{pod['status']['containerStatuses'][0]['containerID'].split('://')[1]}.scope"


def terminated(cluster: Cluster, name: str) -> tuple[str, int]:
    """Waits until a pod's container has exited, and returns the reason and the exit code."""

    def poll() -> Object | None:
        statuses = cluster.get(f"pod {name}")["status"].get("containerStatuses", [])
        return statuses[0]["state"].get("terminated") if statuses else None

    state = until(f"{name} to exit", poll, every=2)
    return state["reason"], state["exitCode"]


def expect_group_kill(cluster: Cluster, node: str) -> None:
    """A child runs out of memory right after the start, and its parent would exit with 0."""
    pod = manifests.pod("hog", "tail /dev/zero; exit 0", node=node, container=limits("32Mi"), restartPolicy="Never")
    cluster.apply(pod)
    assert (found := terminated(cluster, "hog")) == ("OOMKilled", 137), found


def resize(cluster: Cluster, name: str, memory: str, cpu: str) -> None:
    patch = json.dumps({"spec": {"containers": [{"name": "main"} | limits(memory, cpu)]}})
    cluster.kubectl(f"patch pod {name} --subresource resize --patch '{patch}'")

    def applied() -> bool:
        pod = cluster.get(f"pod {name}")
        has = pod["status"]["containerStatuses"][0]["resources"]["limits"]
        return has == {"memory": memory, "cpu": cpu} and not condition(pod, "PodResizeInProgress")

    until(f"the resize of {name}", applied, every=2)


def test_read_only_mounts_are_recursive_only_on_request(lab: Lab) -> None:
    cluster = lab.pair()
    node = cluster.nodes[0]
    node.run("mkdir -p /srv/outer/inner; mount -t tmpfs inner /srv/outer/inner")
    try:
        mounts = [
            {"name": "outer", "mountPath": "/plain", "readOnly": True},
            {"name": "outer", "mountPath": "/recursive", "readOnly": True, "recursiveReadOnly": "IfPossible"},
        ]
        volumes = [{"name": "outer", "hostPath": {"path": "/srv/outer"}}]
        cluster.start(manifests.pod("reader", node=node.name, container={"volumeMounts": mounts}, volumes=volumes))
        script = "for path in /plain /plain/inner /recursive /recursive/inner; do touch $path/x && echo $path; done; :"
        assert cluster.exec("reader", script).stdout.split() == ["/plain/inner"]
    finally:
        node.run("umount --lazy /srv/outer/inner")


def test_new_volumes_have_no_features_that_older_nodes_lack(lab: Lab) -> None:
    cluster = lab.pair()
    node = cluster.nodes[0]
    for kind, describe, unwanted in ("ext4", "dumpe2fs -h", "orphan_file"), ("xfs", "xfs_db -r -c version", "NREXT64"):
        default = f"truncate -s 300M /tmp/{kind}; mkfs.{kind} -q /tmp/{kind}; {describe} /tmp/{kind}; rm /tmp/{kind}"
        assert unwanted in node.out(default), "this machine's default no longer has the feature"
        storage_class = {
            "apiVersion": "storage.k8s.io/v1",
            "kind": "StorageClass",
            "metadata": {"name": kind},
            "provisioner": "volumes.barque",
            "parameters": {"fsType": kind, "reserve": "false"},
            "volumeBindingMode": "WaitForFirstConsumer",
        }
        cluster.apply(storage_class, manifests.claim(kind, storageClassName=kind))
        cluster.start(manifests.pod_with_claim(kind, node=node.name))
        volume = cluster.get(f"pv {cluster.get(f'pvc {kind}')['spec']['volumeName']}")
        features = node.out(
            f"{describe} /var/lib/barque/node/agent/volumes/{volume['spec']['csi']['volumeHandle']}.img"
        )
        assert features and unwanted not in features, features
    cluster.kubectl("delete storageclass ext4 xfs")


def test_a_memory_limit_kills_the_whole_container(lab: Lab) -> None:
    cluster, guest = lab.pair(), lab.guest()
    assert not condition(cluster.get(f"node {guest.name}"), "LimitsNotEnforced")
    expect_group_kill(cluster, guest.name)


def test_limits_hold_after_a_resize_and_a_reload_of_systemd(lab: Lab) -> None:
    cluster, guest = lab.pair(), lab.guest()
    script = "mkfifo /tmp/go; read go </tmp/go; tail /dev/zero; exit 0"
    pod = manifests.pod("sized", script, node=guest.name, container=limits("32Mi", "500m"), restartPolicy="Never")
    unit = scope(cluster.start(pod))

    def settings() -> list[str]:
        return cluster.exec(
            "sized", f"cd {CGROUP}; cat cpu.max memory.max memory.swap.max memory.oom.group"
        ).stdout.split()

    assert (found := settings()) == ["50000", "100000", str(32 << 20), "0", "1"], found
    resize(cluster, "sized", "48Mi", "750m")
    guest.run("systemctl daemon-reload")
    assert (found := settings()) == ["75000", "100000", str(48 << 20), "0", "1"], found
    assert guest.unit(unit, "OOMPolicy") == "kill", "only the agent keeps memory.oom.group set"
    # The command is killed with the container.
    cluster.exec("sized", "echo >/tmp/go", check=False)
    assert (exited := terminated(cluster, "sized")) == ("OOMKilled", 137), exited


def test_the_agent_restores_an_oom_group_that_was_reset(lab: Lab) -> None:
    """A systemd without OOMPolicy for scopes resets it."""
    cluster, guest = lab.pair(), lab.guest()
    pod = cluster.start(manifests.pod("reset", node=guest.name, container=limits("32Mi")))
    file = f"{CGROUP}/system.slice/{scope(pod)}/memory.oom.group"
    guest.run(f"echo 0 >{file}")
    until("memory.oom.group to be set again", lambda: guest.out(f"cat {file}") == "1", every=5)


def test_only_privileged_pods_get_the_cgroup_namespace_of_the_host(lab: Lab) -> None:
    cluster, guest = lab.pair(), lab.guest()
    own = guest.out("readlink /proc/1/ns/cgroup")
    for name, privileged in ("privileged", True), ("plain", False):
        cluster.start(manifests.pod(name, node=guest.name, container={"securityContext": {"privileged": privileged}}))
        assert (cluster.exec(name, "readlink /proc/1/ns/cgroup").stdout.strip() == own) == privileged, name


def test_apparmor_profiles_are_enforced_or_the_pod_is_rejected(lab: Lab) -> None:
    cluster, guest = lab.pair(), lab.guest()
    guest.run("apparmor_parser --replace", stdin=PROFILE.encode())
    context = {"appArmorProfile": {"type": "Localhost", "localhostProfile": "no-tmp"}}
    cluster.start(manifests.pod("confined", node=guest.name, securityContext=context))
    assert cluster.exec("confined", "cat /proc/1/attr/current").stdout.strip() == "no-tmp (enforce)"
    assert "Permission denied" in cluster.exec("confined", "touch /tmp/x", check=False).stderr
    # Docker ignores profiles on a machine in namespaces, even if the host's kernel has AppArmor.
    cluster.apply(manifests.pod("rejected", node=cluster.admin.name, securityContext=context))
    until("the rejection", lambda: cluster.get("pod rejected")["status"].get("reason") == "AppArmor", every=2)


def test_fs_group_does_not_stop_a_pod_on_nfs_with_root_squash(lab: Lab) -> None:
    cluster, guest = lab.pair(), lab.guest()
    guest.write("/etc/exports", "/srv/export 127.0.0.1(rw,root_squash,no_subtree_check,fsid=0)\n")
    guest.run("install -d -m 777 /srv/export; mkdir -p /mnt/nfs; echo row >/srv/export/old")
    guest.run("systemctl start nfs-server; exportfs -r")
    # A `local` volume gets the pod's fsGroup like that of a CSI driver with `fsGroupPolicy: File`.
    guest.run("mount -t nfs4 127.0.0.1:/ /mnt/nfs")
    try:
        assert not guest.succeeds("chgrp 2000 /mnt/nfs/old"), "the server does not squash root"
        node = {"key": "kubernetes.io/hostname", "operator": "In", "values": [guest.name]}
        spec = {
            "capacity": {"storage": "1Gi"},
            "accessModes": ["ReadWriteOnce"],
            "local": {"path": "/mnt/nfs"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [node]}]}},
        }
        volume = {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": cluster.namespace}, "spec": spec}
        cluster.apply(volume, manifests.claim("squashed", storageClassName="", volumeName=cluster.namespace))
        pod = manifests.pod_with_claim("squashed", node=guest.name)
        pod["spec"]["securityContext"] = {"runAsUser": 1000, "fsGroup": 2000}
        pod["spec"]["volumes"].append({"name": "direct", "nfs": {"server": "127.0.0.1", "path": "/"}})
        pod["spec"]["containers"][0]["volumeMounts"].append({"name": "direct", "mountPath": "/direct"})
        cluster.start(pod)
        assert cluster.exec("squashed", "cat /data/old /direct/old").stdout.split() == ["row", "row"]
        cluster.kubectl("delete pod squashed")
        cluster.kubectl(f"delete pv {cluster.namespace} --wait=false")
    finally:
        guest.run("umount --lazy /mnt/nfs")


def test_the_cgroupfs_driver_kills_the_whole_container_too(lab: Lab) -> None:
    cluster, guest = lab.pair(), lab.guest()
    guest.write("/etc/docker/daemon.json", json.dumps({"exec-opts": ["native.cgroupdriver=cgroupfs"]}))
    try:
        guest.run("systemctl restart docker", timeout=600)
        assert guest.out("docker info --format '{{.CgroupDriver}}'") == "cgroupfs"
        cluster.wait_healthy()
        expect_group_kill(cluster, guest.name)
    finally:
        guest.run("rm /etc/docker/daemon.json; systemctl restart docker", timeout=600)
