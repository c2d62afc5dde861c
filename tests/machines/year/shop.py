"""The shop's chart, the pipeline that releases it, and its database."""

import os
from pathlib import Path

from harness import images
from harness.fleet import Fleet
from harness.machine import Machine
from harness.process import Result, host, until

from .console import Console

NAMESPACE = "shop"
CHART = Path(__file__).with_name("chart")
HELM = Path(os.environ.get("BARQUE_CLIENTS", Path.home() / ".cache/barque/clients")) / "helm-of-1.37"
IMAGES_KEPT = 5
# Guests are too slow for any other pod.
DATABASE_TAINT = "database"
UPGRADE = f"helm upgrade shop chart -n {NAMESPACE} --history-max 5 --wait"
PSQL = f"kubectl -n {NAMESPACE} exec db-0 -c postgres -- psql -h 127.0.0.1 -U postgres -XAtq -c"


class Shop:
    def __init__(self, console: Console, is_replicated: bool) -> None:
        self._console = console
        self._workstation = console.workstation
        self.is_replicated = is_replicated
        self._releases = 0
        self._imported: list[str] = []
        self.good_image = ""

    def install(self) -> None:
        self._workstation.write("/usr/local/bin/helm", HELM.read_bytes(), "755")
        for file in host("find", CHART, "-type", "f", "-printf", "%P\n").split():
            self._workstation.write(f"/root/chart/{file}", (CHART / file).read_bytes())
        if self.is_replicated:
            self._workstation.run("sed -i 's/^replicated: false/replicated: true/' chart/values.yaml")
        self.good_image = self.import_image()
        self._console.run(f"{self._good_upgrade()} --install")
        until("the table", lambda: self._workstation.run(f"{PSQL} 'CREATE TABLE orders (number int PRIMARY KEY)'"))

    def import_image(self, fault: str = "") -> str:
        """Builds and imports the next release, and returns its image."""
        self._releases += 1
        image = f"shop:{self._releases}"
        settings = f"ENV PATH=/bin RELEASE={self._releases} FAULT={fault}"
        self._workstation.run(
            f"docker import --change '{settings}' - {image}", stdin=images.shell(self._workstation.tree())
        )
        self._console.run(f"barque image import {image}")
        self._imported.append(image)
        return image

    def deploy(self, *values: str) -> Result:
        """Upgrades the chart with values that may be wrong, and waits for its rollouts."""
        return self._console.attempt(f"{UPGRADE} --set {','.join(values)} --timeout 70s")

    def release(self) -> None:
        """Releases a good image, and removes those of old releases."""
        self.good_image = self.import_image()
        self._console.run(self._good_upgrade())
        for image in self._imported[:-IMAGES_KEPT]:
            # The removal is refused while a failed release would roll back to the image.
            if self._console.attempt(f"barque image remove {image}").status == 0:
                self._imported.remove(image)

    def return_to_good_release(self) -> None:
        self._console.run(self._good_upgrade())

    def drop_table(self) -> None:
        self._workstation.run(f"{PSQL} 'DROP TABLE orders'")

    def stored_orders(self) -> set[int]:
        return set(map(int, self._workstation.out(f"{PSQL} 'SELECT number FROM orders'").split()))

    @staticmethod
    def machine_of(fleet: Fleet, app: str) -> Machine:
        """The machine that runs `web` or `db`."""
        (pod,) = fleet.ready_pods(app, 1)
        return fleet.machine(pod["spec"]["nodeName"])

    def _good_upgrade(self) -> str:
        # Helm also waits for the database, whose machine may be away.
        return f"{UPGRADE} --set image={self.good_image} --timeout 15m"
