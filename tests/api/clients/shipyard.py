"""An operator for the custom kind Ship, written as kopf's documentation teaches it.

It keeps a log book (a ConfigMap) for each ship, reports in the ship's status, publishes events, and holds a deleted ship
by a finalizer until it has been scuttled. VOYAGE numbers its runs.
"""

import os

import kopf
import kubernetes

SHIPS = ("example.com", "v1", "ships")
VOYAGE = os.environ["VOYAGE"]


@kopf.on.startup()
def configure(settings: kopf.OperatorSettings, **_):
    # What fails because a master died is tried again at once, not after a minute.
    settings.execution.default_backoff = 1
    # The first run lists and watches, later ones have the list streamed.
    settings.watching.initial_streaming = VOYAGE != "1"


def keep_log(ship, masts):
    book = {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": f"{ship['metadata']['name']}-log"},
        "data": {"masts": str(masts)},
    }
    kopf.adopt(book, owner=ship)
    kubernetes.client.CoreV1Api().patch_namespaced_config_map(
        book["metadata"]["name"],
        ship["metadata"]["namespace"],
        book,
        field_manager="yard",
        force=True,
        _content_type="application/apply-patch+yaml",
        _request_timeout=10,
    )


@kopf.on.create(*SHIPS)
def launch(body, spec, **_):
    keep_log(body, spec["masts"])
    kopf.info(body, reason="Launched", message=f"with {spec['masts']} masts")
    return spec["masts"]


@kopf.on.update(*SHIPS)
def refit(body, spec, **_):
    keep_log(body, spec["masts"])
    return spec["masts"]


@kopf.on.resume(*SHIPS)
def meet(**_):
    return VOYAGE


@kopf.on.delete(*SHIPS)
def scuttle(body, **_):
    kopf.info(body, reason="Scuttled", message="in deep water")
