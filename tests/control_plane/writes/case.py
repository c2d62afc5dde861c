"""Runs the requests of one seed."""

import dataclasses
import itertools
import json
import random
import urllib.parse
from collections.abc import Iterator
from typing import Any

from api import Api, ApiError, Json, until

from .generate import Generator, Request
from .kinds import CLAIM, KINDS, NAME, volume_for_claim
from .limits import request_at_limit
from .observe import comparable, outcome, renewed
from .tolerated import diverging_fields, is_avoided, prunes_binding, prunes_status

STEPS = 16
# How many requests are drawn in search of a last one, after which the clusters may diverge.
LAST_DRAWS = 8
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
    # The paths that are not compared after this request.
    diverging: list[str]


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
        self.current: Json = {}

    def steps(self) -> Iterator[Step]:
        if self.kind is CLAIM:
            self.api.call("POST", VOLUMES, volume_for_claim(self.name))
            volume = f"{VOLUMES}/{self.name}"
            until(volume, lambda: self.api.call("GET", volume)["status"].get("phase") == "Available")
        stored: Json = {}
        for request, diverging in self._requests():
            if prunes_status(self.kind, request, self.current) or prunes_binding(self.kind, request, self.current):
                request.query["dryRun"] = "All"
            path = self.collection if request.method == "POST" else self.path
            path += f"/{request.subresource}" if request.subresource else ""
            path += f"?{urllib.parse.urlencode(request.query)}"
            body = json.loads(json.dumps(request.body).replace(NAME, self.name))
            response = self.api.send(request.method, path, body, request.content_type)
            [current] = until(f"the controller of {self.path}", self._read_settled)
            before, self.current = self.current, current
            returned = {} if response.body.get("kind") == "Status" else response.body
            message = response.body.get("message", "").replace(self.name, NAME)
            if response.code == 429 or response.code > 500 or "timed out" in message:
                raise ApiError(f"{request.method} {path} failed because the cluster is overloaded: {message}")
            # A controller may undo a write, which leaves only a new version.
            result = outcome(response, self.owner["uid"]) | ({} if self.kind.is_settled else renewed(before, current))
            stored = stored if current == before else self._comparable(current)
            returned = stored if returned == current else self._comparable(returned)
            yield Step(request, result, message, returned, stored, diverging)
            # A successor would race with the cleanup after this object.
            if self.kind.is_settled and before and not current:
                break

    def clean_up(self) -> None:
        if self.kind.finalizers:
            self.api.send("PATCH", self.path, {"metadata": {"finalizers": None}})
        self.api.send("DELETE", self.path)
        if self.kind is CLAIM:
            self.api.send("DELETE", f"{VOLUMES}/{self.name}")

    def _requests(self) -> Iterator[tuple[Request, list[str]]]:
        """Each request with its diverging fields. Only dry runs and the last request have any."""
        for number in range(STEPS):
            for request, diverging in self._candidates(number):
                if diverging and request.subresource == "scale":
                    request.query["dryRun"] = "All"
                if not diverging or "dryRun" in request.query:
                    yield request, diverging
                    break
        if self.current:
            request = request_at_limit(random.Random(self.seed), self.kind, self.current)
            if not is_avoided(self.kind, request, self.current):
                yield request, []
        for request, diverging in itertools.islice(self._candidates(STEPS), LAST_DRAWS):
            if diverging:
                yield request, diverging
                break

    def _candidates(self, number: int) -> Iterator[tuple[Request, list[str]]]:
        rng = random.Random(f"{self.seed}/{number}")
        while True:
            request = Generator(rng, self.kind, self.current, self.owner).request()
            if not is_avoided(self.kind, request, self.current):
                yield request, list(diverging_fields(self.kind, request, self.current))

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
