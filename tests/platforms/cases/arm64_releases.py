"""The data that all releases have written on x86-64, read by the arm64 program under qemu-user."""

import json
from collections import defaultdict
from pathlib import Path

from fixtures.emulation import enable_arm64
from fixtures.lab import Lab
from fixtures.master import Master
from fixtures.sandbox import Sandbox
from harness import root
from harness.process import until

RELEASED = root.CHECKOUT / "tests/released"
# A cluster replaces or deletes these as time goes by.
TRANSIENT = "leases.coordination.k8s.io", "endpoints", "endpointslices.discovery.k8s.io", "pods"


def test_data_folders_open(lab: Lab) -> None:
    for objects in released("txt"):
        sandbox = lab.sandbox()
        enable_arm64(sandbox)
        sandbox.run(f"tar -xJf {objects.with_suffix('.tar.xz')} --strip-components=1")
        program = lab.release.program("arm64")
        members = sandbox.json("cat cluster.json")["masters"]
        masters = [Master(sandbox, member["name"], program, member["api"], member["peers"]) for member in members]
        for master in masters:
            master.spawn()
        for master in masters:
            master.await_ready()
        assert_has_objects(masters[0], objects)
        for master in masters:
            assert_is_intact(master)
        for master in masters:
            master.stop()


def test_backups_are_restored(lab: Lab) -> None:
    for backup in released("backup"):
        sandbox = lab.sandbox()
        enable_arm64(sandbox)
        master = Master(sandbox, "restored", lab.release.program("arm64"), 6443)
        keys = backup.with_suffix(".keys")
        master.barque(f"backup file verify {backup} --keys {keys}")
        master.barque(f"master restore --config {master.config} --backup {backup} --keys {keys}")
        master.start()
        assert_has_objects(master, backup.with_suffix(".txt"))
        master.stop()


def test_backup_stores_restore_their_files(lab: Lab) -> None:
    for store in released("store.tar.xz"):
        commit = store.name.split(".")[0]
        sandbox = lab.sandbox()
        enable_arm64(sandbox)
        # The recovery file expects the store below /srv.
        sandbox.run(f"""mount -t tmpfs tmpfs /srv; tar -C /srv -xJf {store}
            install -m 600 {RELEASED}/{commit}.store.json recovery.json""")
        master = Master(sandbox, "restored", lab.release.program("arm64"), 6443)
        master.barque(f"master restore --config {master.config} --recovery-file recovery.json")
        master.start()
        start_node(sandbox, master)

        running = "--for=jsonpath={.spec.nodeName}=new --for=condition=Ready"
        until("the claim's pod", lambda: master.kubectl(f"-n shop wait pod -l app=db {running}"), timeout=600)  # noqa: B023
        volume = master.get("-n shop pvc data -o json")["spec"]["volumeName"]
        sandbox.run(f"cd node/agent/volumes/{volume}/data; sha256sum --strict --check {RELEASED}/{commit}.store.sha256")


def released(extension: str) -> list[Path]:
    found = sorted(RELEASED.glob(f"*.{extension}"))
    assert found, f"{RELEASED} has no file *.{extension}"
    return found


def start_node(sandbox: Sandbox, master: Master) -> None:
    config = {
        "name": "new",
        "dir": f"{sandbox.directory}/node",
        "masters": [master.api],
        "tokenFile": master.token_file("node"),
        "address": "127.0.0.1",
        "runtime": "sim",
    }
    sandbox.write("node.yaml", json.dumps(config))
    sandbox.spawn("node", f"{master.program} node --config node.yaml")


def assert_has_objects(master: Master, listing: Path) -> None:
    """Asserts that the cluster has the objects of a release, and can decrypt its Secret."""
    assert master.get("--raw /version")["platform"] == "linux/arm64"
    wanted = defaultdict(set)
    for line in listing.read_text().splitlines():
        resource, namespace, name, uid = line.split()
        if resource not in TRANSIENT and not name.startswith("join-token-"):
            wanted[resource].add((namespace, name, uid))
    assert len(wanted) > 20, listing
    items = master.get(f"{','.join(wanted)} --all-namespaces -o json")["items"]
    found = {(data.get("namespace", "-"), data["name"], data["uid"]) for data in (item["metadata"] for item in items)}
    for resource, identities in wanted.items():
        assert identities <= found, f"{listing.name}: {resource} lacks {identities - found}"
    assert master.kubectl("get secret login -n shop -o go-template='{{.data.password|base64decode}}'") == "pä$$ wörd"


def assert_is_intact(master: Master) -> None:
    """Asserts that the master has read all of its database, and that it has found no damage and repaired nothing."""
    until(f"a scrub of {master.name}", lambda: master.metric("barque_state_scrubs_total"), every=1)
    master.assert_no_damage()
