"""Backups from device-mapper snapshots, which need the guest's kernel."""

import itertools
import json

from harness import manifests, s3
from harness.lab import Lab
from harness.process import until

# `z` never has more lines than `a`, nor two fewer. A backup reads `a` first, then `large`, then `z`.
WRITER = """cd /data; head -c 8000000 /dev/urandom >large; sync; exec 3>>a 4>>z
while :; do read now _ </proc/uptime; echo $now >&3; sync a; echo >&4; sync z; usleep 50000; done"""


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

    with s3.server(lab.site.network) as url:
        cluster.admin.write("/root/s3.env", s3.CREDENTIALS)
        flags = f"--endpoint {url} --credentials /root/s3.env --recovery-file /root/recovery.json"
        cluster.admin.run(f"barque backup enable s3://backups/prod {flags}")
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
