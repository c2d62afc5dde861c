"""Backups from device-mapper snapshots and from NFS, which need the guest's kernel."""

import contextlib
import itertools
import json
from collections.abc import Iterator

from harness import manifests, s3
from harness.cluster import Cluster
from harness.lab import Lab
from harness.process import until

# `z` never has more lines than `a`, nor two fewer. A backup reads `a` first, then `large`, then `z`.
WRITER = """cd /data; head -c 8000000 /dev/urandom >large; sync; exec 3>>a 4>>z
while :; do read now _ </proc/uptime; echo $now >&3; sync a; echo >&4; sync z; usleep 50000; done"""


@contextlib.contextmanager
def store(lab: Lab, cluster: Cluster) -> Iterator[None]:
    """Enables backups to a new server."""
    with s3.server(lab.site.network) as url:
        cluster.admin.write("/root/s3.env", s3.CREDENTIALS)
        flags = f"--endpoint {url} --credentials /root/s3.env --recovery-file /root/{cluster.namespace}.json"
        cluster.admin.run(f"barque backup enable s3://backups/{cluster.namespace} {flags}")
        try:
            yield
        finally:
            cluster.admin.run("barque backup disable")


def test_backup_is_of_one_instant_and_leaves_no_device(lab: Lab) -> None:
    cluster, guest = lab.pair(), lab.guest()
    claim, pod = manifests.claim("data", "64Mi"), manifests.pod_with_claim("data", node=guest.name)
    claim["metadata"]["annotations"] = {"backup.barque/schedule": "never"}
    pod["spec"]["containers"][0]["command"] = ["sh", "-c", WRITER]
    cluster.apply(claim)
    cluster.start(pod)
    target = f"pvc/data -n {cluster.namespace}"

    def await_devices(*roles: str) -> None:
        def poll() -> bool:
            names = guest.out("cat /sys/block/dm-*/dm/name 2>/dev/null || true").split()
            assert sorted(name.split("-")[1] for name in names) == list(roles), names
            assert ("snapshot-origin" if "snapshot" in roles else "linear") in guest.out("dmsetup table") or not roles
            return len(guest.out("losetup --list --noheadings").splitlines()) == len(roles)

        until(f"the devices {roles}", poll)

    def hook(command: str) -> None:
        cluster.kubectl(
            f"annotate --overwrite pod data post.backup.barque/timeout=3m post.backup.barque/command='{command}'"
        )

    with store(lab, cluster):
        until("the writer", lambda: cluster.exec("data", "test -s /data/z"))
        written = int(cluster.exec("data", "wc -l </data/z").stdout)
        result = json.loads(cluster.admin.out(f"barque backup now {target} -o json"))
        assert result["subjects"][0]["lastBackup"]["consistency"] == "snapshot", result
        times = [float(line) for line in cluster.exec("data", "cat /data/a").stdout.split()]
        await_devices("origin")

        cluster.admin.run(f"barque restore {target} --as copy")
        cluster.start(manifests.pod_with_claim("copy", node=cluster.admin.name))
        first, last = map(int, cluster.exec("copy", "wc -l </data/a; wc -l </data/z").stdout.split())
        assert written <= last <= first <= last + 1 < len(times), (written, first, last, len(times))
        pauses = [later - earlier for earlier, later in itertools.pairwise(times[max(first - 5, 0) : first + 5])]
        lab.measure("longest time between synced writes at a snapshot", max(pauses), 1)

        # The post hook keeps the snapshot open while its device for copied chunks is made too small.
        hook("until [ -e /tmp/full ]; do sleep 1; done; head -c 30000000 /dev/zero >/data/more; sync")
        cluster.admin.run(f"systemd-run -u overflow sh -c 'barque backup now {target} >/root/overflow 2>&1'")
        await_devices("origin", "snapshot")
        guest.run("""file=$(ls /var/lib/barque/node/agent/volumes/scratch/*/copy.img)
            truncate -s 8M $file; losetup --set-capacity $(losetup -nO NAME -j $file)""")
        cluster.exec("data", "touch /tmp/full")
        until("the overflow", lambda: cluster.admin.succeeds("grep 'snapshot overflowed' /root/overflow"))
        await_devices("origin")

        hook("until [ -e /tmp/killed ]; do sleep 1; done")
        cluster.admin.run(f"systemd-run -u killed barque backup now {target}")
        await_devices("origin", "snapshot")
        guest.run("systemctl kill --kill-whom=main --signal=KILL barque-node")
        cluster.admin.run("barque backup disable")
        until("the agent", lambda: cluster.exec("data", "touch /tmp/killed"))
        await_devices("origin")

    cluster.kubectl("""patch pvc data -p '{"spec": {"resources": {"requests": {"storage": "128Mi"}}}}'""")
    until("the expansion", lambda: int(cluster.exec("data", "df -m /data").stdout.split()[-5]) > 100)
    cluster.kubectl("delete pod data")
    await_devices()
    cluster.start(manifests.pod_with_claim("data", node=guest.name))
    assert cluster.exec("data", "wc -c </data/more").stdout.strip() == "30000000"


def test_backup_yields_to_a_volume_snapshot(lab: Lab) -> None:
    cluster, guest = lab.pair(), lab.guest()
    claim, pod = manifests.claim("data"), manifests.pod_with_claim("data", node=guest.name)
    claim["metadata"]["annotations"] = {"backup.barque/schedule": "never"}
    cluster.apply(claim)
    cluster.start(pod)
    # Holes are read like zeros, so this backup would take hours.
    cluster.exec("data", "truncate -s 1000G /data/holes")
    with store(lab, cluster):
        command = f"barque backup now pvc/data -n {cluster.namespace}"
        cluster.admin.run(f"systemd-run sh -c '{command} >/root/yielded 2>&1'")
        until("the backup", lambda: guest.succeeds("grep -q /scratch/ /proc/mounts"))
        snapshot = {"apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshot", "metadata": {"name": "data"}}
        cluster.apply(snapshot | {"spec": {"source": {"persistentVolumeClaimName": "data"}}})
        until("the snapshot to wait", lambda: "is in use" in json.dumps(cluster.get("volumesnapshot data")))
        cluster.kubectl("delete pod data")
        cluster.start(pod)
        assert cluster.get("volumesnapshot data")["status"]["readyToUse"]
        assert "stopped for a VolumeSnapshot" in cluster.admin.out("cat /root/yielded")


def test_private_files_on_nfs_with_root_squash_are_restored(lab: Lab) -> None:
    cluster, guest = lab.pair(), lab.guest()
    guest.write("/etc/exports", "/srv/private 127.0.0.1(rw,root_squash,no_subtree_check,fsid=0)\n")
    guest.run("""mkdir -p /srv/private/db; cd /srv/private; echo saved >db/rows; chmod -R go= db; chown -R 999:998 db
        systemctl start nfs-server; exportfs -r""")
    spec = {
        "capacity": {"storage": "1Gi"},
        "accessModes": ["ReadWriteOnce"],
        "nfs": {"server": "127.0.0.1", "path": "/"},
    }
    volume = {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": cluster.namespace}, "spec": spec}
    claim = manifests.claim("files", storageClassName="", volumeName=cluster.namespace)
    claim["metadata"]["annotations"] = {"backup.barque/schedule": "never"}
    cluster.apply(volume, claim)
    cluster.start(manifests.pod_with_claim("files", node=guest.name))
    assert "denied" in cluster.exec("files", "cat /data/db/rows", check=False).stderr, "root is not squashed"
    with store(lab, cluster):
        target = f"pvc/files -n {cluster.namespace}"
        assert "live files" in cluster.admin.out(f"barque backup now {target}")
        cluster.admin.run(f"barque restore {target} --as copy")
        cluster.start(manifests.pod_with_claim("copy", node=cluster.admin.name))
    restored = cluster.exec("copy", "cd /data/db; cat rows; stat -c %u:%g:%a . rows").stdout.split()
    assert restored == ["saved", "999:998:700", "999:998:600"], restored
    cluster.kubectl("delete pod files")
    cluster.kubectl(f"delete pv {cluster.namespace} --wait=false")
    guest.run("systemctl stop nfs-server")
