"""The kinds of events, and the order that a seed gives them. Pure."""

import random
from dataclasses import dataclass
from enum import Enum
from typing import Literal

Category = Literal["planned", "mistake", "accident"]
# A feature that a run can switch off, to show that the rules notice its absence.
Feature = Literal["moves", "rollbacks", "notifications"]


class Event(Enum):
    """The value names the event on the command line, and in the report with spaces for its dashes."""

    REHEARSAL = "rehearsal"
    RELEASE = "release"
    REBOOT = "reboot"
    REBOOTS = "reboots"
    UPGRADE = "upgrade"
    NEW_MACHINE = "new-machine"
    RETIREMENT = "retirement"
    KEY_ROTATION = "key-rotation"
    COLLEAGUE_LEAVES = "colleague-leaves"
    CRASHING_RELEASE = "crashing-release"
    UNREADY_RELEASE = "unready-release"
    MISSING_IMAGE = "missing-image"
    MISSING_SECRET = "missing-secret"
    BAD_UPGRADE = "bad-upgrade"
    RUNAWAY = "runaway"
    DELETED_NAMESPACE = "deleted-namespace"
    DROPPED_TABLE = "dropped-table"
    DEAD_MACHINE = "dead-machine"
    LOST_MACHINE = "lost-machine"
    POWER_CUT = "power-cut"
    FULL_DISK = "full-disk"
    DEAD_DISK = "dead-disk"
    PARTITION = "partition"
    STORE_AWAY = "store-away"
    LOST_SITE = "lost-site"

    @property
    def title(self) -> str:
        return self.value.replace("-", " ")

    @property
    def category(self) -> Category:
        if self in PLANNED:
            return "planned"
        return "mistake" if self in MISTAKES else "accident"


PLANNED = (
    Event.REHEARSAL,
    Event.RELEASE,
    Event.REBOOT,
    Event.REBOOTS,
    Event.UPGRADE,
    Event.NEW_MACHINE,
    Event.RETIREMENT,
    Event.KEY_ROTATION,
    Event.COLLEAGUE_LEAVES,
)
BAD_RELEASES = Event.CRASHING_RELEASE, Event.UNREADY_RELEASE, Event.MISSING_IMAGE, Event.MISSING_SECRET
MISTAKES = *BAD_RELEASES, Event.BAD_UPGRADE, Event.RUNAWAY, Event.DELETED_NAMESPACE, Event.DROPPED_TABLE
# Every other event occurs once in a whole year. A single reboot and a dead disk are for the shorter ones.
REPEATS = {Event.RELEASE: 24, Event.REBOOTS: 4, Event.DEAD_MACHINE: 2, Event.REBOOT: 0, Event.DEAD_DISK: 0}
# One event of each of these kinds has a release at the same time.
MEETS_A_RELEASE = Event.REBOOTS, Event.UPGRADE, Event.DEAD_MACHINE, Event.PARTITION
NEEDS_THE_STORE = Event.DROPPED_TABLE, Event.LOST_MACHINE, Event.LOST_SITE
STEPS_WITHOUT_STORE = 8


@dataclass(frozen=True)
class Step:
    event: Event
    has_release: bool = False


SHORT_YEAR = [
    Step(Event.RELEASE),
    Step(Event.REBOOT),
    Step(Event.CRASHING_RELEASE),
    Step(Event.FULL_DISK),
    Step(Event.LOST_MACHINE),
    Step(Event.LOST_SITE),
]
YEAR_IN_GUESTS = [
    # The guests have only the backup of the installation. A later restore would excuse the orders that other events lose.
    Step(Event.DROPPED_TABLE),
    Step(Event.RELEASE),
    Step(Event.DEAD_DISK),
    Step(Event.REBOOTS),
    Step(Event.DEAD_MACHINE, has_release=True),
]


@dataclass(frozen=True)
class Plan:
    steps: list[Step]
    # Draws the victims of the events.
    seed: int = 0
    without: Feature | None = None
    # Whether the two machines without a master are emulated, and replicate the database's volume.
    has_guests: bool = False


def whole_year(seed: int) -> list[Step]:
    steps = [Step(event, has_release=True) for event in MEETS_A_RELEASE]
    for event in Event:
        count = REPEATS.get(event, 1) - MEETS_A_RELEASE.count(event)
        if event is Event.RELEASE:
            count -= len(MEETS_A_RELEASE)
        if event not in (Event.REHEARSAL, Event.LOST_SITE):
            steps += [Step(event)] * count

    generator = random.Random(seed)
    while True:
        generator.shuffle(steps)
        # The production checklist asks for the rehearsal.
        year = [Step(Event.REHEARSAL), *steps, Step(Event.LOST_SITE)]
        if _is_possible([step.event for step in year]):
            return year


def steps_without_store(events: list[Event], start: int) -> list[Event]:
    """The events during an absence of the store that begins at this index. It ends before one that needs the store."""
    following = []
    for event in events[start + 1 :][:STEPS_WITHOUT_STORE]:
        if event in NEEDS_THE_STORE:
            break
        following.append(event)
    return following


def _is_possible(events: list[Event]) -> bool:
    if events.index(Event.RETIREMENT) < events.index(Event.NEW_MACHINE):
        return False
    return len(steps_without_store(events, events.index(Event.STORE_AWAY))) == STEPS_WITHOUT_STORE
