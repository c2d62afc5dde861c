"""`barque doctor` on members, and its remedies."""

import base64
import json

from harness import inspection, manifests
from harness.inspection import doctor, remedy_commands
from harness.lab import SETUP_OUTPUT, Lab
from harness.machine import Machine
from harness.manifests import Object
from harness.process import until
from harness.traffic import assert_pods_reach_each_other, containers

# Warnings that are true of machines in namespaces, or that depend on the host.
EXPECTED = "cgroup", "clock.sync", "disk.", "kernel.modules", "memory", "engine.live-restore"
# A new cluster has no backup yet.
EXPECTED_AT_FIRST = "cluster.no-backup", "cluster.keys-not-saved"


def problems(machine: Machine) -> list[Object]:
    return [
        check
        for check in doctor(machine)
        if check["status"] == "failure"
        or (check["status"] == "warning" and not check["code"].startswith(EXPECTED + EXPECTED_AT_FIRST))
    ]


def find(machine: Machine, code: str) -> Object:
    checks = doctor(machine)
    found = [check for check in checks if check["code"] == code]
    assert found, f"no check {code} in {checks}"
    return found[0]


def test_a_healthy_cluster_has_no_problems(lab: Lab) -> None:
    for machine in lab.cluster().masters:
        with inspection.unchanged(machine):
            assert not (found := problems(machine)), found


def test_a_stopped_agent_is_found_from_both_sides(lab: Lab) -> None:
    cluster = lab.cluster()
    first, _, third = cluster.nodes
    third.run("systemctl stop barque-node")
    until("doctor to name the node", lambda: any(third.name in check["message"] for check in problems(first)))
    own = [check for check in problems(third) if "barque-node" in check["message"]]
    assert own, problems(third)
    third.run("systemctl start barque-node")
    cluster.wait_healthy()


def test_the_remedy_for_ufw_works(lab: Lab) -> None:
    cluster = lab.cluster()
    machine = cluster.nodes[2]
    machine.run("ufw --force enable")
    check = find(machine, "firewall.ufw")
    assert check["status"] == "warning" and "6443" in check["message"], check
    machine.run(remedy_commands(check))
    # Connections from before ufw would pass anyway.
    machine.reboot()
    cluster.wait_healthy()
    assert "Status: active" in machine.out("ufw status")
    assert_pods_reach_each_other(cluster, cluster.start_web())
    assert not (found := problems(machine) + problems(cluster.nodes[0])), found
    machine.run("ufw --force reset; rm /etc/ufw/*.rules.*")


def test_the_remedy_for_live_restore_restarts_nothing(lab: Lab) -> None:
    cluster = lab.cluster()
    machine = cluster.nodes[0]
    assert "barque doctor --live-restore" in machine.out(f"cat {SETUP_OUTPUT}"), "init did not offer it"
    machine.write("/etc/docker/daemon.json", '{\n  "max-concurrent-downloads": 2\n}\n')
    cluster.start(manifests.pod("bystander", node=machine.name))
    before = containers(cluster), machine.unit("docker", "MainPID")

    check = find(machine, "engine.live-restore")
    assert check["status"] == "warning", check
    machine.run(remedy_commands(check))
    assert inspection.has_live_restore(machine) and find(machine, "engine.live-restore")["status"] == "ok"
    assert json.loads(machine.out("cat /etc/docker/daemon.json")) == {
        "max-concurrent-downloads": 2,
        "live-restore": True,
    }
    assert (containers(cluster), machine.unit("docker", "MainPID")) == before
    inspection.disable_live_restore(machine)


def test_a_bundle_has_logs_and_state_but_no_secrets(lab: Lab) -> None:
    cluster = lab.cluster()
    machine, password = cluster.admin, "correct-horse-battery"
    cluster.kubectl(f"create secret generic login --from-literal password={password}")
    cluster.start(manifests.pod("witness", container={"env": [{"name": "PASSWORD", "value": password}]}))
    machine.run("cd $(mktemp -d); barque doctor --bundle /tmp/bundle.tar.gz")
    assert machine.out("stat -c %a /tmp/bundle.tar.gz") == "600"
    for member in "journal/master.log", "journal/node.log":
        assert "barque[" in machine.out(f"tar -xOf /tmp/bundle.tar.gz barque-bundle/{member}")
    content = machine.out("tar -xOf /tmp/bundle.tar.gz; rm /tmp/bundle.tar.gz")
    assert "witness" in content
    token_secret = machine.out(f"grep -o 'barque join barque[^ ]*' {SETUP_OUTPUT}").split(".")[3]
    key = machine.out("kubectl config view --raw -o jsonpath='{.users[0].user.client-key-data}'")
    for secret in password, base64.b64encode(password.encode()).decode(), token_secret, key, "PRIVATE KEY":
        assert secret not in content, f"the bundle contains {secret[:30]!r}"


def test_remedies_follow_os_release(lab: Lab) -> None:
    (machine,) = lab.fresh()
    machine.run("systemctl stop docker.socket docker; rm -f /run/docker.sock /usr/sbin/{dockerd,nft,drbdsetup}")
    assert "apt install docker.io" in find(machine, "engine")["remedy"]

    machine.run("rm /etc/os-release")
    machine.write("/etc/os-release", 'ID="rocky"\r\nID_LIKE="rhel centos fedora"\r\nVERSION_ID="9.4"\r\n')
    machine.write("/usr/bin/docker", '#!/bin/sh\nexec /usr/bin/podman "$@"\n', "755")
    assert "drbd84-utils from ELRepo" in find(machine, "kernel.drbd")["message"]
    refusal = machine.run("barque init", check=False).output
    for words in "podman-docker", "dnf install --allowerasing docker-ce", "dnf install iproute nftables":
        assert words in refusal, refusal
    assert "apt " not in refusal, refusal

    machine.run("rm /etc/os-release /usr/lib/os-release")
    assert "Install iproute2 and nftables" in find(machine, "kernel.network")["remedy"]
