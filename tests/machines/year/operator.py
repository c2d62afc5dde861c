"""An operator who is not told what has happened, and runs only what Barque prints or the recovery page leads to.

Once Barque has named a machine, the operator can see whether it is destroyed, and what fills its disk.
"""

import json
import re
import time
from datetime import datetime

from harness.cluster import is_ready, join_command
from harness.fleet import Fleet
from harness.lab import DISPOSABLE
from harness.machine import Machine
from harness.manifests import Object
from harness.process import Failure
from harness.shop import Client

from . import health, pager, setup
from .console import Console, commands_in, documented, printed
from .premises import DISK, Premises
from .record import Broken, Record, Span
from .setup import RESTORE_CLUSTER
from .shop import NAMESPACE, Shop

MACHINES = "operate/machines.md"
RESTORE = "operate/restore.md"
CLAIM = "pvc/data-db-0"


class Operator:
    def __init__(
        self, console: Console, premises: Premises, fleet: Fleet, shop: Shop, client: Client, record: Record
    ) -> None:
        self._console = console
        self._premises = premises
        self._fleet = fleet
        self._shop = shop
        self._client = client
        self._record = record
        # The users who have left the company.
        self.former_colleagues: list[str] = []

    def respond(self) -> None:
        """Looks at the cluster once, and deals with the first problem that needs a person."""
        for finding in health.findings(self._console.workstation):
            try:
                if self._deal_with(finding):
                    return
            except (Failure, AssertionError) as error:
                raise Broken("advice", f"The remedy of {finding['code']} has failed: {error}") from error
        self._look_at_failing_orders()

    def take_release_back(self, why: str = f"barque why -n {NAMESPACE}") -> list[Object]:
        """Asks why a release fails. Runs the printed command that takes it back, or else corrects the mistake.

        Returns the causes that Barque has named. Without any, it changes nothing.
        """
        findings: list[Object] = json.loads(self._console.attempt(f"{why} -o json").stdout)["findings"]
        for finding in findings:
            command = finding["command"] or ""
            if finding["commandFixes"] or command.startswith("helm rollback"):
                self._console.run(command)
                return findings
        if findings:
            self._shop.return_to_good_release()
        return findings

    def _deal_with(self, finding: Object) -> bool:
        """Returns whether there was something to do. A machine that others are repairing is waited for."""
        subject = finding.get("subject", "")
        match finding["code"]:
            case "no-master-answers" if self._is_site_lost():
                self._restore_site()
            case "node-not-ready" if subject in self._premises.destroyed:
                self._replace(self._fleet.machine(subject))
            case "disk-full" | "disk-filling" if subject in self._premises.full_disks:
                machine = self._fleet.machine(subject)
                self._console.run(f"{printed(finding['remedy'], 'du ')} {DISK}", on=machine)
                self._premises.clean_disk(machine)
            case "volume-degraded" if named := [it for it in self._premises.dead_disks if it in finding["message"]]:
                self._replace_disk(self._fleet.machine(named[0]))
            case "node-disk-pressure" if "systemctl restart" in finding["remedy"]:
                self._console.run(printed(finding["remedy"], "systemctl restart"), on=self._fleet.machine(subject))
            case "workload-rolled-back" | "workload-not-rolled-back":
                # The finding can outlast its cause by seconds.
                return bool(self.take_release_back(printed(finding["remedy"], "barque why")))
            case "replicas-share-node":
                self._console.run(printed(finding["remedy"], "barque rebalance"))
            case "store-backup-failed" if self._can_back_up():
                self._console.run(printed(finding["remedy"], "barque backup list"))
                self._back_up()
            case "heartbeat-paused":
                setup.enable_notifications(self._console)
            case _:
                return False
        return True

    def _look_at_failing_orders(self) -> None:
        failed = pager.failing_orders(self._client.requests())
        if not failed:
            return
        if "does not exist" in failed[-1].body:
            self._restore_data(before=failed[0].began)
        elif "NotFound" in self._fleet.admin.run(f"kubectl get namespace {NAMESPACE}", check=False).stderr:
            self._console.run(f"barque history namespace/{NAMESPACE}")
            self._record.closures[-1].end = time.monotonic()
            self._console.run(
                documented("diagnose/history.md", "Undelete an object", "barque undelete").removesuffix(" --dry-run")
            )

    def _restore_data(self, before: float) -> None:
        values = {"pvc/data": CLAIM}
        self._console.run(documented(RESTORE, "Restore a claim", "barque backup list", values))
        # A backup that began just before the first failure may already lack the table.
        last_good = time.strftime("%FT%TZ", time.gmtime(before - 5 + wall_clock_offset()))
        restore = documented(RESTORE, "Restore a claim", "barque restore", values)
        restore += f" --at {last_good}"
        if "--again" in self._console.attempt(f"{restore} --dry-run").output:
            restore += " --again"
        self._restore(restore)
        # The newest backup may lack the table, and the next restore would take it.
        self._back_up()

    def _can_back_up(self) -> bool:
        """A repaired machine needs some seconds to be Ready again, and a backup of its claims fails until then."""
        if not self._premises.is_store_reachable or self._premises.faults():
            return False
        return all(is_ready(node) for node in self._fleet.items("nodes"))

    def _back_up(self) -> None:
        self._console.run(documented("operate/backups.md", "Verify the backups", "barque backup now"))

    def _replace(self, machine: Machine) -> None:
        name = {"m3": machine.name}
        heading = "Restore the claims of a lost node"
        self._restore(documented(RESTORE, heading, "barque restore node/", name))
        self._delete_retained_volumes()

        self._premises.deliver(machine.name)
        if machine in self._fleet.masters:
            heading = "Replace a failed master"
            token = join_command(self._console.run(documented(MACHINES, heading, "barque token create"))).split()[-1]
            self._console.run(documented(MACHINES, heading, "barque join TOKEN", name | {"TOKEN": token}), on=machine)
        else:
            self._console.run(documented(MACHINES, "Remove a machine", "kubectl delete node", {"NAME": machine.name}))
            self._fleet.nodes.remove(machine)
            setup.add_nodes(self._console, self._fleet, [machine])
        setup.prepare(self._console, self._fleet, machine)

    def _replace_disk(self, machine: Machine) -> None:
        command = documented(MACHINES, "Replace a disk of volumes", "systemctl poweroff")
        # The shutdown may end the command before it returns.
        self._premises.replace_disk(machine, lambda: self._console.attempt(command, on=machine))

    def _delete_retained_volumes(self) -> None:
        """The restore of a lost node keeps its volumes, in case the disk comes back."""
        delete = documented(RESTORE, "Restore the claims of a lost node", "kubectl delete pv")
        for volume in self._fleet.items("pv"):
            if volume["status"]["phase"] == "Released" and volume["spec"]["persistentVolumeReclaimPolicy"] == "Retain":
                self._console.run(delete.replace("NAME", volume["metadata"]["name"]))

    def _is_site_lost(self) -> bool:
        return all(machine.name in self._premises.destroyed for machine in self._fleet.nodes)

    def _restore_site(self) -> None:
        console, fleet = self._console, self._fleet
        first, second, third, *workers = self._premises.deliver(*DISPOSABLE)
        self._record.closures[-1].end = time.monotonic()
        self._premises.destroyed.clear()
        output = self._restore(setup.begin_restore(console, first), on=first)
        for machine in second, third:
            console.run(join_command(output), on=machine)
        fleet.masters = [first, second, third]
        fleet.nodes = list(fleet.masters)
        setup.add_nodes(console, fleet, workers)
        for command in commands_in(output):
            if command.startswith(("barque api-address", "kubectl label", "kubectl taint")):
                console.run(command, on=first)
        console.run(documented("security/users.md", "On other computers", "barque kubeconfig --update"))

        # What was deleted after the backup is back.
        self._delete_retained_volumes()
        users = console.run(documented(*RESTORE_CLUSTER, "barque access"))
        for user in self.former_colleagues:
            if re.search(rf"(?m)^{user} ", users):
                console.run(f"barque user remove {user}")
        for machine in fleet.nodes:
            setup.prepare(console, fleet, machine)
        console.run(documented(*RESTORE_CLUSTER, "barque restore --resume-cronjobs"))

    def _restore(self, command: str, on: Machine | None = None) -> str:
        """Runs a restore, and records the backup that it names. The orders since then may be lost."""
        began = time.monotonic()
        output = self._console.run(command, on)
        named = re.search(rf"Claim {NAMESPACE}/\S+ gets the backup of (\S+)Z", " ".join(output.split()))
        if not named:
            raise Broken("advice", f"The restore names no backup:\n{output}")
        backup = datetime.fromisoformat(f"{named[1]}+00:00").timestamp() - wall_clock_offset()
        self._record.restores.append(Span(backup, began))
        return output


def wall_clock_offset() -> float:
    return time.time() - time.monotonic()
