"""The command line of a suite, and its file of answers."""

import argparse
import dataclasses
import functools
import json
import os
import pathlib
from collections.abc import Iterable

from api import Api, Json


@dataclasses.dataclass(frozen=True)
class Run:
    """On Kubernetes a suite writes its answers; on Barque it compares with them."""

    kubectl: str
    on_kubernetes: bool
    seeds: range
    answers: pathlib.Path

    @functools.cached_property
    def api(self) -> Api:
        return Api(self.kubectl)

    def write_answers(self, answers: Iterable[Json]) -> None:
        """Writes one line for each answer, which has the key `seed`."""
        lines = [json.dumps(answer, sort_keys=True, separators=(",", ":")) + "\n" for answer in answers]
        self.answers.write_text("".join(lines))

    def read_answers(self) -> dict[int, Json]:
        """The answers for this run's seeds."""
        answers = {answer["seed"]: answer for answer in map(json.loads, self.answers.read_text().splitlines())}
        if missing := [seed for seed in self.seeds if seed not in answers]:
            raise SystemExit(f"{self.answers} has no answer for seed {missing[0]}: run `make differential RECORD=1`")
        return {seed: answers[seed] for seed in self.seeds}


def seed_range(text: str) -> range:
    first, _, last = text.partition("-")
    if not (seeds := range(int(first), int(last or first) + 1)):
        raise ValueError(text)
    return seeds


def parse_arguments(suite: str, recorded_seeds: range) -> Run:
    """SEEDS (`7`, `1000-1499`) and ANSWERS (a directory) in the environment replace the recorded seeds and answers."""
    parser = argparse.ArgumentParser(prog=suite, description=Run.__doc__, epilog=parse_arguments.__doc__)
    parser.add_argument("cluster", choices=["barque", "kubernetes"], help="what KUBECONFIG points to")
    parser.add_argument("--kubectl", default="kubectl")
    parser.add_argument("--seeds", type=seed_range, default=os.environ.get("SEEDS") or recorded_seeds)
    parsed = parser.parse_args()
    return Run(parsed.kubectl, parsed.cluster == "kubernetes", parsed.seeds, answers_file(suite))


def answers_file(suite: str) -> pathlib.Path:
    directory = pathlib.Path(os.environ.get("ANSWERS") or pathlib.Path(__file__).resolve().parent / "answers")
    directory.mkdir(exist_ok=True)
    return directory / f"{suite}.jsonl"
