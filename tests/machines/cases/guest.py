"""What needs Debian's own kernel and full privileges: WireGuard, and protection from the OOM killer."""

from harness import wireguard
from harness.lab import Lab

from .reservation import assert_hogs_are_contained

VXLAN_HEADER = 50


def test_pods_talk_across_wireguard(lab: Lab) -> None:
    cluster, guest = lab.pair(), lab.guest()
    assert "wireguard" in guest.out("ip -details link show wg0"), "the guest does not use the kernel's WireGuard"
    pods = cluster.start_web()

    def received() -> int:
        return int(guest.out("wg show wg0 transfer").split()[1])

    before = received()
    for pod, other in zip(pods, reversed(pods), strict=True):
        name, address = pod["metadata"]["name"], other["status"]["podIP"]
        assert int(cluster.exec(name, "cat /sys/class/net/eth0/mtu").stdout) == wireguard.MTU - VXLAN_HEADER
        assert int(cluster.exec(name, f"wget -T 30 -qO- http://{address}/big | wc -c").stdout) == 300000
        assert cluster.exec(name, "wget -T 30 -qO- http://web").stdout.startswith("web-")
    assert received() - before > 300000, "the pods' traffic bypassed the tunnel"


def test_the_oom_killer_prefers_pods_to_the_services(lab: Lab) -> None:
    cluster, guest = lab.pair(), lab.guest()
    assert guest.out(f"cat /proc/{guest.unit('barque-node', 'MainPID')}/oom_score_adj") == "-999"
    assert cluster.admin.unit("barque-master", "OOMScoreAdjust") == "-999"
    pod = next(pod for pod in cluster.start_web() if pod["spec"]["nodeName"] == guest.name)
    assert cluster.exec(pod["metadata"]["name"], "cat /proc/1/oom_score_adj").stdout.strip() == "1000"


def test_the_reservation_contains_hogs(lab: Lab) -> None:
    cluster, guest = lab.pair(), lab.guest()
    assert_hogs_are_contained(cluster, guest)
    assert "global_oom" not in guest.out("dmesg")
