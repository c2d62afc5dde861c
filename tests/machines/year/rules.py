"""The invariants of a year, judged on its record. Pure."""

from collections import defaultdict
from itertools import pairwise

from harness.shop import Request

from .plan import BAD_RELEASES, Event
from .record import ORDERS, STATELESS, Record, Rule, Span, Violation

RULES: dict[Rule, str] = {
    "planned": "planned events fail no request",
    "orders": "no acknowledged order is lost",
    "notified": "critical findings are notified",
    "truthful": "no notification is false",
    "advice": "Barque's advice works",
    "rollback": "a crashing release rolls back",
    "healthy": "each event ends healthy",
    "leaks": "nothing leaks",
    "outage": "under five minutes of outage",
}
OUTAGE_SECONDS_MAX = 300
NOTIFIED_AFTER_SECONDS = 120
HEARTBEAT_SECONDS = 60
# A finding waits a minute to be sent, and messages are a minute apart.
NOTIFICATION_DELAY_SECONDS = 120

MACHINE_IS_AWAY = {
    "master-unreachable",
    "master-cut-off",
    "no-fault-tolerance",
    "node-not-ready",
    "workload-down",
    "image-degraded",
    "store-backup-failed",
}
# These mistakes never reach a pod that serves, so they may fail no request.
HARMLESS = Event.UNREADY_RELEASE, Event.MISSING_IMAGE, Event.MISSING_SECRET, Event.BAD_UPGRADE, Event.STORE_AWAY
# The codes that are true during each event. A notification of any other code is false.
TRUE_CODES: dict[Event, set[str]] = {
    **{event: {"workload-rolled-back"} for event in BAD_RELEASES},
    Event.CRASHING_RELEASE: {"workload-rolled-back", "workload-down"},
    Event.BAD_UPGRADE: {"upgrade-returned"},
    Event.DEAD_MACHINE: MACHINE_IS_AWAY,
    Event.LOST_MACHINE: MACHINE_IS_AWAY,
    # The master on the small side cannot tell that the others have a quorum.
    Event.PARTITION: MACHINE_IS_AWAY | {"no-quorum"},
    Event.POWER_CUT: {"no-quorum", "workload-down"},
    Event.FULL_DISK: {"disk-filling", "disk-full", "node-disk-pressure", "workload-down"},
    Event.STORE_AWAY: {"store-backup-failed", "store-drill-failed", "store-prune-failed", "backup-failed"},
    Event.LOST_SITE: {"heartbeat-paused", "workload-down"},
}


def judge(record: Record) -> list[Violation]:
    checks = _failed_planned_requests, _lost_orders, _missing_notifications, _false_notifications, _long_outage
    return [violation for check in checks for violation in check(record)] + record.violations


def seconds_down(record: Record, hosts: tuple[str, ...], during: Span) -> int:
    """The seconds in which at least one request to these hosts failed, except while the shop was closed."""
    seconds = set()
    for request in record.requests:
        if not request.error or request.host not in hosts or not during.contains(request.began):
            continue
        if not any(_overlaps(request, closure) for closure in record.closures):
            seconds.add(int(request.began))
    return len(seconds)


def _overlaps(request: Request, span: Span) -> bool:
    return span.start <= request.ended and request.began <= span.end


def _may_fail(record: Record, request: Request) -> bool:
    for episode in record.episodes:
        if not _overlaps(request, episode.span) or episode.event in HARMLESS:
            continue
        if episode.event.category != "planned" or (episode.announces_database and request.host == ORDERS):
            return True
    return False


def _failed_planned_requests(record: Record) -> list[Violation]:
    failures: dict[str, list[Request]] = defaultdict(list)
    for request in record.requests:
        if request.error and not _may_fail(record, request):
            failures[request.host].append(request)
    violations = []
    for host, requests in failures.items():
        examples = "; ".join(f"{request.error} at {record.describe(request.began)}" for request in requests[:5])
        violations.append(Violation("planned", f"Failed requests to {host}: {len(requests)}. The first: {examples}."))
    return violations


def _lost_orders(record: Record) -> list[Violation]:
    if record.stored_orders is None:
        return []
    lost = []
    for request in record.requests:
        if request.host != ORDERS or request.error or request.number in record.stored_orders:
            continue
        if not any(restore.contains(request.ended) for restore in record.restores):
            lost.append(request)
    if not lost:
        return []
    first, last = record.describe(lost[0].ended), record.describe(lost[-1].ended)
    return [Violation("orders", f"Lost orders: {len(lost)}, acknowledged from {first} to {last}.")]


def _critical_findings(record: Record) -> list[tuple[str, str, Span]]:
    """The code, subject and time of each critical finding that consecutive observations have had."""
    found = []
    lasting: dict[tuple[str, str], Span] = {}
    for observation in record.observations:
        previous, lasting = lasting, {}
        for finding in observation.findings:
            if finding["severity"] != "critical":
                continue
            key = finding["code"], finding.get("subject", "")
            if key not in previous:
                previous[key] = Span(observation.time)
                found.append((*key, previous[key]))
            lasting[key] = previous[key]
            lasting[key].end = observation.time
    return found


def _is_reported(record: Record, code: str, subject: str, time: float) -> bool:
    """Whether the last notification about a finding before this time says that it lasts."""
    events = [
        notification["event"]
        for notification in record.notifications
        if (notification["code"], notification["subject"]) == (code, subject) and notification["received"] <= time
    ]
    return bool(events) and events[-1] != "resolved"


def _misses_a_heartbeat(record: Record, span: Span) -> bool:
    times = [span.start, *filter(span.contains, record.heartbeats), span.end]
    return any(later - earlier > 1.5 * HEARTBEAT_SECONDS for earlier, later in pairwise(times))


def _missing_notifications(record: Record) -> list[Violation]:
    violations = []
    for code, subject, span in _critical_findings(record):
        due = span.start + NOTIFIED_AFTER_SECONDS
        if span.end < due or _is_reported(record, code, subject, due):
            continue
        if code == "no-master-answers" and _misses_a_heartbeat(record, span):
            continue
        text = f"{code} {subject} lasted {span.end - span.start:.0f} s from {record.describe(span.start)}"
        violations.append(Violation("notified", f"{text}, and was not notified within two minutes."))
    return violations


def _false_notifications(record: Record) -> list[Violation]:
    violations = []
    for notification in record.notifications:
        if notification["event"] != "new":
            continue
        time = notification["received"]
        true_codes: set[str] = set()
        for episode in record.episodes:
            if episode.span.start <= time <= episode.span.end + NOTIFICATION_DELAY_SECONDS:
                true_codes |= TRUE_CODES.get(episode.event, set())
        if notification["code"] not in true_codes:
            text = f"{notification['code']} at {record.describe(time)}: {notification['message']}"
            violations.append(Violation("truthful", text))
    return violations


def _long_outage(record: Record) -> list[Violation]:
    seconds = seconds_down(record, STATELESS, record.span)
    if seconds < OUTAGE_SECONDS_MAX:
        return []
    return [Violation("outage", f"The stateless applications were down for {seconds} s.")]
