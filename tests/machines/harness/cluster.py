"""A Barque cluster on test machines, used through kubectl and `barque` as an operator would."""

import json
import re

from . import manifests
from .machine import Machine
from .manifests import Object
from .process import Failure, Result, until
from .site import on_each

KUBECONFIG = "/root/.kube/config"


def join_command(output: str) -> str:
    """Returns the line for other machines that `barque init` or `barque token create` has printed."""
    lines: list[str] = re.findall(r"^ *(barque join barque\.\S+)$", output, re.MULTILINE)
    assert len(lines) == 1, f"expected one `barque join` line in:\n{output}"
    return lines[0]


def condition(thing: Object, kind: str) -> Object:
    """Returns a condition of a pod or node, or {}."""
    return next((entry for entry in thing.get("status", {}).get("conditions", []) if entry["type"] == kind), {})


def is_ready(thing: Object) -> bool:
    return condition(thing, "Ready").get("status") == "True" and "deletionTimestamp" not in thing["metadata"]


class Cluster:
    def __init__(self, masters: list[Machine], nodes: list[Machine]) -> None:
        self.masters = masters
        self.nodes = nodes
        self.namespace = "default"

    @property
    def admin(self) -> Machine:
        """The machine where commands run: the first master that is on."""
        return next(machine for machine in self.masters if machine.is_on())

    def kubectl(self, arguments: str, *, stdin: bytes = b"", check: bool = True) -> Result:
        return self.admin.run(f"kubectl -n {self.namespace} {arguments}", stdin=stdin, check=check)

    def apply(self, *objects: Object) -> None:
        self.kubectl("apply -f -", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}).encode())

    def get(self, what: str) -> Object:
        found: Object = json.loads(self.kubectl(f"get {what} -o json --request-timeout=10s").stdout)
        return found

    def items(self, what: str) -> list[Object]:
        return list(self.get(what)["items"])

    def exec(self, pod: str, script: str, *, check: bool = True) -> Result:
        """Runs a shell script in a pod."""
        return self.kubectl(f"exec -i {pod} -- sh -e", stdin=script.encode(), check=check)

    def ready_pods(self, app: str, count: int) -> list[Object]:
        """Waits until exactly `count` pods with the label `app` are ready."""

        def poll() -> list[Object]:
            pods = self.items(f"pods -l app={app}")
            ready = [pod for pod in pods if is_ready(pod)]
            assert len(ready) == count, [(pod["metadata"]["name"], pod["status"].get("phase")) for pod in pods]
            return ready

        return until(f"{count} ready pods of {app}", poll, every=1)

    def start(self, pod: Object) -> Object:
        """Creates a pod of `manifests.pod`, and returns it once it is ready."""
        self.apply(pod)
        return self.ready_pods(pod["metadata"]["labels"]["app"], 1)[0]

    def start_web(self) -> list[Object]:
        """Starts the Deployment and Service `web`, with one pod on each node."""
        self.apply(*manifests.web(len(self.nodes)))
        pods = self.ready_pods("web", len(self.nodes))
        assert {pod["spec"]["nodeName"] for pod in pods} == {node.name for node in self.nodes}, "pods are not spread"
        return pods

    def leader(self) -> Machine:
        text = self.admin.out(f"barque status --kubeconfig {KUBECONFIG}")
        leaders = [master for master in self.masters if re.search(rf"^Leader {master.name}\b", text, re.MULTILINE)]
        assert leaders, text
        return leaders[0]

    def wait_healthy(self) -> None:
        """Waits until exactly this cluster's nodes are Ready and all its masters vote."""

        def poll() -> bool:
            nodes = {node["metadata"]["name"]: is_ready(node) for node in self.items("nodes")}
            assert nodes == {node.name: True for node in self.nodes}, f"Ready: {nodes}"
            status = self.admin.out(f"barque status --kubeconfig {KUBECONFIG}")
            assert len(self.masters) < 3 or re.search(r"tolerates 1 (more )?failure", status), status
            return True

        until("a healthy cluster", poll, every=1)

    def assert_no_findings(self) -> None:
        """Asserts that `barque why` finds no problem in the whole cluster."""
        answer = self.admin.run(f"barque why --kubeconfig {KUBECONFIG}", check=False)
        assert answer.status == 0, answer.output

    def why(self) -> list[Object]:
        """The findings of `barque why` for the whole cluster."""
        return list(json.loads(self.admin.run("barque why -o json", check=False).stdout)["findings"])

    def token(self, role: str, options: str = "") -> str:
        """Returns the `barque join` command with a new token."""
        return join_command(self.admin.out(f"barque token create --role {role} {options} --print-join-command"))

    def describe(self) -> str:
        try:
            script = "barque status || true; kubectl get nodes,pods,events -A -o wide --request-timeout=10s"
            return self.admin.run(script, check=False, timeout=60).output
        except (Failure, StopIteration) as error:
            return f"no master answers: {error}\n"


def configure_by_hand(masters: list[Machine], nodes: list[Machine]) -> Cluster:
    """Deploys with configuration files, as Ansible would and as all releases allow."""
    servers = [f"{master.address}:6443" for master in masters]
    first = masters[0]

    def start(machine: Machine, role: str, config: Object) -> None:
        common = {"name": machine.name, "dir": f"/var/lib/barque/{role}"}
        machine.write(f"/etc/barque/{role}.yaml", json.dumps(common | config, indent=2))
        machine.run(f"systemctl enable --now barque-{role}", timeout=600)

    def start_master(machine: Machine) -> None:
        config: Object = {
            key: {"listen": f"0.0.0.0:{port}", "advertise": f"{machine.address}:{port}"}
            for key, port in (("api", 6443), ("peers", 6444))
        }
        if machine is not first:
            config["join"] = {"masters": servers[:1], "tokenFile": "/etc/barque/token"}
        start(machine, "master", config)
        kubeconfig = f"barque kubeconfig --dir /var/lib/barque/master --servers {machine.address}:6443"
        machine.write(KUBECONFIG, machine.out(kubeconfig), "600")

    def start_node(machine: Machine) -> None:
        config = {"masters": servers, "tokenFile": "/etc/barque/token", "address": machine.address}
        start(machine, "node", config | {"gateway": "127.0.0.1:7443", "runtime": "docker"})

    def distribute_token(role: str, machines: list[Machine]) -> None:
        command = f"barque token create --role {role} --uses {len(machines)} --kubeconfig {KUBECONFIG}"
        token = until(f"a {role} token", lambda: first.out(command))
        on_each(machines, lambda machine: machine.write("/etc/barque/token", token, "600"))

    start_master(first)
    if masters[1:]:
        distribute_token("master", masters[1:])
        on_each(masters[1:], start_master)
    distribute_token("node", nodes)
    on_each(nodes, start_node)
    cluster = Cluster(masters, nodes)
    cluster.wait_healthy()
    return cluster
