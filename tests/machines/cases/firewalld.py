"""Machines with the services that RHEL and Fedora run by default: firewalld and NetworkManager."""

from harness.cluster import Cluster, join_command
from harness.inspection import doctor, remedy_commands
from harness.lab import Lab
from harness.machine import Machine
from harness.manifests import Object
from harness.process import until
from harness.site import on_each
from harness.traffic import assert_pods_reach_each_other

NODE_PORT = 30080
# A port of the machine outside the cluster.
OUTSIDE_PORT = 8080


def warnings(machine: Machine) -> dict[str, Object]:
    """Doctor's checks of the firewall that did not pass, by their codes."""
    checks = doctor(machine)
    return {
        check["code"]: check for check in checks if check["code"].startswith("firewall") and check["status"] != "ok"
    }


def follow_remedy(machine: Machine, code: str, words: str) -> None:
    found = warnings(machine)
    assert list(found) == [code] and words in found[code]["message"], found
    machine.run(remedy_commands(found[code]))
    assert not (remaining := warnings(machine)), remaining


def take_link_from_network_manager(machine: Machine) -> None:
    def verdicts() -> list[Object]:
        return [check for check in doctor(machine) if check["code"] == "network-manager"]

    link = until("the router's link", lambda: machine.out("basename -a /sys/class/net/* | grep ^bq"))
    # These machines have no udev, so NetworkManager does this by itself, unless the agent's address is there first.
    machine.run(f"nmcli connection add type ethernet ifname {link} con-name taken; nmcli --wait 0 connection up taken")
    (check,) = verdicts()
    assert check["status"] == "warning", check
    machine.run(remedy_commands(check))
    until("NetworkManager to release the link", lambda: machine.out(f"nmcli -t device | grep ^{link}:.*:unmanaged"))
    assert [check["status"] for check in verdicts()] == ["ok"]


def reaches_node_port(client: Machine, node: Machine) -> bool:
    return client.succeeds(f"curl -fsS --max-time 5 http://{node.address}:{NODE_PORT}")


def reaches_outside(cluster: Cluster, pod: Object, outside: Machine) -> bool:
    request = f"wget -T 5 -qO- http://{outside.address}:{OUTSIDE_PORT}/hostname"
    return cluster.exec(pod["metadata"]["name"], request, check=False).stdout.strip() == outside.name


def start_web(cluster: Cluster, outside: Machine) -> list[Object]:
    """Starts `web` with a node port, and a server on the machine outside."""
    outside.run(f"systemd-run busybox httpd -f -p {OUTSIDE_PORT} -h /etc")
    pods = cluster.start_web()
    spec = {"type": "NodePort", "selector": {"app": "web"}, "ports": [{"port": 80, "nodePort": NODE_PORT}]}
    cluster.apply({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "public"}, "spec": spec})
    return pods


def assert_all_paths_work(cluster: Cluster, pods: list[Object], outside: Machine) -> None:
    assert_pods_reach_each_other(cluster, pods)
    until("pods to reach another machine", lambda: all(reaches_outside(cluster, pod, outside) for pod in pods))
    until("the node ports", lambda: all(reaches_node_port(outside, node) for node in cluster.nodes))
    # This also probes cluster DNS and the API from every node's router.
    until("`barque net check` to pass", lambda: cluster.admin.succeeds("barque net check"))


def test_the_remedies_open_a_cluster_and_survive_a_reload_and_a_reboot(lab: Lab) -> None:
    first, second, outside = lab.fresh(3)
    cluster = Cluster([first], nodes=[first, second])
    # Docker registers its bridge with firewalld when it starts.
    start = "systemctl enable --now firewalld NetworkManager; systemctl restart docker"
    on_each(cluster.nodes, lambda machine: machine.run(start))
    # The second machine's interface is outside the default zone.
    second.run("firewall-cmd --permanent --zone=internal --change-interface=eth0; firewall-cmd --reload")

    assert "firewalld blocks 6443/tcp" in first.run("barque init").output
    take_link_from_network_manager(first)
    connect = f"socat -u /dev/null TCP:{first.address}:6443,connect-timeout=5"
    assert not second.succeeds(connect), "firewalld does not block the API"
    follow_remedy(first, "firewall.firewalld", "6443/tcp, 6444/tcp, 10250/tcp, 4789/udp, traffic of pods")
    assert second.succeeds(connect)

    second.run(join_command(first.out("barque token create --role node --print-join-command")))
    take_link_from_network_manager(second)
    cluster.wait_healthy()
    pods = start_web(cluster, outside)
    assert not first.succeeds("barque net check"), "firewalld does not block the second node"
    second.run("firewall-cmd --zone=internal --add-port=10250/tcp --add-port=4789/udp")
    (blocked,) = (pod for pod in pods if pod["spec"]["nodeName"] == second.name)
    assert cluster.exec(blocked["metadata"]["name"], "true").status == 0
    assert not reaches_outside(cluster, blocked, outside), "firewalld forwards the traffic of pods without a rule"
    second.run("firewall-cmd --zone=trusted --add-interface=bq+")
    follow_remedy(second, "firewall.firewalld", "After its next reload, firewalld blocks 10250/tcp, 4789/udp, traffic")
    assert_all_paths_work(cluster, pods, outside)

    on_each(cluster.nodes, lambda machine: machine.run("firewall-cmd --reload; systemctl restart NetworkManager"))
    assert_all_paths_work(cluster, pods, outside)

    second.run("sed -i 's/^StrictForwardPorts=no/StrictForwardPorts=yes/' /etc/firewalld/firewalld.conf")
    second.run("firewall-cmd --reload")
    assert not reaches_node_port(outside, second), "StrictForwardPorts does not block node ports"
    follow_remedy(second, "firewall.forwarding", "node ports")

    second.reboot()
    cluster.wait_healthy()
    assert second.out("firewall-cmd --state") == "running" and second.succeeds("systemctl is-active NetworkManager")
    assert not (found := warnings(second)), found
    assert second.succeeds("nmcli -t device | grep ^bq.*:unmanaged")
    assert_all_paths_work(cluster, cluster.ready_pods("web", 2), outside)
