"""Uses the Python client as programs do: typed and dynamic calls, patches, watches, exec, informers, leader election.

usage: api.py NAMESPACE     with KUBECONFIG set

Does everything once and prints "ready for failures"; from then on masters may die. It works on until there is a
ConfigMap `over`, does everything once more, and ends with 0 when all results were right.
"""

import base64
import logging
import sys
import threading
import time

import urllib3
from kubernetes import client, config, informer, watch
from kubernetes.client.exceptions import ApiException
from kubernetes.dynamic import DynamicClient
from kubernetes.dynamic.exceptions import NotFoundError
from kubernetes.leaderelection import electionconfig, leaderelection
from kubernetes.leaderelection.resourcelock.leaselock import LeaseLock
from kubernetes.stream import stream

# How long anything may take on a busy machine, in seconds.
PATIENCE = 60
# What a call ends with when its master dies.
BROKEN = (ApiException, urllib3.exceptions.HTTPError)
MATES = ("ann", "bob", "cyd")
LEASE_SECONDS = 3


def until(what, condition):
    end = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < end, f"{what} did not come about"
        time.sleep(0.02)


def refused(code, reason, call, *arguments, **options):
    """The call must be refused like this."""
    try:
        call(*arguments, **options)
    except ApiException as error:
        assert error.status == code and f'"reason":"{reason}"' in str(error.body).replace(" ", ""), error
    else:
        raise AssertionError(f"{call.__name__} was not refused")


def typed(namespace, mark):
    """create, read, replace, list in pages, delete; refusals; a Deployment watched until it is available."""
    core, apps = client.CoreV1Api(), client.AppsV1Api()
    name = f"typed-{mark}"
    settings = client.V1ConfigMap(metadata=client.V1ObjectMeta(name=name, labels={"of": mark}), data={"colour": "blue"})
    made = core.create_namespaced_config_map(namespace, settings)
    assert made.metadata.uid and made.metadata.creation_timestamp and made.data == {"colour": "blue"}, made
    refused(409, "AlreadyExists", core.create_namespaced_config_map, namespace, settings)
    refused(404, "NotFound", core.read_namespaced_config_map, "nowhere", namespace)
    made.data["colour"] = "red"
    newer = core.replace_namespaced_config_map(name, namespace, made)
    assert int(newer.metadata.resource_version) > int(made.metadata.resource_version)
    refused(409, "Conflict", core.replace_namespaced_config_map, name, namespace, made)

    secret = client.V1Secret(metadata={"generateName": f"{name}-"}, string_data={"password": "s3cret"})
    secret = core.create_namespaced_secret(namespace, secret)
    assert base64.b64decode(secret.data["password"]) == b"s3cret", secret
    assert secret.metadata.name.startswith(f"{name}-"), secret

    for number in range(4):
        settings = {"metadata": {"name": f"{name}-{number}", "labels": {"of": mark}}}
        core.create_namespaced_config_map(namespace, settings)
    names, position = [], None
    while position != "":
        page = core.list_namespaced_config_map(namespace, label_selector=f"of={mark}", limit=2, _continue=position)
        names += [item.metadata.name for item in page.items]
        position = page.metadata._continue or ""
    assert names == [name] + [f"{name}-{number}" for number in range(4)], names
    core.delete_collection_namespaced_config_map(namespace, label_selector=f"of={mark}")
    assert core.list_namespaced_config_map(namespace, label_selector=f"of={mark}").items == []

    container = client.V1Container(name="main", image="web:1", env=[client.V1EnvVar(name="A", value="1")])
    template = client.V1PodTemplateSpec(
        metadata=client.V1ObjectMeta(labels={"app": name}), spec=client.V1PodSpec(containers=[container])
    )
    spec = client.V1DeploymentSpec(
        replicas=2, selector=client.V1LabelSelector(match_labels={"app": name}), template=template
    )
    apps.create_namespaced_deployment(namespace, client.V1Deployment(metadata={"name": name}, spec=spec))
    selected = {"field_selector": f"metadata.name={name}", "timeout_seconds": PATIENCE}
    states = watch.Watch().stream(apps.list_namespaced_deployment, namespace, **selected)
    assert any(state["object"].status.available_replicas == 2 for state in states), "it never got available"
    apps.patch_namespaced_deployment_scale(name, namespace, {"spec": {"replicas": 1}})
    assert apps.read_namespaced_deployment_scale(name, namespace).spec.replicas == 1


def patches(namespace, mark):
    """Each patch type does what it is for."""
    apps, name = client.AppsV1Api(), f"typed-{mark}"

    def patched(kind, body, **options):
        options["_content_type"] = f"application/{kind}"
        return apps.patch_namespaced_deployment(name, namespace, body, **options)

    def environment(deployment):
        return {one.name: one.value for one in deployment.spec.template.spec.containers[0].env or []}

    def container(**fields):
        return {"spec": {"template": {"spec": {"containers": [{"name": "main", **fields}]}}}}

    path = "/spec/template/spec/containers/0/env/0/value"
    test = {"op": "test", "path": path, "value": "1"}
    changed = patched("json-patch+json", [test, {"op": "replace", "path": path, "value": "2"}])
    assert environment(changed) == {"A": "2"}, changed
    refused(422, "Invalid", patched, "json-patch+json", [test])
    changed = patched("strategic-merge-patch+json", container(env=[{"name": "B", "value": "3"}]))
    assert environment(changed) == {"A": "2", "B": "3"}, changed
    changed = patched("strategic-merge-patch+json", container(env=[{"name": "A", "$patch": "delete"}]))
    assert environment(changed) == {"B": "3"}, changed
    changed = patched("merge-patch+json", {"metadata": {"labels": {"tier": "front"}}})
    assert changed.metadata.labels == {"tier": "front"}, changed
    changed = patched("merge-patch+json", {"metadata": {"labels": {"tier": None}}})
    assert not changed.metadata.labels, changed
    applied = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, **container(image="web:2")}
    refused(409, "Conflict", patched, "apply-patch+yaml", applied, field_manager="other")
    changed = patched("apply-patch+yaml", applied, field_manager="other", force=True)
    assert changed.spec.template.spec.containers[0].image == "web:2", changed
    assert "other" in [entry.manager for entry in changed.metadata.managed_fields], changed
    apps.delete_namespaced_deployment(name, namespace, propagation_policy="Foreground")


def dynamic(namespace, mark):
    """A kind that did not exist when the program began."""
    anything = DynamicClient(client.ApiClient())
    group = f"{namespace}-{mark}.example.com"
    schema = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    version = {
        "name": "v1",
        "served": True,
        "storage": True,
        "subresources": {"status": {}},
        "schema": {"openAPIV3Schema": schema},
    }
    definition = {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"boats.{group}"},
        "spec": {
            "group": group,
            "scope": "Namespaced",
            "names": {"plural": "boats", "singular": "boat", "kind": "Boat"},
            "versions": [version],
        },
    }
    definitions = anything.resources.get(api_version="apiextensions.k8s.io/v1", kind="CustomResourceDefinition")
    definitions.create(body=definition)
    for event in definitions.watch(name=f"boats.{group}", timeout=PATIENCE):
        conditions = (event["object"].to_dict().get("status") or {}).get("conditions") or []
        if any(one["type"] == "Established" and one["status"] == "True" for one in conditions):
            break
    else:
        raise AssertionError("the definition was never established")
    boats = anything.resources.get(api_version=f"{group}/v1", kind="Boat")
    boat = {"apiVersion": f"{group}/v1", "kind": "Boat", "metadata": {"name": "dinghy"}, "spec": {"oars": 2}}
    made = boats.create(body=boat, namespace=namespace)
    oars = {"spec": {"oars": 4}}
    boats.patch(body=oars, name="dinghy", namespace=namespace, content_type="application/merge-patch+json")
    afloat = {"status": {"afloat": True}}
    boats.status.patch(body=afloat, name="dinghy", namespace=namespace, content_type="application/merge-patch+json")
    applied = {**boat, "spec": {"colour": "green"}}
    boats.server_side_apply(body=applied, namespace=namespace, field_manager="painter")
    boats.delete(name="dinghy", namespace=namespace)
    seen = []
    for event in boats.watch(namespace=namespace, resource_version=made.metadata.resourceVersion, timeout=PATIENCE):
        seen.append((event["type"], event["object"].spec.oars, event["object"].spec.colour))
        if event["type"] == "DELETED":
            break
    modified = [("MODIFIED", 4, None), ("MODIFIED", 4, None), ("MODIFIED", 4, "green")]
    assert seen == modified + [("DELETED", 4, "green")], seen
    definitions.delete(name=f"boats.{group}")

    def gone():
        try:
            boats.get(namespace=namespace)
        except NotFoundError:
            return True

    until("the end of the kind", gone)


def execute(namespace, mark):
    """Commands in a container over a WebSocket."""
    core, name = client.CoreV1Api(), f"exec-{mark}"
    container = {"name": "main", "image": "web:1", "command": ["serve"]}
    spec = {"containers": [container], "terminationGracePeriodSeconds": 0}
    core.create_namespaced_pod(namespace, {"metadata": {"name": name}, "spec": spec})
    selected = {"field_selector": f"metadata.name={name}", "timeout_seconds": PATIENCE}
    states = watch.Watch().stream(core.list_namespaced_pod, namespace, **selected)
    assert any(state["object"].status.phase == "Running" for state in states), "the pod never ran"

    def run(*command, **options):
        options = {"stdin": False, "stdout": True, "stderr": True, "tty": False, **options}
        return stream(core.connect_get_namespaced_pod_exec, name, namespace, command=list(command), **options)

    assert run("echo", "ahoy") == "ahoy\n"
    session = run("sh", "-c", "echo aft >&2; exit 3", _preload_content=False)
    session.run_forever(timeout=PATIENCE)
    assert (session.read_stderr(), session.returncode) == ("aft\n", 3)
    session = run("cat", stdin=True, _preload_content=False)
    session.write_stdin("to the sea\n")
    assert session.readline_stdout(timeout=PATIENCE) == "to the sea"
    session.close()
    core.delete_namespaced_pod(name, namespace)


def everything(namespace, mark):
    for part in (typed, patches, dynamic, execute):
        part(namespace, mark)
        print(f"{mark}: {part.__name__}", flush=True)


class Log:
    """One object that is written all the time, and an informer that must see each of its revisions once."""

    def __init__(self, namespace):
        self.core, self.namespace = client.CoreV1Api(), namespace
        self.over, self.seen, self.written = threading.Event(), [], []
        self.breaks, self.done = 0, False
        self.core.create_namespaced_config_map(namespace, {"metadata": {"name": "log"}, "data": {"line": "0"}})
        self.informer = informer.SharedInformer(self.core.list_namespaced_config_map, namespace=namespace)
        for kind in ("ADDED", "MODIFIED"):
            self.informer.add_event_handler(kind, self.note)
        self.informer.add_event_handler("ERROR", self.broke)
        self.informer.start()
        until("the log in the informer", lambda: self.seen)
        self.writer = threading.Thread(target=self.write, daemon=True)
        self.writer.start()
        until("the first writes", lambda: len(self.written) > 5)

    def note(self, seen):
        if seen.metadata.name == "log":
            self.seen.append(int(seen.metadata.resource_version))
        if seen.metadata.name == "over":
            self.over.set()

    def broke(self, _):
        self.breaks += 1

    def write(self):
        line = 0
        while not self.done:
            line += 1
            try:
                made = self.core.patch_namespaced_config_map("log", self.namespace, {"data": {"line": str(line)}})
                self.written.append(int(made.metadata.resource_version))
            except BROKEN:
                # It may have been written or not: the informer knows.
                pass
            time.sleep(0.02)

    def close(self):
        # It has written before and while the leader died; now after it.
        before = len(self.written)
        until("more writes", lambda: len(self.written) > before + 5)
        self.done = True
        self.writer.join(PATIENCE)
        made = self.core.patch_namespaced_config_map("log", self.namespace, {"data": {"line": "last"}})
        last = int(made.metadata.resource_version)
        until("the last revision in the informer", lambda: last in self.seen)
        # To stop is a break, too.
        breaks = self.breaks
        self.informer.stop()
        assert self.seen == sorted(set(self.seen)), "revisions came twice or out of order"
        missing = set(self.written + [last]) - set(self.seen)
        assert not missing, f"never seen: {sorted(missing)}"
        print(f"the log has {len(self.seen)} revisions, its watch broke {breaks} times", flush=True)


class Election:
    """Mates who want to be captain, one after the other. The lease's own history tells whether there were ever two."""

    def __init__(self, namespace):
        logging.getLogger("leaderelection").setLevel(logging.CRITICAL)
        self.namespace, self.terms = namespace, []
        leases = client.CoordinationV1Api().list_namespaced_lease
        self.informer = informer.SharedInformer(leases, namespace=namespace)
        for kind in ("ADDED", "MODIFIED"):
            self.informer.add_event_handler(kind, lambda lease: self.terms.append(lease.spec))
        self.informer.start()
        self.mates = [threading.Thread(target=self.stand, args=(mate,), daemon=True) for mate in MATES]
        for mate in self.mates:
            mate.start()

    def stand(self, mate):
        served = threading.Event()

        def lead():
            served.set()
            time.sleep(1)
            raise RuntimeError("enough: this is how a leader of this library resigns")

        while not served.is_set():
            lock = LeaseLock("captain", self.namespace, mate)
            rules = electionconfig.Config(lock, LEASE_SECONDS, LEASE_SECONDS - 1, 1, lead, lambda: None)
            try:
                leaderelection.LeaderElection(rules).run()
            except BROKEN:
                # The master that was asked has died.
                time.sleep(0.1)

    def close(self):
        for mate in self.mates:
            mate.join(PATIENCE)
            assert not mate.is_alive(), "a candidate was never elected"
        self.informer.stop()
        captains = [self.terms[0].holder_identity]
        for before, after in zip(self.terms, self.terms[1:]):
            if before.holder_identity != after.holder_identity:
                captains.append(after.holder_identity)
                away = (after.renew_time - before.renew_time).total_seconds()
                assert away > LEASE_SECONDS - 0.01, f"{captains[-2]} was deposed after {away} s"
        assert sorted(captains) == sorted(MATES), captains
        print(f"captains: {' '.join(captains)}", flush=True)


def main():
    config.load_kube_config()
    namespace = sys.argv[1]
    everything(namespace, "before")
    log, election = Log(namespace), Election(namespace)
    print("ready for failures", flush=True)
    assert log.over.wait(2 * PATIENCE), "there is no ConfigMap `over`"
    log.close()
    election.close()
    everything(namespace, "after")
    print("all results were right", flush=True)


if __name__ == "__main__":
    main()
