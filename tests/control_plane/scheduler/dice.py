"""The random choices of one case."""

import random
from collections.abc import Callable
from typing import TypeVar

from api import Json

T = TypeVar("T")

HOST = "kubernetes.io/hostname"
ZONE = "topology.kubernetes.io/zone"
NODE_LABELS = {ZONE: ["a", "b", "c"], "rack": ["1", "2", "3", "4"], "pool": ["fast", "slow"]}
FEATURES = [
    "resources",
    "images",
    "ports",
    "bound volumes",
    "unbound volumes",
    "taints",
    "soft taints",
    "node affinity",
    "soft node affinity",
    "pod affinity",
    "soft pod affinity",
    "spread",
    "soft spread",
    "services",
]


class Dice(random.Random):
    """A third of the cases have one feature; the others mix several."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        alone = [FEATURES[seed // 3 % len(FEATURES)]]
        self.features = alone if seed % 3 == 0 else self.sample(FEATURES, self.pick(2, 3, 4, 6, 9, len(FEATURES)))
        # All cases are recorded on one API server, so their cluster-scoped names differ.
        self.prefix = f"s{seed}"
        self.nodes = [f"{self.prefix}-n{number}" for number in range(self.pick(2, 3, 3, 4, 4, 5, 6, 9))]
        self.namespaces = [self.prefix, f"{self.prefix}-other"][: self.pick(1, 1, 2)]

    def pick(self, *choices: T) -> T:
        return self.choice(choices)

    def chance(self, probability: float) -> bool:
        return self.random() < probability

    def uses(self, feature: str, probability: float = 0.8) -> bool:
        return feature in self.features and self.chance(probability)

    def requires(self, feature: str) -> bool:
        """Filters are rarer where there are many, so that most pods still have a choice of nodes."""
        return self.uses(feature, min(0.8, 1.6 / len(self.features)))

    def several(self, make: Callable[[], T]) -> list[T]:
        return [make() for _ in range(self.pick(1, 1, 1, 2, 2, 3))]

    def subset(self, choices: list[T]) -> list[T]:
        return self.sample(choices, self.randint(1, max(1, len(choices) - 1)))

    def some(self, probability: float, choices: Json) -> Json:
        """Some of the keys, each with one of its values."""
        return {key: self.choice(values) for key, values in choices.items() if self.chance(probability)}


def manifest(version: str, kind: str, name: str, metadata: Json | None = None, **fields: object) -> Json:
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name, **(metadata or {})}, **fields}
