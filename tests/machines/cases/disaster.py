"""All machines are lost, and the commands of docs/operate/restore-cluster.md bring the site back on others."""

import time

from harness import manifests, s3
from harness.cluster import Cluster, join_command
from harness.host_images import POSTGRES, TRAEFIK, with_images
from harness.lab import Lab
from harness.machine import Machine
from harness.manual import manual
from harness.process import until

from .install import interrupt

DATABASE = """[ -s /data/rows/PG_VERSION ] || initdb --pgdata /data/rows --auth trust --no-locale
exec postgres -D /data/rows -c jit=off -c unix_socket_directories=/tmp"""
PSQL = "psql -h 127.0.0.1 -U postgres -XAtq"
# Serves the number of rows and their sum.
PAGES = f"""busybox mkdir /tmp/cgi-bin; cat >/tmp/cgi-bin/rows <<END
#!/usr/bin/sh
echo; {PSQL} -c 'SELECT count(*), sum(number) FROM rows'
END
busybox chmod +x /tmp/cgi-bin/rows; exec busybox httpd -f -p 8080 -h /tmp"""


def deploy(cluster: Cluster) -> None:
    mounts = [{"name": "data", "mountPath": "/data"}]
    containers = [
        {"name": "main", "image": POSTGRES, "command": ["sh", "-c", DATABASE], "volumeMounts": mounts},
        {"name": "pages", "image": POSTGRES, "command": ["sh", "-c", PAGES]},
    ]
    spec = {
        "selector": {"matchLabels": {"app": "db"}},
        "template": {"metadata": {"labels": {"app": "db"}}, "spec": {"containers": containers}},
        "volumeClaimTemplates": [manifests.claim("data", "256Mi")],
    }
    cluster.apply({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"}, "spec": spec})
    cluster.kubectl("create service clusterip db --tcp=8080")
    cluster.kubectl("create cronjob report --image=none --schedule=@yearly")
    cluster.admin.run(f"barque ingress enable --image {TRAEFIK}")
    cluster.kubectl("create ingress shop '--rule=shop.example/*=db:8080'")
    until("the database", lambda: cluster.exec("db-0", f"{PSQL} -c 'CREATE TABLE rows (number int)'"))


def test_recovery_file_brings_back_database_and_ingress_on_new_machines(lab: Lab) -> None:
    cluster, network = lab.cluster(), lab.site.network

    def await_page(machine: Machine) -> None:
        curl = f"curl -fsS -m 5 -H Host:shop.example http://{machine.address}/cgi-bin/rows"
        page = until("the page", lambda: network.client(curl).stdout.strip() or None)
        assert page == "10000|50005000", page

    with s3.server(network) as url:
        old = with_images(cluster.masters)
        deploy(cluster)
        old[0].write("/root/s3.env", s3.CREDENTIALS)
        enable = manual("operate/backups.md", "Enable backups")
        old[0].run("cd /root\n" + enable.replace("https://s3.example.com", url))
        cluster.exec("db-0", f"{PSQL} -c 'INSERT INTO rows SELECT generate_series(1, 10000)'")
        await_page(old[0])
        old[0].run("barque backup now && barque status --check")
        recovery = old[0].out("cat /root/recovery.json")
        for machine in old:
            machine.power_cut()
        lab.retire()

        new = with_images(lab.fresh(3))
        new[0].write("/root/recovery.json", recovery, "600")
        init, resume = manual("operate/restore-cluster.md", "Restore the whole cluster").splitlines()
        for step in "Downloading the cluster", "Restoring the cluster":
            interrupt(new[0], "barque init --restore /root/recovery.json", step, "KILL")
        started = time.monotonic()
        join = join_command(new[0].out(f"cd /root; {init}"))
        for machine in new[1:]:
            machine.run(join)
        await_page(new[2])
        lab.measure("from `barque init --restore` to the first page", time.monotonic() - started)
        assert "report is resumed" in new[0].out(resume)
        new[0].run(f"cd /root; {init}")
        assert {node["metadata"]["name"] for node in Cluster(new, new).items("nodes")} == {one.name for one in new}
        new[0].run("barque backup now && barque status --check")
