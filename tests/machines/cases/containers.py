"""Containers and volumes on Debian 13. The guest has cgroup v2 with its controllers, AppArmor and NFS.

Under emulation each container and each `kubectl exec` takes seconds, so the cases share pods and read /proc instead.
"""

import json
from typing import Any

from harness import manifests
from harness.cluster import Cluster, condition
from harness.inspection import PODS_SLICE
from harness.lab import Lab
from harness.machine import Machine
from harness.manifests import Object
from harness.process import until

PROFILE = """profile no-tmp flags=(attach_disconnected) {
  file,
  signal,
  deny /tmp/** w,
}
"""
# A script that runs out of memory once its container has the file /tmp/go.
HOG_ON_REQUEST = "until [ -e /tmp/go ]; do sleep 1; done; tail /dev/zero; exit 0"


def limits(memory: str, cpu: str = "1") -> Object:
    return {"resources": {"requests": {"memory": "16Mi", "cpu": "10m"}, "limits": {"memory": memory, "cpu": cpu}}}


def guest_pod(guest: Machine, name: str, script: str = manifests.IDLE, **fields: Any) -> Object:
    """A pod that is not evicted when the guest misses heartbeats, as it does on a loaded host."""
    return manifests.pod(name, script, node=guest.name, tolerations=[{"operator": "Exists"}], **fields)


def hog(guest: Machine) -> Object:
    """A child runs out of memory right after the start, and its parent would exit with 0."""
    return guest_pod(guest, "hog", "tail /dev/zero; exit 0", container=limits("32Mi"), restartPolicy="Never")


def status(pod: Object, container: str = "main") -> Object:
    statuses: list[Object] = pod["status"]["containerStatuses"]
    return next(entry for entry in statuses if entry["name"] == container)


def container_id(pod: Object, container: str = "main") -> str:
    uri: str = status(pod, container)["containerID"]
    return uri.split("://")[1]


def scope(pod: Object, container: str = "main") -> str:
    """Returns the systemd unit of a container."""
    return f"docker-{container_id(pod, container)}.scope"


def cgroup(pod: Object, container: str = "main") -> str:
    return f"$(echo {PODS_SLICE})/{scope(pod, container)}"


def process(pod: Object, container: str = "main") -> str:
    """Returns a shell word for the /proc directory of a container's oldest process."""
    return f"/proc/$(sort -n {cgroup(pod, container)}/cgroup.procs | sed -n 1p)"


def terminated(cluster: Cluster, name: str) -> tuple[str, int]:
    """Waits until a pod's container has exited, and returns the reason and the exit code."""

    def poll() -> Object | None:
        statuses = cluster.get(f"pod {name}")["status"].get("containerStatuses", [])
        return statuses[0]["state"].get("terminated") if statuses else None

    state = until(f"{name} to exit", poll, every=2)
    return state["reason"], state["exitCode"]


def resize(cluster: Cluster, name: str, memory: str, cpu: str) -> None:
    patch = json.dumps({"spec": {"containers": [{"name": "main"} | limits(memory, cpu)]}})
    cluster.kubectl(f"patch pod {name} --subresource resize --patch '{patch}'")

    def applied() -> bool:
        pod = cluster.get(f"pod {name}")
        has = status(pod)["resources"]["limits"]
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


def test_a_memory_limit_kills_the_whole_container_also_after_a_resize_and_a_reload(lab: Lab) -> None:
    cluster, guest = lab.pair(), lab.guest()
    assert not condition(cluster.get(f"node {guest.name}"), "LimitsNotEnforced")
    cluster.apply(hog(guest))
    sized = guest_pod(guest, "sized", HOG_ON_REQUEST, container=limits("32Mi", "500m"), restartPolicy="Never")
    pod = cluster.start(sized)
    settings = f"cd {cgroup(pod)}; cat cpu.max memory.max memory.swap.max memory.oom.group"
    assert (found := guest.out(settings).split()) == ["50000", "100000", str(32 << 20), "0", "1"], found
    resize(cluster, "sized", "48Mi", "750m")
    guest.run("systemctl daemon-reload")
    assert (found := guest.out(settings).split()) == ["75000", "100000", str(48 << 20), "0", "1"], found
    assert guest.unit(scope(pod), "OOMPolicy") == "kill", "only the agent keeps memory.oom.group set"
    guest.run(f"touch {process(pod)}/root/tmp/go")
    for name in "hog", "sized":
        assert (exited := terminated(cluster, name)) == ("OOMKilled", 137), (name, exited)


def test_an_oom_kill_that_docker_misses_is_reported(lab: Lab) -> None:
    """containerd's shim is stopped until systemd has removed the cgroup, which otherwise happens only now and then."""
    cluster, guest = lab.pair(), lab.guest()
    killed = cluster.start(guest_pod(guest, "killed", container=limits("32Mi"), restartPolicy="Never"))
    missed = cluster.start(guest_pod(guest, "missed", HOG_ON_REQUEST, container=limits("32Mi"), restartPolicy="Never"))
    directory = guest.out(f"echo {cgroup(missed)}")
    main = guest.out(f"echo {process(missed)}")
    shim = guest.out(f"sed -n 's/^PPid:\\s*//p' {main}/status")
    assert (name := guest.out(f"cat /proc/{shim}/comm")) == "containerd-shim", name
    guest.run(f"kill -STOP {shim}")
    try:
        guest.run(f"touch {main}/root/tmp/go")
        until("systemd to remove the cgroup", lambda: not guest.succeeds(f"test -d {directory}"), every=2)
    finally:
        guest.run(f"kill -CONT {shim}")
    exited = terminated(cluster, "missed")
    inspected = json.loads(guest.out(f"docker inspect {container_id(missed)}"))
    assert not inspected[0]["State"]["OOMKilled"], "Docker saw the kill, so the journal was not needed"
    assert exited == ("OOMKilled", 137), exited

    # The journal's entry about one container must not count for another that ran at the same time.
    guest.run(f"echo 1 >{cgroup(killed)}/cgroup.kill")
    assert (exited := terminated(cluster, "killed")) == ("Error", 137), exited


def test_privileged_and_confined_containers(lab: Lab) -> None:
    cluster, guest = lab.pair(), lab.guest()
    guest.run("apparmor_parser --replace", stdin=PROFILE.encode())
    confined = {"securityContext": {"appArmorProfile": {"type": "Localhost", "localhostProfile": "no-tmp"}}}
    cluster.apply(manifests.pod("rejected", node=cluster.admin.name, container=confined))
    pod = guest_pod(guest, "mixed", container=limits("32Mi") | {"securityContext": {"privileged": True}})
    pod["spec"]["containers"].append(pod["spec"]["containers"][0] | confined | {"name": "confined"})
    pod = cluster.start(pod)

    namespaces = guest.out(f"readlink {{/proc/1,{process(pod)},{process(pod, 'confined')}}}/ns/cgroup").split()
    assert namespaces[0] == namespaces[1] != namespaces[2], f"host, privileged, confined: {namespaces}"
    assert (label := guest.out(f"cat {process(pod, 'confined')}/attr/current")) == "no-tmp (enforce)", label
    # Docker ignores profiles on a machine in namespaces, even if the host's kernel has AppArmor.
    until("the rejection", lambda: cluster.get("pod rejected")["status"].get("reason") == "AppArmor", every=2)

    assert guest.unit(scope(pod), "OOMPolicy") == "continue", "an OOM kill in a nested cgroup would stop the container"
    # So the agent sets it, as with a systemd without OOMPolicy for scopes. A resize makes it look at once.
    file = f"{cgroup(pod)}/memory.oom.group"
    guest.run(f"echo 0 >{file}")
    resize(cluster, "mixed", "48Mi", "1")
    until("memory.oom.group to be set again", lambda: guest.out(f"cat {file}") == "1", every=2)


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
        volumes = [
            {"name": "claim", "persistentVolumeClaim": {"claimName": "squashed"}},
            {"name": "direct", "nfs": {"server": "127.0.0.1", "path": "/"}},
        ]
        mounts = {"volumeMounts": [{"name": name, "mountPath": f"/{name}"} for name in ("claim", "direct")]}
        user = {"runAsUser": 1000, "fsGroup": 2000}
        pod = cluster.start(guest_pod(guest, "squashed", container=mounts, volumes=volumes, securityContext=user))
        assert guest.out(f"cat {process(pod)}/root/{{claim,direct}}/old").split() == ["row", "row"]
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
        cluster.apply(hog(guest))
        assert (exited := terminated(cluster, "hog")) == ("OOMKilled", 137), exited
    finally:
        guest.run("rm /etc/docker/daemon.json; systemctl restart docker", timeout=600)
