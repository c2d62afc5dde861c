"""Images of real programs. Machines reach no registry, so they get them from the host's engine."""

import tempfile
from pathlib import Path

from . import root
from .machine import Machine
from .process import host
from .site import on_each

POSTGRES = "barque-test/postgres:1"
TRAEFIK = "barque-test/traefik:3.7.1"


def with_images(machines: list[Machine], images: tuple[str, ...] = (POSTGRES, TRAEFIK)) -> list[Machine]:
    lacking = [machine for machine in machines if not machine.succeeds(f"docker image inspect {' '.join(images)}")]
    if not lacking:
        return machines
    host(root.CHECKOUT / "config/build/images.sh", "postgres", "traefik")
    with tempfile.NamedTemporaryFile() as archive:
        host("docker", "save", "-o", archive.name, *images)
        content = Path(archive.name).read_bytes()
    on_each(lacking, lambda machine: machine.run("docker load", stdin=content, timeout=600))
    return machines
