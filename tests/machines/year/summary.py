"""What the report shows of a year: a table of outages, and the data of its timeline. Pure."""

from datetime import UTC, datetime

from harness.manifests import Object

from . import rules
from .plan import Event
from .record import ORDERS, STATELESS, Record, Span, Violation

HEADINGS = "event", "times", "stateless down, s", "orders down, s", "commands"


def table(record: Record) -> list[tuple[str, ...]]:
    """A row for each kind of event. A second in which events overlap counts for each of them."""
    rows = []
    for event in Event:
        episodes = [episode for episode in record.episodes if episode.event is event]
        if episodes:
            stateless = sum(rules.seconds_down(record, STATELESS, episode.span) for episode in episodes)
            orders = sum(rules.seconds_down(record, (ORDERS,), episode.span) for episode in episodes)
            commands = sum(len(episode.commands) for episode in episodes)
            rows.append((event.title, str(len(episodes)), str(stateless), str(orders), str(commands)))
    totals = (
        len(record.episodes),
        rules.seconds_down(record, STATELESS, record.span),
        rules.seconds_down(record, (ORDERS,), record.span),
        sum(len(episode.commands) for episode in record.episodes),
    )
    return [*rows, ("all", *map(str, totals))]


def text(record: Record, violations: list[Violation]) -> str:
    lines = [f"{title:<20}" + "".join(f"{cell:>19}" for cell in cells) for title, *cells in [HEADINGS, *table(record)]]
    return "\n".join([*lines, *(f"BROKEN {violation.rule}: {violation.text}" for violation in violations)])


def incidents(record: Record, wall_clock_offset: float) -> str:
    """A line for each event, failed request and notification, with the time that the journals have."""
    entries = [(episode.span.start, f"=== {episode.event.title}") for episode in record.episodes]
    for request in record.requests:
        if request.error:
            seconds = request.ended - request.began
            entries.append((request.began, f"{request.host}: {request.error} after {seconds:.1f} s {request.body!r}"))
    for notification in record.notifications:
        entries.append((notification["received"], "notification: {event} {code}: {message}".format(**notification)))
    lines = []
    for time, entry in sorted(entries):
        lines.append(f"{datetime.fromtimestamp(time + wall_clock_offset, UTC):%T.%f} {entry}\n")
    return "".join(lines)


def report(record: Record, violations: list[Violation]) -> Object:
    """The input of chaos/year.rs. Its times are seconds since the shop opened."""
    start = record.span.start

    def seconds(span: Span) -> Object:
        return {"from": span.start - start, "to": min(span.end, record.span.end) - start}

    failures = []
    for host in *STATELESS, ORDERS:
        # The last failure stands for a second.
        periods = [seconds(Span(span.start, span.end + 1)) for span in rules.outages(record, host)]
        failures.append({"host": host, "periods": periods})
    return {
        "seconds": record.span.end - start,
        "requests": len(record.requests),
        "isComplete": record.stored_orders is not None,
        "events": [
            {"title": episode.event.title, "category": episode.event.category, **seconds(episode.span)}
            for episode in record.episodes
        ],
        "closures": [seconds(closure) for closure in record.closures],
        "failures": failures,
        "notifications": [
            {"at": notification["received"] - start, "event": notification["event"], "text": notification["message"]}
            # One message can report an end and a new finding. The new one is drawn on top.
            for notification in sorted(record.notifications, key=lambda it: it["event"] == "new")
        ],
        "rules": [
            {"title": title, "violations": [violation.text for violation in violations if violation.rule == rule]}
            for rule, title in rules.RULES.items()
        ],
        "headings": HEADINGS,
        "rows": table(record),
    }
