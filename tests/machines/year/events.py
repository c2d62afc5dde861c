"""Causes each kind of event. A method returns once the event has happened; the recovery is not its business."""

import json
import random
import re
import time
from collections.abc import Callable

from harness import firmware
from harness.fleet import WORKERS, Fleet
from harness.lab import Lab
from harness.machine import Machine
from harness.operations import Exit, Operations
from harness.process import Failure, until
from harness.releases import after
from harness.shop import Client
from harness.site import on_each

from . import setup
from .console import Console, documented, printed
from .operator import Operator
from .plan import Event
from .premises import Premises
from .record import Broken, Episode, Record, Span
from .shop import NAMESPACE, Shop

UPGRADES = "operate/upgrades.md"
DATABASE = f"{NAMESPACE}/db"
# Long enough for a critical finding to be due for its notification.
DEAD_MACHINE_SECONDS = 150
PARTITION_SECONDS = 60
POWER_CUT_SECONDS = 30
ROLLBACK_SECONDS_MAX = 120


class Events:
    def __init__(
        self,
        lab: Lab,
        console: Console,
        premises: Premises,
        fleet: Fleet,
        shop: Shop,
        client: Client,
        operator: Operator,
        record: Record,
        seed: int,
    ) -> None:
        self._lab = lab
        self._console = console
        self._premises = premises
        self._fleet = fleet
        self._shop = shop
        self._client = client
        self._operator = operator
        self._record = record
        self._random = random.Random(seed)

    def cause(self, episode: Episode) -> None:
        actions: dict[Event, Callable[[], object]] = {
            Event.REHEARSAL: lambda: setup.rehearse_restore(self._console, self._premises, self._fleet),
            Event.RELEASE: self._shop.release,
            Event.REBOOT: lambda: self._reboot(episode, self._shop.machine_of(self._fleet, "web")),
            Event.REBOOTS: lambda: self._reboot(episode),
            Event.UPGRADE: self._upgrade,
            Event.NEW_MACHINE: self._add_machine,
            Event.RETIREMENT: lambda: self._retire_machine(episode),
            Event.KEY_ROTATION: self._rotate_keys,
            Event.COLLEAGUE_LEAVES: self._remove_colleague,
            Event.CRASHING_RELEASE: self._release_crashing_image,
            Event.UNREADY_RELEASE: lambda: self._fail_pipeline("not.ready", self._shop.import_image("never-ready")),
            Event.MISSING_IMAGE: lambda: self._fail_pipeline("image.?pull", "shop:mistyped"),
            Event.MISSING_SECRET: lambda: self._fail_pipeline(
                "config(error|-missing)", self._shop.good_image, "secretName=mistyped"
            ),
            Event.BAD_UPGRADE: self._upgrade_to_bad_release,
            Event.RUNAWAY: lambda: self._fail_pipeline("quota", self._shop.good_image, "webReplicas=10000"),
            Event.DELETED_NAMESPACE: self._delete_namespace,
            Event.DROPPED_TABLE: self._drop_table,
            Event.DEAD_MACHINE: lambda: self._kill_machine(episode),
            Event.LOST_MACHINE: lambda: self._lose_machine(episode),
            Event.POWER_CUT: self._cut_power,
            Event.FULL_DISK: lambda: self._fill_disk(episode),
            Event.DEAD_DISK: lambda: self._kill_disk(episode),
            Event.PARTITION: lambda: self._partition(episode),
            Event.STORE_AWAY: lambda: self._premises.set_store_reachable(False),
            Event.LOST_SITE: self._lose_site,
        }
        actions[episode.event]()

    def _reboot(self, episode: Episode, only: Machine | None = None) -> None:
        machines = [only] if only else self._fleet.nodes
        selection = only.name if only else "--all"
        dry_run = documented(UPGRADES, "Reboot machines", "barque reboot --all --dry-run", {"--all": selection})
        preview = self._console.attempt(dry_run)
        if DATABASE in preview.output:
            # A replicated database may move to the guest that reboots next.
            episode.announced_outages = 2 if self._shop.is_replicated else 1
        with firmware.watching(self._fleet.nodes) as power:
            self._console.run(f"barque reboot {selection} --allow-downtime")
        assert sorted(power.rebooted()) == sorted(machine.name for machine in machines), power.rebooted()

    def _upgrade(self) -> None:
        package = self._lab.releases.deb(after(self._fleet.release()))
        output = self._console.run(f"barque upgrade apply {Operations(self._fleet).copy(package)}")
        self._console.workstation.install(package)
        self._console.run(printed(output, "barque upgrade finish"))
        self._premises.package = package

    def _upgrade_to_bad_release(self) -> None:
        package = self._lab.releases.deb(after(self._fleet.release()), self._random.choice(("exit", "exit-as-leader")))
        result = self._console.attempt(f"barque upgrade apply {Operations(self._fleet).copy(package)}")
        if result.status != Exit.RETURNED:
            raise Broken("rollback", f"A bad release of Barque was not taken back:\n{result.output}")

    def _add_machine(self) -> None:
        (machine,) = self._premises.deliver(WORKERS[-1])
        setup.add_nodes(self._console, self._fleet, [machine])
        setup.prepare(self._console, self._fleet, machine)

    def _retire_machine(self, episode: Episode) -> None:
        old_workers = [worker for worker in self._fleet.workers if worker.name != WORKERS[-1]]
        machine = self._shop.machine_of(self._fleet, "db")
        if machine not in old_workers:
            machine = self._random.choice(old_workers)
        page = "operate/machines.md", "Remove a machine"
        self._console.run(documented(*page, "kubectl annotate node", {"m2": machine.name}))
        plan = self._console.run(documented(*page, "barque drain", {"m2": machine.name}))
        episode.announced_outages = int(DATABASE in plan)

        def has_no_volume() -> bool:
            return self._shop.machine_of(self._fleet, "db") is not machine

        until("the database to move", has_no_volume)
        self._console.run(documented(*page, "barque leave"), on=machine)
        self._fleet.nodes.remove(machine)
        self._premises.discard(machine)

    def _rotate_keys(self) -> None:
        self._console.run(documented("security/keys.md", "Encryption at rest", "barque keys rotate"))

    def _remove_colleague(self) -> None:
        read_pods = f"kubectl --kubeconfig {setup.COLLEAGUE}.kubeconfig -n {NAMESPACE} get pods"
        self._console.run(read_pods)
        self._console.run(documented("security/users.md", "Remove a user", "barque user remove"))
        self._operator.former_colleagues.append(setup.COLLEAGUE)
        if self._console.attempt(read_pods).status == 0:
            raise Broken("advice", "A removed user can still read pods.")

    def _release_crashing_image(self) -> None:
        """The pipeline succeeds, because the pods crash only after it has ended."""
        self._shop.deploy(f"image={self._shop.import_image('crash')}")

        def answers() -> list[str]:
            return [request.body for request in self._client.requests()[-60:] if request.host == "web"]

        until("the bad release to serve", lambda: any("crash" in body for body in answers()))
        try:
            until(
                "a good release",
                lambda: all(body.startswith("release") and "crash" not in body for body in answers()),
                timeout=ROLLBACK_SECONDS_MAX,
            )
        except Failure:
            raise Broken("rollback", f"A crashing release still runs after {ROLLBACK_SECONDS_MAX} s.") from None

    def _fail_pipeline(self, cause: str, image: str, *values: str) -> None:
        """The author of the release sees the failure, so no operator has to be called.

        `cause` is a pattern that the explanation has to contain, before or after an automatic rollback.
        """
        result = self._shop.deploy(f"image={image}", *values)
        assert result.status != 0, f"the release of {image} with {values} has succeeded"
        explanation = json.dumps(self._operator.take_release_back())
        if not re.search(cause, explanation, re.IGNORECASE):
            raise Broken("advice", f"A release has failed, and `barque why` does not say {cause!r}: {explanation}")

    def _delete_namespace(self) -> None:
        closure = Span(time.monotonic())
        self._record.closures.append(closure)
        self._fleet.admin.run(f"kubectl delete namespace {NAMESPACE}")

    def _drop_table(self) -> None:
        self._shop.drop_table()
        until(
            "orders to fail", lambda: any("does not exist" in request.body for request in self._client.requests()[-30:])
        )

    def _strike(self, episode: Episode, *machines: Machine) -> None:
        episode.victims = [machine.name for machine in machines]
        self._console.note(f"It hits {' and '.join(episode.victims)}")

    def _lose_machine(self, episode: Episode) -> None:
        machine = self._shop.machine_of(self._fleet, "db")
        self._strike(episode, machine)
        self._premises.destroy([machine])

    def _fill_disk(self, episode: Episode) -> None:
        machine = self._random.choice(self._fleet.masters)
        self._strike(episode, machine)
        self._premises.fill_disk(machine)

    def _kill_disk(self, episode: Episode) -> None:
        machine = self._shop.machine_of(self._fleet, "db")
        self._strike(episode, machine)
        self._premises.kill_disk(machine)

    def _kill_machine(self, episode: Episode) -> None:
        machine = self._random.choice(self._fleet.nodes)
        if self._shop.is_replicated:
            machine = self._shop.machine_of(self._fleet, "db")
        self._strike(episode, machine)
        machine.power_cut()
        self._premises.repair_after(DEAD_MACHINE_SECONDS, f"{machine.name} is dead", machine.power_on)

    def _cut_power(self) -> None:
        closure = Span(time.monotonic())
        self._record.closures.append(closure)
        on_each(self._fleet.nodes, Machine.power_cut)

        def power_on() -> None:
            closure.end = time.monotonic()
            on_each(self._fleet.nodes, Machine.power_on)

        self._premises.repair_after(POWER_CUT_SECONDS, "the power is off", power_on)

    def _partition(self, episode: Episode) -> None:
        """Cuts a master and another node off from the other machines and from the clients."""
        network = self._lab.site.network
        minority = self._random.choice(self._fleet.masters), self._random.choice(self._fleet.workers)
        self._strike(episode, *minority)
        network.ip("link", "add", "island", "up", "type", "bridge")
        for machine in minority:
            network.ip("link", "set", machine.port, "master", "island")

        def heal() -> None:
            for machine in minority:
                network.plug(machine.port)
            network.ip("link", "delete", "island")

        self._premises.repair_after(PARTITION_SECONDS, "the network is partitioned", heal)

    def _lose_site(self) -> None:
        self._record.closures.append(Span(time.monotonic()))
        self._premises.destroy(self._fleet.nodes)
