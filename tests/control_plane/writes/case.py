"""Runs the requests of one seed."""

import dataclasses
import json
import random
import urllib.parse
from collections.abc import Iterator
from typing import Any

from api import Api, ApiError, Json, until

from .generate import Generator, Request
from .kinds import CLAIM, KINDS, NAME, volume_for_claim
from .observe import comparable, outcome, renewed
from .tolerated import is_avoided

STEPS = 16
VOLUMES = "/api/v1/persistentvolumes"


@dataclasses.dataclass(frozen=True)
class Step:
    request: Request
    outcome: Json
    # The message of a refusal, for reports.
    message: str
    # The object in the response, and the stored one once controllers have finished; empty for none.
    returned: Json
    stored: Json


class Case:
    def __init__(self, api: Api, namespace: Json, seed: int) -> None:
        self.api, self.seed, self.kind = api, seed, KINDS[seed % len(KINDS)]
        self.namespace: str = namespace["metadata"]["name"]
        self.owner = {
            "apiVersion": "v1",
            "kind": "Namespace",
            "name": self.namespace,
            "uid": namespace["metadata"]["uid"],
        }
        self.name = f"{self.namespace}-{seed}"
        root = "/api/v1" if self.kind.api_version == "v1" else f"/apis/{self.kind.api_version}"
        scope = f"/namespaces/{self.namespace}" if self.kind.namespaced else ""
        self.collection = f"{root}{scope}/{self.kind.plural}"
        self.path = f"{self.collection}/{self.name}"

    def steps(self) -> Iterator[Step]:
        if self.kind is CLAIM:
            self.api.call("POST", VOLUMES, volume_for_claim(self.name))
            volume = f"{VOLUMES}/{self.name}"
            until(volume, lambda: self.api.call("GET", volume)["status"].get("phase") == "Available")
        current: Json = {}
        for number in range(STEPS):
            request = self._request(number, current)
            path = self.collection if request.method == "POST" else self.path
            path += f"/{request.subresource}" if request.subresource else ""
            path += f"?{urllib.parse.urlencode(request.query)}"
            body = json.loads(json.dumps(request.body).replace(NAME, self.name))
            response = self.api.send(request.method, path, body, request.content_type)
            before, [current] = current, until(f"the controller of {self.path}", self._read_settled)
            returned = {} if response.body.get("kind") == "Status" else response.body
            message = response.body.get("message", "").replace(self.name, NAME)
            if response.code == 429 or response.code > 500 or "timed out" in message:
                raise ApiError(f"{request.method} {path} failed because the cluster is overloaded: {message}")
            # A controller may undo a write, which leaves only a new version.
            result = outcome(response) | ({} if self.kind.is_settled else renewed(before, current))
            yield Step(request, result, message, self._comparable(returned), self._comparable(current))
            # A successor would race with the cleanup after this object.
            if self.kind.is_settled and before and not current:
                break

    def clean_up(self) -> None:
        if self.kind.finalizers:
            self.api.send("PATCH", self.path, {"metadata": {"finalizers": None}})
        self.api.send("DELETE", self.path)
        if self.kind is CLAIM:
            self.api.send("DELETE", f"{VOLUMES}/{self.name}")

    def _request(self, number: int, current: Json) -> Request:
        rng = random.Random(f"{self.seed}/{number}")
        while True:
            request = Generator(rng, self.kind, current, self.owner).request()
            if not is_avoided(self.kind, request, current):
                return request

    def _read_settled(self) -> list[Json]:
        """The object, which is empty if it does not exist; nothing while a controller has work to do."""
        response = self.api.send("GET", self.path)
        if response.code == 404:
            return [{}]
        if response.code != 200:
            raise ApiError(f"GET {self.path} failed with {response.code}: {response.body.get('message')}")
        value, is_settled = response.body, self.kind.is_settled
        is_pending = is_settled and ("deletionTimestamp" in value["metadata"] or not is_settled(value))
        return [] if is_pending else [value]

    def _comparable(self, value: Json) -> Any:
        text = json.dumps(value).replace(self.name, NAME).replace(self.namespace, "@namespace@")
        return comparable(json.loads(text.replace(self.owner["uid"], "@owner@")))
