"""`barque leave`, and the removal of the package."""

from harness import manifests
from harness.cluster import Cluster
from harness.inspection import TRACES, traces, unchanged
from harness.lab import Lab
from harness.machine import Machine
from harness.process import until
from harness.traffic import assert_pods_reach_each_other


def occupy(cluster: Cluster, machine: Machine) -> str:
    """Gives the machine a pod of a Deployment and a pod with a local volume, and returns the volume's name."""
    cluster.start_web()
    cluster.apply(manifests.claim("keeper"))
    cluster.start(manifests.pod_with_claim("keeper", node=machine.name))
    cluster.exec("keeper", "echo precious >/data/file")
    assert (found := traces(machine)).keys() == TRACES.keys(), f"some traces cannot be seen: {found}"
    return str(cluster.get("pvc keeper")["spec"]["volumeName"])


def assert_clean(machine: Machine, volume_name: str) -> None:
    assert not (left := traces(machine)), left
    volume = machine.out(f"find /var/lib/barque -name {volume_name}.img")
    assert not machine.out(f"losetup --associated {volume}"), "the volume is still attached"
    assert machine.out(f"debugfs -R 'cat /data/file' {volume}") == "precious"


def test_the_leader_leaves_and_joins_again(lab: Lab) -> None:
    cluster = lab.cluster()
    machine = cluster.leader()
    others = [other for other in cluster.masters if other is not machine]
    rest = Cluster(others, others)
    rest.namespace = cluster.namespace
    volume = occupy(cluster, machine)
    with unchanged(machine):
        refusal = machine.run("barque leave", check=False)
        assert refusal.status == 1 and "keeper" in refusal.stderr and "--accept-data-loss" in refusal.stderr, refusal

    machine.run("cp /etc/barque/kubeconfig /root/copy && cp /var/lib/barque/node/client.json /root/node.pem")
    output = machine.run("barque leave --accept-data-loss").output
    assert "2 masters" in output and "Pods stop before they are replaced" not in output, output
    server = f"https://{others[0].address}:6443"
    assert "revoked" in machine.run(f"kubectl --kubeconfig /root/copy -s {server} get --raw /api", check=False).stderr
    assert "revoked" in machine.out(f"curl -sk --cert /root/node.pem {server}/api")
    machine.run("rm /root/copy /root/node.pem")
    assert_clean(machine, volume)
    assert not machine.succeeds("kubectl config get-contexts barque")
    rest.wait_healthy()
    assert_pods_reach_each_other(rest, rest.ready_pods("web", 3))
    machine.reboot()
    assert not (left := traces(machine)), left

    assert "3 masters and tolerates 1 failure" in machine.run(rest.token("master")).output
    cluster.wait_healthy()
    cluster.kubectl("delete deployment web --cascade=foreground")
    assert_pods_reach_each_other(cluster, cluster.start_web())
    machine.run("rm -r /var/lib/barque/*/left-* /etc/barque/left-*")


def test_apt_purge_leaves_nothing_serving(lab: Lab) -> None:
    cluster = lab.cluster()
    machine = cluster.nodes[2]
    volume = occupy(cluster, machine)
    machine.run("apt purge -y barque")
    assert_clean(machine, volume)
    assert not machine.succeeds("command -v barque || test -e /etc/needrestart/conf.d/barque.conf")
    until("the pod to move", lambda: machine.name not in {p["spec"]["nodeName"] for p in cluster.ready_pods("web", 3)})

    # Data and configuration were kept, so the member can come back.
    machine.install(lab.package)
    machine.run("systemctl enable --now barque-master barque-node")
    cluster.wait_healthy()
    assert until("the pod to run again", lambda: cluster.exec("keeper", "cat /data/file").stdout) == "precious\n"
