"""Installs the site by the manual's commands and its production checklist."""

from harness import s3, webhook
from harness.cluster import KUBECONFIG, join_command
from harness.fleet import MASTERS, WORKERS, Fleet
from harness.guest import Guest
from harness.host_images import POSTGRES, TRAEFIK, with_images
from harness.lab import DISPOSABLE, GUESTS
from harness.machine import Machine
from harness.process import until
from harness.replicas import VOLUMES

from .console import Console, documented
from .plan import Feature
from .premises import Premises, add_disk
from .shop import DATABASE_TAINT, NAMESPACE, PSQL, Shop

API_ADDRESS = 200
SHOP_ADDRESS = 240
COLLEAGUE = "alice"
# The machines share the host's memory, and each master would take all of it for its own.
MASTER_SETTINGS = "stateMibMax: 256"
# On a loaded host a guest misses heartbeats for seconds.
MASTER_SETTINGS_FOR_GUESTS = "timers: {nodeGraceMs: 10000}"
# Nodes would keep a removed image for ten minutes, which is two months of this year.
NODE_SETTINGS = "imageCleanup: {minAgeSeconds: 10}"
NODE_SETTINGS_FOR_GUESTS = (
    # A sixth of this rate applies while the database writes. At 6 MiB a second, a guest's whole processor is busy.
    "replicas: {syncRate: 12Mi}",
    # An emulated machine that starts a pod during a synchronization can miss the default lease of 20 s.
    "failover: {leaseSeconds: 60}",
)
# Releases follow each other too quickly for the five minutes of the checklist.
PROVEN_AFTER = "30s"
CHECKLIST = "start/production.md"
RESTORE_CLUSTER = "operate/restore-cluster.md", "Restore the whole cluster"


def _configure(machine: Machine, role: str, settings: str) -> None:
    machine.run(f"echo '{settings}' >>/etc/barque/{role}.yaml; systemctl restart barque-{role}")


def prepare(console: Console, fleet: Fleet, machine: Machine) -> None:
    """What the checklist asks of each machine that has joined."""
    console.run("barque doctor --live-restore", on=machine)
    if isinstance(machine, Guest):
        add_disk(machine, VOLUMES)
        for setting in NODE_SETTINGS_FOR_GUESTS:
            machine.run(f"echo '{setting}' >>/etc/barque/node.yaml")
        console.run(f"kubectl taint node {machine.name} {DATABASE_TAINT}:NoSchedule")
    _configure(machine, "node", NODE_SETTINGS)
    if machine in fleet.masters:
        fleet.wait_healthy()
        _configure(machine, "master", MASTER_SETTINGS)
    fleet.wait_healthy()


def add_nodes(console: Console, fleet: Fleet, machines: list[Machine]) -> None:
    for machine in machines:
        output = console.run(documented("start/install.md", "Add machines", "barque token create"), on=fleet.masters[0])
        console.run(join_command(output), on=machine)
        fleet.nodes.append(machine)


def enable_notifications(console: Console) -> None:
    values = {"webhook.txt": webhook.URL_FILE, "heartbeat.txt": webhook.HEARTBEAT_URL_FILE, "slack": "json"}
    console.run(documented("operate/notifications.md", "Enable notifications", "barque notify enable", values))


def form_cluster(console: Console, premises: Premises, has_guests: bool) -> Fleet:
    premises.site.has_lean_guests = True
    first, second, third, *workers = premises.deliver(*MASTERS, *(GUESTS[1:] if has_guests else WORKERS[:2]))
    join = join_command(console.run(f"barque init --api-address {first.network.address(API_ADDRESS)}", on=first))
    for machine in second, third:
        console.run(join, on=machine)
    console.run("barque user add operator --role cluster-admin --to operator.kubeconfig", on=first)
    console.workstation.write(KUBECONFIG, first.out("cat operator.kubeconfig"), "600")

    fleet = Fleet(premises.site, console.workstation, [first, second, third])
    for master in fleet.masters if has_guests else []:
        _configure(master, "master", MASTER_SETTINGS_FOR_GUESTS)
        fleet.wait_healthy()
    add_nodes(console, fleet, workers)
    for machine in fleet.nodes:
        prepare(console, fleet, machine)
    console.run(documented(CHECKLIST, "Machines and network", "barque net check"))
    for secret in fleet.admin.out("kubectl get secrets -n kube-system -o name").split():
        if "/join-token-" in secret:
            console.run(f"kubectl delete -n kube-system {secret}")
    return fleet


def open_shop(console: Console, fleet: Fleet, shop: Shop, store_url: str, without: Feature | None) -> None:
    workstation = console.workstation
    with_images([workstation])
    if shop.is_replicated:
        # A guest that fetched this image during the volume's first synchronization would miss its failover lease.
        with_images(fleet.workers, (POSTGRES,))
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
        values = {"NAME": NAMESPACE, "5m": PROVEN_AFTER}
        console.run(documented(CHECKLIST, "Failures and maintenance", "kubectl annotate", values))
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
    console.run(documented(CHECKLIST, "Security", "barque access"))

    def loses_only_the_database_or_a_copy() -> bool:
        losses = console.attempt(documented(CHECKLIST, "Failures and maintenance", "barque plan --lose-each")).stdout
        if shop.is_replicated:
            # No third machine has DRBD, so a lost copy is not rebuilt.
            assert losses.count("has only one current copy") == len(fleet.workers), losses
            assert losses.count("recovers") == len(fleet.masters), losses
        else:
            assert losses.count("recovers") == len(fleet.nodes) - 1, losses
        return True

    # A replicated volume has to be synchronized first.
    until("the shop to survive the loss of each machine", loses_only_the_database_or_a_copy, timeout=600, every=10)
    console.run(documented("operate/upgrades.md", "Schedule reboots", "barque reboot schedule"))
    until("a cluster without findings", lambda: workstation.run("barque status --check --workloads"), every=2)


def begin_restore(console: Console, machine: Machine) -> str:
    """Copies the recovery file to a new machine, and returns the command that restores the cluster there."""
    machine.write("/root/recovery.json", console.workstation.out("cat /root/recovery.json"), "600")
    return documented(*RESTORE_CLUSTER, "barque init --restore")


def rehearse_restore(console: Console, premises: Premises, fleet: Fleet) -> None:
    """Restores the shop on three other machines in the same network, which reach only the store."""
    machines = first, *others = premises.deliver(*DISPOSABLE[:3])
    for machine in machines:
        machine.run("\n".join(f"ip route add blackhole {original.address}" for original in fleet.nodes))
    join = join_command(console.run(f"{begin_restore(console, first)} --rehearsal", on=first))
    for machine in others:
        console.run(join, on=machine)
    until("the rehearsal's database", lambda: first.run(f"{PSQL} 'SELECT count(*) FROM orders'"), every=2)
    leave = documented(RESTORE_CLUSTER[0], "Rehearse a restore", "barque leave")
    for machine in reversed(machines):
        console.run(leave, on=machine)
        premises.discard(machine)
