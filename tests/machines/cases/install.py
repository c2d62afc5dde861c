"""`barque init` and `barque join`, and access to the cluster that they make."""

import re

from harness import inspection
from harness.cluster import Cluster, is_ready, join_command
from harness.lab import SETUP_OUTPUT, Lab
from harness.machine import Machine
from harness.process import until
from harness.traffic import assert_pods_reach_each_other


def test_three_commands_make_a_cluster_that_tolerates_a_failure(lab: Lab) -> None:
    cluster = lab.cluster()
    first, second, third = (machine.out(f"cat {SETUP_OUTPUT}") for machine in cluster.masters)
    assert "tolerates no failure" in first and "tolerates no failure" in second, first + second
    assert "3 masters and tolerates 1 failure" in third, third
    for machine in cluster.masters:
        assert machine.out("systemctl is-enabled barque-master barque-node").split() == ["enabled"] * 2
        assert machine.out("kubectl get nodes -o name").split() == ["node/m1", "node/m2", "node/m3"]
        readable = machine.out("runuser -u nobody -- find /var/lib/barque /etc/barque -type f -readable || true")
        assert set(readable.split()) <= {"/etc/barque/master.yaml", "/etc/barque/node.yaml"}, readable


def test_pods_and_services_work_across_machines(lab: Lab) -> None:
    cluster = lab.cluster()
    assert_pods_reach_each_other(cluster, cluster.start_web())
    port = cluster.get("service web")["spec"]["ports"][0]["nodePort"]
    for client, server in zip(cluster.nodes, cluster.nodes[1:] + cluster.nodes[:1], strict=True):
        assert client.out(f"curl -fsS --max-time 10 http://{server.address}:{port}").startswith("web-")


def test_repeating_init_and_join_changes_nothing(lab: Lab) -> None:
    first, *others = lab.cluster().masters
    join = join_command(first.out(f"cat {SETUP_OUTPUT}"))
    for machine, command in (first, "barque init"), *((other, join) for other in others):
        before = machine.out("sha256sum /etc/barque/*.yaml; pgrep -x barque")
        assert "tolerates 1 failure" in machine.run(command).output
        assert machine.out("sha256sum /etc/barque/*.yaml; pgrep -x barque") == before


def interrupt(machine: Machine, command: str, step: str, signal: str) -> None:
    """Sends the command one signal as soon as it begins the step. Only a terminal shows that, and may redraw it."""
    machine.run(
        f"""set -m; sent=; rm -f /tmp/screen; mkfifo /tmp/screen
        script --quiet --return --command 'echo $$ >/tmp/pid; exec {command} </dev/null' /dev/null >/tmp/screen &
        while IFS= read -r -N1 character; do
          shown+=$character
          if [[ -z $sent && $shown == *'… {step}' ]]; then kill -{signal} $(</tmp/pid); sent=yes; fi
        done </tmp/screen
        echo "$shown"
        ! wait $! && test -n "$sent"
        """
    )


def test_interrupted_init_and_join_finish_when_repeated(lab: Lab) -> None:
    first, second, third = machines = lab.fresh(3)
    for step, signal in ("Creating the cluster", "KILL"), ("Starting the master", "INT"), ("Starting the node", "KILL"):
        interrupt(first, "barque init", step, signal)
    join = join_command(first.out("barque init"))
    for step, signal in ("Joining as a master", "INT"), ("Starting the master", "KILL"), ("Starting the node", "INT"):
        interrupt(second, join, step, signal)
    second.run(join)
    # The token admits two machines, however often the second has tried. This one is also rebooted halfway.
    interrupt(third, join, "Starting the node", "KILL")
    third.reboot()
    assert "3 masters and tolerates 1 failure" in third.run(join).output
    Cluster(machines, machines).wait_healthy()


def test_a_fourth_machine_joins_as_a_node_and_leaves(lab: Lab) -> None:
    cluster, (fourth,) = lab.cluster(), lab.fresh()
    fourth.run("useradd --create-home alice; echo 'alice ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/alice")
    fourth.run(f"runuser -l alice -c 'sudo {cluster.token('node')}'")
    assert fourth.unit("barque-master", "ActiveState") == "inactive"
    for kubectl in "kubectl get nodes -o name", "runuser -l alice -c 'kubectl get nodes -o name'":
        assert f"node/{fourth.name}" in fourth.out(kubectl).split()
    assert "Forbidden" in fourth.run("kubectl get secrets -A", check=False).stderr

    larger = Cluster(cluster.masters, [*cluster.nodes, fourth])
    larger.namespace = cluster.namespace
    assert_pods_reach_each_other(larger, larger.start_web())

    fourth.run("runuser -l alice -c 'sudo barque leave --delete-data'")
    assert not (left := inspection.traces(fourth)), left
    assert not (files := fourth.out("find /var/lib/barque /etc/barque -type f")), files
    cluster.wait_healthy()
    assert fourth.name not in {pod["spec"]["nodeName"] for pod in cluster.ready_pods("web", 4)}


def test_join_can_be_limited_to_one_role(lab: Lab) -> None:
    first, master, node = lab.fresh(3)
    join = join_command(first.out("barque init --role master"))
    master.run(f"{join} --role master")
    node.run(f"{join} --role node")
    running = [machine.out("pgrep -ax barque | cut -d' ' -f3") for machine in (first, master, node)]
    assert running == ["master", "master", "node"], running
    nodes = Cluster([master], [node]).items("nodes")
    assert [(entry["metadata"]["name"], is_ready(entry)) for entry in nodes] == [(node.name, True)]


def test_the_api_address_survives_its_holder(lab: Lab) -> None:
    *masters, laptop = lab.fresh(4)
    first = masters[0]
    with inspection.unchanged(first):
        refusal = first.run(f"barque init --api-address {laptop.address}", check=False).stderr
    assert "already answers" in refusal, refusal
    address = first.network.address(200)
    join = join_command(first.out(f"barque init --api-address {address}"))
    for other in masters[1:]:
        assert f"API address is https://{address}:6443" in other.run(f"{join} --role master").output
    laptop.write("/root/.kube/config", first.out("barque kubeconfig"), "600")
    assert f"server: https://{address}:6443" in laptop.out("kubectl config view --minify")
    laptop.run("kubectl create configmap before")

    holder = next(master for master in masters if first.out("barque api-address show").endswith(f" {master.name}"))
    holder.power_cut()
    until("the next holder", lambda: laptop.succeeds("kubectl --request-timeout=2s get configmap before"))

    # A killed master cannot remove its table.
    survivor = next(master for master in masters if master is not holder)
    survivor.run("systemctl kill --signal=KILL barque-master; barque leave --stop-only")
    assert "barque-api" not in survivor.out("nft list tables")


def test_a_laptop_gets_a_kubeconfig_with_a_role_and_an_expiry(lab: Lab) -> None:
    cluster, (laptop,) = lab.cluster(), lab.fresh()
    command = f"barque kubeconfig --user alice --role edit --namespace {cluster.namespace} --expires 2d"
    laptop.write("/root/.kube/config", cluster.admin.out(command), "600")
    assert re.search(r"Username\s+alice", laptop.out("kubectl auth whoami"))
    laptop.run(f"kubectl -n {cluster.namespace} create configmap mine")
    assert "Forbidden" in laptop.run("kubectl -n kube-system get secrets", check=False).stderr
    certificate = "kubectl config view --raw -o jsonpath='{.users[0].user.client-certificate-data}' | base64 -d"
    valid = [laptop.succeeds(f"{certificate} | openssl x509 -checkend {hours * 3600}") for hours in (47, 49)]
    assert valid == [True, False], valid

    laptop.run("systemd-run barque gateway --kubeconfig /root/.kube/config")
    read = f"kubectl --server https://127.0.0.1:7443 -n {cluster.namespace} get configmap mine"
    until("the laptop's gateway", lambda: laptop.succeeds(read))
    cluster.admin.run("barque kubeconfig --user alice --revoke")
    until("the revocation", lambda: "Forbidden" in laptop.run(read, check=False).stderr)
