"""Mistakes are refused before anything changes, with what to do."""

import base64
import json
import re

from harness.cluster import Cluster, join_command
from harness.inspection import unchanged
from harness.lab import SETUP_OUTPUT, Lab
from harness.machine import Machine
from harness.process import until


def refused(machine: Machine, command: str, cause: str, remedy: str) -> None:
    """Asserts that the command fails with output that matches both patterns, and leaves the machine as it was."""
    with unchanged(machine):
        result = machine.run(command, check=False)
        assert result.status == 1, f"{command}: {result}"
    for pattern in cause, remedy:
        assert re.search(pattern, result.stderr), f"{command}: no {pattern!r} in:\n{result.stderr}"


def expired_token(cluster: Cluster) -> str:
    """A token lasts at least an hour and the machines share the host's clock, so the cluster's record is backdated."""
    command = cluster.token("node")
    secrets = cluster.items("secrets -A --field-selector type=barque.io/join-token")
    (secret,) = (secret for secret in secrets if secret["metadata"]["name"].endswith(command.split(".")[2]))
    record = json.loads(base64.b64decode(secret["data"]["record"]))
    secret["stringData"] = {"record": json.dumps(record | {"expiresAt": secret["metadata"]["creationTimestamp"]})}
    cluster.admin.run("kubectl replace -f -", stdin=json.dumps(secret).encode())
    return command


def test_a_machine_that_is_not_ready(lab: Lab) -> None:
    cluster, (machine,) = lab.cluster(), lab.fresh()
    commands = "barque init", cluster.token("master")
    for command in *commands, "barque leave":
        refused(machine, f"runuser -u nobody -- {command}", "root", "sudo")
    for command in commands:
        # Programs recognize systemd by this directory.
        without_systemd = f"unshare --mount sh -ec 'mount -t tmpfs tmpfs /run/systemd; {command}'"
        refused(machine, without_systemd, "does not run systemd", "barque master|configuration")

    for port in 6443, 6444, 7443, 10250:
        machine.run(f"systemd-run --unit other busybox httpd -f -p {port} -h /srv")
        until(f"a server on port {port}", lambda: machine.succeeds(f"ss -Hlnt | grep :{port}"))  # noqa: B023
        for command in commands:
            refused(machine, command, f"{port} is in use by .*busybox", "(?i)stop")
        machine.run("systemctl stop other")

    machine.run("systemctl stop docker.socket docker")
    for command in commands:
        refused(machine, command, "Docker", "systemctl .*docker")
    machine.run("dpkg --purge docker.io; rm -f /run/docker.sock")
    for command in commands:
        refused(machine, command, "Docker", "install")
    assert "3 masters" in cluster.admin.out("barque init")


def test_a_machine_with_several_addresses(lab: Lab) -> None:
    (machine,) = lab.fresh()
    machine.run("ip address add 172.30.0.5/24 dev eth0; ip route add 10.244.0.0/16 via 172.30.0.1")
    refused(machine, "barque init", f"(?=.*{machine.address})(?=.*172.30.0.5)", "--address")
    refused(machine, "barque init --address 172.30.0.6", "172.30.0.6", "--address")
    machine.run(f"barque init --address {machine.address}")
    assert not machine.out("kubectl get nodes -o jsonpath='{.items[0].spec.podCIDR}'").startswith("10.244.")


def test_damaged_and_spent_tokens(lab: Lab) -> None:
    cluster, (machine,) = lab.cluster(), lab.fresh()
    refused(machine, expired_token(cluster), "expired", "barque token create")
    refused(machine, join_command(cluster.admin.out(f"cat {SETUP_OUTPUT}")), "used up", "barque token create")
    token = cluster.token("node").split()[-1]
    for length in 30, len(token) // 2, len(token) - 1:
        refused(machine, f"barque join {token[:length]}", "incomplete", "(?i)copy all")
    # The shell runs the first line of a token that was pasted with a line break.
    refused(machine, f"barque join {token[:80]}\n{token[80:]}", "incomplete", "line break")
    # In quotes the whole token arrives, and it is still unused.
    machine.run(f"barque join '{token[:80]}\r\n  {token[80:]}'")
    machine.run("barque leave")
    cluster.wait_healthy()


def test_members_of_a_cluster(lab: Lab) -> None:
    cluster, (other,) = lab.cluster(), lab.fresh()
    refused(other, "barque leave", "not a member", "Nothing was changed")
    refused(cluster.masters[1], "barque init", "already a member", "barque leave")
    foreign = join_command(other.out("barque init"))
    refused(cluster.masters[1], foreign, "another cluster", "barque leave")
    refused(other, cluster.token("node"), "another cluster", "barque leave")
    refused(other, "barque leave", "last master", "--force")
    assert other.out("kubectl get nodes -o jsonpath='{.items[*].spec.unschedulable}'") == ""


def test_leave_of_a_master_that_the_quorum_needs(lab: Lab) -> None:
    cluster = lab.cluster()
    first = cluster.leader()
    second, third = (machine for machine in cluster.masters if machine is not first)
    third.run("systemctl stop barque-master")
    # At once: the leader has not yet missed it.
    for machine in first, second:
        refused(machine, "barque leave", "quorum|majority", "(?i)start")
    assert not any(node["spec"].get("unschedulable") for node in cluster.items("nodes"))
    third.run("systemctl start barque-master")
    cluster.wait_healthy()
