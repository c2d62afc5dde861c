"""A small grammar of random documents.

A shape is a dict of shapes, one of the classes below, or a constant. A key that ends in `!` is always present.
"""

import copy
import random
from typing import Any


class OneOf:
    def __init__(self, *choices: object, invalid: object = None) -> None:
        self.choices, self.invalid = choices, invalid


class Exactly:
    """A constant that may be a dict."""

    def __init__(self, value: object) -> None:
        self.value = value


class Items:
    """A list of some of the items, in any order. `key` is their merge key in strategic merge patches."""

    def __init__(self, *items: object, key: str | None = None, least: int = 0) -> None:
        self.items, self.key, self.least = items, key, least


class Sampler:
    """Draws documents, or merge patches if `nulls` is set, or strategic merge patches if `directives` is set too."""

    def __init__(self, rng: random.Random, nulls: bool = False, directives: bool = False) -> None:
        self.rng, self.nulls, self.directives = rng, nulls, directives
        self.density = rng.choice([0.2, 0.4, 0.6])

    def chance(self, probability: float) -> bool:
        return self.rng.random() < probability

    def draw(self, shape: object) -> Any:
        match shape:
            case str() | int():
                return shape
            case OneOf() if shape.invalid is not None and self.chance(0.04):
                return copy.deepcopy(shape.invalid)
            case OneOf():
                return self.draw(self.rng.choice(shape.choices))
            case Exactly():
                return copy.deepcopy(shape.value)
            case Items():
                count = shape.least if self.chance(0.1) else self.rng.randint(max(shape.least, 1), len(shape.items))
                return [self.draw(item) for item in self.rng.sample(shape.items, count)]
            case dict():
                return self._map(shape)
        return copy.deepcopy(shape)

    def _map(self, shape: dict[str, object]) -> dict[str, Any]:
        result: dict[str, Any] = {}
        for key, inner in shape.items():
            name = key.removesuffix("!")
            if name != key or self.chance(self.density):
                result[name] = None if name == key and self.nulls and self.chance(0.2) else self.draw(inner)
                if self.directives and result[name] and self.chance(0.2):
                    self._add_directive(result, name, inner)
        return result

    def _add_directive(self, parent: dict[str, Any], name: str, shape: object) -> None:
        value = parent[name]
        if name == "finalizers":
            parent[f"$deleteFromPrimitiveList/{name}"] = parent.pop(name)
        elif name in ("labels", "data"):
            value["$patch"] = "replace"
        elif name == "strategy":
            value["$retainKeys"] = sorted(value)
        elif isinstance(shape, Items) and shape.key:
            match self.rng.randrange(3):
                case 0:
                    value[-1] = {shape.key: value[-1][shape.key], "$patch": "delete"}
                case 1:
                    value.append({"$patch": "replace"})
                case _:
                    parent[f"$setElementOrder/{name}"] = [{shape.key: item[shape.key]} for item in value]
