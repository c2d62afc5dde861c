"""Installs the site by the manual's commands and its production checklist."""

from harness import s3, webhook
from harness.cluster import KUBECONFIG, join_command
from harness.fleet import MASTERS, WORKERS, Fleet
from harness.host_images import POSTGRES, TRAEFIK, with_images
from harness.machine import Machine
from harness.process import until

from .console import Console, documented
from .plan import Feature
from .premises import Premises
from .shop import NAMESPACE, Shop

API_ADDRESS = 200
SHOP_ADDRESS = 240
COLLEAGUE = "alice"
# The machines share the host's memory, and each master would take all of it for its own.
LIMIT_THE_STATE = "echo 'stateMibMax: 256' >>/etc/barque/master.yaml; systemctl restart barque-master"
# Nodes would keep a removed image for ten minutes, which is two months of this year.
SHORTEN_IMAGE_AGE = "echo 'imageCleanup: {minAgeSeconds: 10}' >>/etc/barque/node.yaml; systemctl restart barque-node"
CHECKLIST = "start/production.md"


def prepare(console: Console, fleet: Fleet, machine: Machine) -> None:
    """What the checklist asks of each machine that has joined."""
    console.run("barque doctor --live-restore", on=machine)
    machine.run(SHORTEN_IMAGE_AGE)
    if machine in fleet.masters:
        fleet.wait_healthy()
        machine.run(LIMIT_THE_STATE)
    fleet.wait_healthy()


def add_nodes(console: Console, fleet: Fleet, machines: list[Machine]) -> None:
    for machine in machines:
        output = console.run(documented("start/install.md", "Add machines", "barque token create"), on=fleet.masters[0])
        console.run(join_command(output), on=machine)
        fleet.nodes.append(machine)


def enable_notifications(console: Console) -> None:
    values = {"webhook.txt": webhook.URL_FILE, "heartbeat.txt": webhook.HEARTBEAT_URL_FILE, "slack": "json"}
    console.run(documented("operate/notifications.md", "Enable notifications", "barque notify enable", values))


def form_cluster(console: Console, premises: Premises) -> Fleet:
    first, second, third, *workers = premises.deliver(*MASTERS, *WORKERS[:2])
    join = join_command(console.run(f"barque init --api-address {first.network.address(API_ADDRESS)}", on=first))
    for machine in second, third:
        console.run(join, on=machine)
    console.run("barque user add operator --role cluster-admin --to operator.kubeconfig", on=first)
    console.workstation.write(KUBECONFIG, first.out("cat operator.kubeconfig"), "600")

    fleet = Fleet(premises.site, console.workstation, [first, second, third])
    add_nodes(console, fleet, workers)
    for machine in fleet.nodes:
        prepare(console, fleet, machine)
    console.run(documented(CHECKLIST, "Machines and network", "barque net check"))
    return fleet


def open_shop(console: Console, fleet: Fleet, shop: Shop, store_url: str, without: Feature | None) -> None:
    workstation = console.workstation
    with_images([workstation])
    console.run(f"barque image import {POSTGRES} {TRAEFIK}")
    pool = {"apiVersion": "network.barque/v1", "kind": "AddressPool", "metadata": {"name": "lan"}}
    fleet.apply(pool | {"spec": {"addresses": [f"{workstation.network.address(SHOP_ADDRESS)}/32"]}})
    console.run(f"barque ingress enable --image {TRAEFIK}")

    console.run(f"kubectl create namespace {NAMESPACE}")
    fleet.namespace = NAMESPACE
    console.run(documented("security/users.md", "Add a user", f"barque user add {COLLEAGUE}"))
    console.run(documented("security/users.md", "Add a user", "kubectl label namespace"))
    console.run(documented(CHECKLIST, "Failures and maintenance", "barque rebalance enable"))
    if without != "rollbacks":
        console.run(documented(CHECKLIST, "Failures and maintenance", "kubectl annotate", {"NAME": NAMESPACE}))
    if without == "moves":
        console.run(f"kubectl annotate namespace {NAMESPACE} barque.io/eviction=off")
    if without != "notifications":
        enable_notifications(console)
    shop.install()

    workstation.write("/root/s3.env", s3.CREDENTIALS, "600")
    values = {"https://s3.example.com": store_url}
    console.run(documented("operate/backups.md", "Enable backups", "barque backup enable", values))
    console.run(documented("operate/backups.md", "Verify the backups", "barque backup now"))
    console.run(documented(CHECKLIST, "Data", "barque backup drill"))
    backups = console.run(documented(CHECKLIST, "Data", "barque backup list"))
    assert "live files" not in backups, backups
    until("a cluster without findings", lambda: workstation.run("barque status --check --workloads"), every=2)
