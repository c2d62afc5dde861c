"""An emulated arm64 machine with pages of 16 KiB, as a node beside an x86-64 machine."""

import contextlib
import json

from fixtures.emulation import enable_arm64
from fixtures.lab import Lab
from harness import firmware, manifests
from harness.cluster import Cluster
from harness.installation import assert_on_release, running_containers
from harness.operations import Exit, Operations
from harness.process import until
from harness.releases import Releases, after

PAGE_BYTES = 16384
MIB = 1 << 20
GUEST = "arm64"
# The guest boots in minutes.
STUCK_SECONDS = 1200


def test_package_is_installed_and_the_node_joins(lab: Lab) -> None:
    cluster = lab.mixed_cluster()
    guest = cluster.nodes[1]
    assert guest.out("uname -m; getconf PAGESIZE").split() == ["aarch64", str(PAGE_BYTES)]
    assert guest.out("dpkg-query -W -f '${Architecture} ${Status}' barque") == "arm64 install ok installed"
    for node, architecture in zip(cluster.nodes, ["amd64", "arm64"], strict=True):
        found = cluster.get(f"node {node.name}")
        assert found["metadata"]["labels"]["kubernetes.io/arch"] == architecture
        assert found["status"]["nodeInfo"]["architecture"] == architecture


def test_pod_runs_and_its_sandbox_program_exits_on_a_signal(lab: Lab) -> None:
    cluster = lab.mixed_cluster()
    guest = cluster.nodes[1]
    cluster.start(manifests.pod("shell", f"uname -m; {manifests.IDLE}", node=GUEST))
    assert until("the pod's log", lambda: cluster.kubectl("logs shell").stdout) == "aarch64\n"
    assert cluster.exec("shell", "grep -m 1 KernelPageSize /proc/self/smaps").stdout.split()[1:] == ["16", "kB"]

    containers = guest.out("docker ps --no-trunc --format '{{.ID}} {{.Command}} {{.Names}}'").splitlines()
    (container,) = [line.split()[0] for line in containers if '"/sandbox"' in line and "shell" in line]
    program = guest.out(f"docker cp {container}:/sandbox /tmp/sandbox; base64 /tmp/sandbox")
    status = guest.out(f"docker kill --signal TERM {container} >/dev/null; docker wait {container}")
    assert status == "0"

    # The same program on ARMv8.0.
    sandbox = lab.sandbox()
    enable_arm64(sandbox)
    sandbox.run("base64 -d >program; chmod +x program", stdin=program.encode())
    sandbox.run("""./program & pid=$!
        until grep -q sigtimedwait /proc/$pid/wchan; do kill -0 $pid; sleep 0.1; done
        kill -TERM $pid; wait $pid""")


def test_memory_limit_is_enforced(lab: Lab) -> None:
    cluster = lab.mixed_cluster()
    # A multiple of 4 KiB, but not of this page size.
    limit = 64 * MIB + 4096
    resources = {"resources": {"limits": {"memory": str(limit)}}}
    script = f"until [ -e /tmp/go ]; do sleep 1; done; exec dd if=/dev/zero of=/dev/null bs={2 * limit} count=1"
    cluster.start(manifests.pod("hog", script, node=GUEST, container=resources, restartPolicy="Never"))
    assert int(cluster.exec("hog", "cat /sys/fs/cgroup/memory.max").stdout) == limit - limit % PAGE_BYTES
    cluster.exec("hog", f"dd if=/dev/zero of=/dev/null bs={limit // 2} count=1")
    cluster.exec("hog", "touch /tmp/go", check=False)
    ended = until("the end of the pod", lambda: container_state(cluster, "hog").get("terminated"), every=1)
    assert ended["reason"] == "OOMKilled", ended


def test_service_is_reached_across_the_machines(lab: Lab) -> None:
    cluster = lab.mixed_cluster()
    pods = cluster.start_web()
    names = [pod["metadata"]["name"] for pod in pods]
    for name, other in zip(names, reversed(pods), strict=True):
        assert_reaches(cluster, name, other["metadata"]["name"])
        size = cluster.exec(name, f"wget -T 60 -qO- http://{other['status']['podIP']}/big | wc -c").stdout
        assert int(size) == 300000


def test_volume_is_backed_up_and_restored_on_both_architectures(lab: Lab) -> None:
    cluster = lab.mixed_cluster()
    claim = manifests.claim("data", "64Mi")
    claim["metadata"]["annotations"] = {"backup.barque/schedule": "never"}
    cluster.apply(claim)
    cluster.start(manifests.pod_with_claim("data", node=GUEST))
    assert int(cluster.exec("data", "df -m /data").stdout.split()[-5]) <= 64, "the volume's size is not enforced"
    # The data of the sparse file begins and ends inside of pages.
    script = """cd /data; head -c 3000001 /dev/urandom >random; mkdir sub; echo text >sub/small; ln -s random link
        dd if=/dev/urandom of=sparse bs=4096 seek=1025 count=2; truncate -s 9000000 sparse; chown 999:998 sub/small"""
    cluster.exec("data", script)
    describe = "cd /data; sha256sum random sparse sub/small; readlink link; stat -c %u:%g:%a sub/small"
    written = cluster.exec("data", describe).stdout

    target = f"pvc/data -n {cluster.namespace}"
    cluster.admin.run("mkdir /srv/backups; barque backup enable /srv/backups --recovery-file /root/recovery.json")
    result = json.loads(cluster.admin.run(f"barque backup now {target} -o json", timeout=900).stdout)
    assert result["subjects"][0]["lastBackup"]["consistency"] == "snapshot", result
    cluster.exec("data", "echo later >/data/random")

    cluster.admin.run(f"barque restore {target} --as copy", timeout=900)
    cluster.start(manifests.pod_with_claim("copy", node=cluster.admin.name))
    assert cluster.exec("copy", describe).stdout == written

    cluster.admin.run(f"barque restore {target} --as second-copy", timeout=900)
    cluster.start(manifests.pod_with_claim("second-copy", node=GUEST))
    assert cluster.exec("second-copy", describe).stdout == written


def test_one_command_reboots_the_guest(lab: Lab) -> None:
    cluster = lab.mixed_cluster()
    operations = Operations(cluster)
    operations.stuck_seconds = STUCK_SECONDS
    with firmware.watching(cluster.nodes[1:]) as power:
        operations.run(f"reboot {GUEST}")
        assert power.rebooted() == [GUEST]


def test_one_command_upgrades_both_architectures(lab: Lab) -> None:
    with contextlib.ExitStack() as cleanup:
        packages = []
        for architecture in "amd64", "arm64":
            releases = Releases(lab.release.deb(architecture))
            cleanup.callback(releases.remove)
            new = after(releases.version)
            packages.append(releases.deb(new))
        cluster = lab.mixed_cluster()
        operations = Operations(cluster)
        operations.stuck_seconds = STUCK_SECONDS
        amd64, arm64 = operations.copy(*packages).split()

    refusals = operations.run(f"upgrade apply {amd64} --allow-downtime", Exit.REFUSED)["preview"]["refusals"]
    assert any(f"Machine {GUEST} " in text for text in refusals), refusals
    cluster.start_web()
    containers = running_containers(cluster.nodes)
    operations.run(f"upgrade apply {amd64} {arm64} --allow-downtime")
    assert_on_release(cluster.nodes, new)
    assert containers <= running_containers(cluster.nodes), "containers have restarted"


def container_state(cluster: Cluster, pod: str) -> manifests.Object:
    return dict(cluster.get(f"pod {pod}")["status"]["containerStatuses"][0]["state"])


def assert_reaches(cluster: Cluster, source: str, target: str) -> None:
    """Waits until a request from the pod `source` to the Service's name is answered by the pod `target`."""
    request = "wget -T 60 -qO- http://web"
    until(f"{source} to reach {target}", lambda: cluster.exec(source, request).stdout.strip() == target)
