"""What happened during a year. All times are those of `time.monotonic`."""

import math
from dataclasses import dataclass, field
from typing import Literal

from harness.manifests import Object
from harness.shop import Request

from .plan import Event

Rule = Literal["planned", "orders", "notified", "truthful", "advice", "rollback", "healthy", "leaks", "outage"]
# The hosts of the shop. A request to ORDERS goes through `api` to the database.
STATELESS = "web", "api"
ORDERS = "orders"


@dataclass
class Span:
    start: float
    end: float = math.inf

    def contains(self, time: float) -> bool:
        return self.start <= time <= self.end


@dataclass
class Episode:
    """An event, until the cluster was healthy again."""

    event: Event
    span: Span
    # What people have run for it.
    commands: list[str] = field(default_factory=list)
    # How often Barque has said beforehand that the database would be down.
    announced_outages: int = 0
    # The names of the machines that an accident has hit.
    victims: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class Observation:
    """The findings of one `barque status`."""

    time: float
    findings: list[Object]


@dataclass(frozen=True)
class Violation:
    rule: Rule
    text: str


class Broken(Exception):
    """A violation after which the year cannot continue."""

    def __init__(self, rule: Rule, text: str) -> None:
        super().__init__(text)
        self.violation = Violation(rule, text)


@dataclass
class Record:
    span: Span
    episodes: list[Episode] = field(default_factory=list)
    requests: list[Request] = field(default_factory=list)
    # The whole seconds between two requests to a host, and at least one. A failed request stands for that long.
    seconds_per_request: int = 1
    observations: list[Observation] = field(default_factory=list)
    # As `Webhook.findings` returns them.
    notifications: list[Object] = field(default_factory=list)
    heartbeats: list[float] = field(default_factory=list)
    # From the backup that a restore has named, until that restore began.
    restores: list[Span] = field(default_factory=list)
    # Whether the database is backed up every two minutes.
    has_frequent_backups: bool = True
    # While all machines were off, or the namespace was deleted.
    closures: list[Span] = field(default_factory=list)
    # The orders in the database at the end; None if the year did not get there.
    stored_orders: set[int] | None = None
    # Those that were noticed on the way.
    violations: list[Violation] = field(default_factory=list)

    def describe(self, time: float) -> str:
        """Names a moment by its second in the year, and by its events."""
        titles = [episode.event.title for episode in self.episodes if episode.span.contains(time)]
        return f"{time - self.span.start:.0f} s ({', '.join(titles) or 'no event'})"
