"""The invariants of a year, judged on its record. Pure."""

from collections import defaultdict
from itertools import pairwise

from harness.manifests import Object
from harness.shop import Request

from .pager import MISSING_HEARTBEAT_SECONDS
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
# Backups are two minutes apart. An accident can prevent some, and a restore begins minutes after it.
BACKUP_AGE_SECONDS_MAX = 900
NOTIFIED_AFTER_SECONDS = 120
HEARTBEAT_SECONDS = 60
# A finding waits a minute to be sent, and messages are a minute apart.
NOTIFICATION_DELAY_SECONDS = 120
# Failed requests that are further apart belong to different outages. A slower client multiplies it.
OUTAGE_GAP_SECONDS = 3

# The subject of these codes is a machine.
MACHINE_CODES = "master-", "node-not-ready", "node-disk-pressure", "disk-"
# The host that fails while each workload is down. Without any other, such as the Ingress, `web` fails too.
HOST_OF_WORKLOAD = {"Deployment shop/api": "api", "StatefulSet shop/db": ORDERS}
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
    **{event: {"workload-down"} for event in (Event.REBOOT, Event.REBOOTS, Event.RETIREMENT, Event.DROPPED_TABLE)},
    Event.BAD_UPGRADE: {"upgrade-returned"},
    Event.DEAD_MACHINE: MACHINE_IS_AWAY,
    Event.LOST_MACHINE: MACHINE_IS_AWAY,
    # The master on the small side cannot tell that the others have a quorum.
    Event.PARTITION: MACHINE_IS_AWAY | {"no-quorum"},
    Event.POWER_CUT: {"no-quorum", "workload-down"},
    Event.FULL_DISK: {"disk-filling", "disk-full", "node-disk-pressure", "workload-down"},
    Event.DEAD_DISK: MACHINE_IS_AWAY | {"volume-degraded"},
    Event.STORE_AWAY: {"store-backup-failed", "store-drill-failed", "store-prune-failed", "backup-failed"},
    Event.LOST_SITE: {"heartbeat-paused", "workload-down"},
}


def judge(record: Record) -> list[Violation]:
    checks = (
        _failed_planned_requests,
        _lost_orders,
        _old_backups,
        missing_notifications,
        _false_notifications,
        _false_silences,
        _long_outage,
    )
    return [violation for check in checks for violation in check(record)] + record.violations


def seconds_down(record: Record, hosts: tuple[str, ...], during: Span) -> int:
    """The seconds in which at least one request to these hosts failed, except while the shop was closed."""
    seconds: set[int] = set()
    for request in record.requests:
        if not request.error or request.host not in hosts or not during.contains(request.began):
            continue
        if not any(_overlaps(request, closure) for closure in record.closures):
            seconds.update(range(int(request.began), int(request.began) + record.seconds_per_request))
    return len(seconds)


def _overlaps(request: Request, span: Span) -> bool:
    return span.start <= request.ended and request.began <= span.end


def outages(record: Record, host: str) -> list[Span]:
    """The periods in which requests to a host began and failed."""
    spans: list[Span] = []
    gap = OUTAGE_GAP_SECONDS * record.seconds_per_request
    for request in record.requests:
        if request.host != host or not request.error:
            continue
        if not spans or request.began > spans[-1].end + gap:
            spans.append(Span(request.began))
        spans[-1].end = request.began
    return spans


def _announced_outages(record: Record) -> list[Span]:
    """The longest outages of the database in each episode, as many as were announced."""
    of_database = sorted(outages(record, ORDERS), key=lambda span: span.start - span.end)
    announced = []
    for episode in record.episodes:
        announced += [span for span in of_database if episode.span.contains(span.start)][: episode.announced_outages]
    return announced


def _failed_planned_requests(record: Record) -> list[Violation]:
    announced = _announced_outages(record)
    mishaps = [it.span for it in record.episodes if it.event.category != "planned" and it.event not in HARMLESS]
    failures: dict[str, list[Request]] = defaultdict(list)
    for request in record.requests:
        if not request.error or any(_overlaps(request, span) for span in mishaps):
            continue
        if request.host != ORDERS or not any(span.contains(request.began) for span in announced):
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


def _old_backups(record: Record) -> list[Violation]:
    """A restore excuses the orders since its backup, so backups that have stopped would excuse all of them."""
    if not record.has_frequent_backups:
        return []
    violations = []
    for restore in record.restores:
        age = restore.end - restore.start
        if age - _seconds_during(record, Event.STORE_AWAY, restore) > BACKUP_AGE_SECONDS_MAX:
            text = f"The restore at {record.describe(restore.end)} has named a backup that is {age:.0f} s old."
            violations.append(Violation("orders", text))
    return violations


def _seconds_during(record: Record, event: Event, span: Span) -> float:
    """How much of a span belongs to events of one kind."""
    spans = [episode.span for episode in record.episodes if episode.event is event]
    return sum(max(0, min(span.end, other.end) - max(span.start, other.start)) for other in spans)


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


def _silences(record: Record, span: Span, seconds: float) -> list[Span]:
    """The parts of a span that have no heartbeat for longer than this."""
    times = [span.start, *filter(span.contains, record.heartbeats), span.end]
    return [Span(earlier, later) for earlier, later in pairwise(times) if later - earlier > seconds]


def missing_notifications(record: Record) -> list[Violation]:
    violations = []
    for code, subject, span in _critical_findings(record):
        due = span.start + NOTIFIED_AFTER_SECONDS
        if span.end < due or _is_reported(record, code, subject, due):
            continue
        if code == "no-master-answers" and _silences(record, span, 1.5 * HEARTBEAT_SECONDS):
            continue
        text = f"{code} {subject} lasted {span.end - span.start:.0f} s from {record.describe(span.start)}"
        violations.append(Violation("notified", f"{text}, and was not notified within two minutes."))
    return violations


def _is_true(record: Record, notification: Object) -> bool:
    """Whether an event explains the notification, and has hit the machine or workload that it names."""
    code, subject, time = notification["code"], notification["subject"], notification["received"]
    just_before = Span(time - NOTIFICATION_DELAY_SECONDS, time)
    causes = []
    for episode in record.episodes:
        is_recent = episode.span.start <= time and just_before.start <= episode.span.end
        if is_recent and code in TRUE_CODES.get(episode.event, ()):
            causes.append(episode)
    if code.startswith(MACHINE_CODES):
        return any(subject in episode.victims for episode in causes)
    if code == "workload-down":
        host = HOST_OF_WORKLOAD.get(subject, "web")
        if not any(span.start <= time and just_before.start <= span.end for span in outages(record, host)):
            return False
    return bool(causes)


def _false_notifications(record: Record) -> list[Violation]:
    violations = []
    for notification in record.notifications:
        if notification["event"] == "new" and not _is_true(record, notification):
            moment = record.describe(notification["received"])
            violations.append(Violation("truthful", f"{notification['code']} at {moment}: {notification['message']}"))
    return violations


def _false_silences(record: Record) -> list[Violation]:
    """A missing heartbeat calls the operator, as a notification does."""
    violations = []
    for silence in _silences(record, record.span, MISSING_HEARTBEAT_SECONDS):
        seconds = silence.end - silence.start
        if seconds - _seconds_during(record, Event.LOST_SITE, silence) > MISSING_HEARTBEAT_SECONDS:
            text = f"No heartbeat came for {seconds:.0f} s from {record.describe(silence.start)}."
            violations.append(Violation("truthful", text))
    return violations


def _long_outage(record: Record) -> list[Violation]:
    seconds = seconds_down(record, STATELESS, record.span)
    if seconds < OUTAGE_SECONDS_MAX:
        return []
    return [Violation("outage", f"The stateless applications were down for {seconds} s.")]
