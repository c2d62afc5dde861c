"""A short year of operation, and the proof that its rules notice what is missing."""

import time

from harness import root
from harness.lab import Lab
from harness.manifests import Object
from harness.shop import Request
from harness.site import FLEET
from year import driver, plan, rules, summary
from year.plan import Event, Feature, Step
from year.record import ORDERS, STATELESS, Episode, Observation, Record, Span, Violation


def live_through(lab: Lab, steps: list[Step], without: Feature | None = None) -> list[Violation]:
    lab.make_room()
    lab.retire(FLEET)
    logs = root.CACHE / "logs" / time.strftime("%Y%m%d-%H%M%S-year")
    record = driver.run(lab, plan.Plan(steps, without=without), logs)
    violations = rules.judge(record)
    print(f"{summary.text(record, violations)}\nCommands and journals: {logs}")
    if not without:
        lab.measure("short year: stateless applications down", rules.seconds_down(record, STATELESS, record.span))
    return violations


def test_a_short_year_keeps_every_rule(lab: Lab) -> None:
    assert not live_through(lab, plan.SHORT_YEAR)


def test_without_moves_a_reboot_fails_requests_to_the_single_replica(lab: Lab) -> None:
    violations = live_through(lab, [Step(Event.REBOOT)], without="moves")
    assert any(violation.rule == "planned" and "to web" in violation.text for violation in violations), violations


def test_without_rollbacks_a_crashing_release_stays(lab: Lab) -> None:
    violations = live_through(lab, [Step(Event.CRASHING_RELEASE)], without="rollbacks")
    assert [violation.rule for violation in violations] == ["rollback"], violations


def test_without_notifications_nobody_hears_of_a_full_disk(lab: Lab) -> None:
    violations = live_through(lab, [Step(Event.FULL_DISK)], without="notifications")
    assert any(violation.rule == "notified" and "disk-full" in violation.text for violation in violations), violations


def broken_rules(record: Record) -> list[str]:
    return [violation.rule for violation in rules.judge(record)]


def request(host: str, second: int, error: str = "") -> Request:
    return Request(host, number=second, began=second, ended=second + 0.1, body="", error=error)


def notification(code: str, second: int, event: str = "new", subject: str = "m1") -> Object:
    return {"event": event, "code": code, "subject": subject, "message": "", "received": second}


def test_rules_excuse_only_the_announced_outage_of_the_database(_: Lab) -> None:
    reboots = Episode(Event.REBOOTS, Span(10, 20), announced_outages=1)
    record = Record(Span(0, 100), [Episode(Event.STORE_AWAY, Span(0, 100)), reboots])
    for host, seconds, expected in (
        (ORDERS, [11, 12, 13], []),
        (ORDERS, [11, 12, 19], ["planned"]),
        (ORDERS, [30], ["planned"]),
        ("web", [15], ["planned"]),
    ):
        record.requests = [request(host, second, "status 503") for second in seconds]
        assert broken_rules(record) == expected, (host, seconds)


def test_failed_request_of_a_slow_client_counts_until_its_next_one(_: Lab) -> None:
    failed = [request("web", second, "status 503") for second in (10, 12, 14)]
    record = Record(Span(0, 100), requests=failed, seconds_per_request=2)
    assert rules.seconds_down(record, STATELESS, record.span) == 6


def test_rules_excuse_only_orders_between_a_named_backup_and_its_restore(_: Lab) -> None:
    record = Record(Span(0, 100), requests=[request(ORDERS, second) for second in (5, 15, 25)], restores=[Span(10, 20)])
    for stored, expected in ({5, 25}, []), ({25}, ["orders"]), ({5}, ["orders"]):
        record.stored_orders = stored
        assert broken_rules(record) == expected, stored


def test_rules_want_a_recent_backup_unless_the_store_was_away(_: Lab) -> None:
    record = Record(Span(0, 1200), restores=[Span(100, 1100)], heartbeats=[300, 600, 900])
    assert broken_rules(record) == ["orders"]
    record.episodes = [Episode(Event.STORE_AWAY, Span(0, 500))]
    assert broken_rules(record) == []


def test_rules_want_heartbeats_unless_the_site_is_lost(_: Lab) -> None:
    record = Record(Span(0, 600), heartbeats=[60, 120])
    assert broken_rules(record) == ["truthful"]
    record.episodes = [Episode(Event.LOST_SITE, Span(150, 600))]
    assert broken_rules(record) == []


def test_rules_want_a_true_notification_of_each_lasting_critical_finding(_: Lab) -> None:
    full = {"severity": "critical", "code": "disk-full", "subject": "m1"}
    record = Record(Span(0, 300), [Episode(Event.FULL_DISK, Span(0, 300), victims=["m1"])])
    record.requests = [request(ORDERS, 70, "status 503")]
    record.observations = [Observation(second, [full]) for second in (10, 70, 140)]
    for notifications, expected in (
        ([notification("disk-full", 80)], []),
        ([notification("disk-full", 135)], ["notified"]),
        ([notification("disk-full", 1), notification("disk-full", 5, "resolved")], ["notified"]),
        ([notification("disk-full", 80), notification("no-quorum", 80)], ["truthful"]),
        ([notification("disk-full", 80, subject="m2")], ["notified", "truthful"]),
        ([notification("disk-full", 80), notification("workload-down", 80, subject="StatefulSet shop/db")], []),
        (
            [notification("disk-full", 80), notification("workload-down", 80, subject="Deployment shop/web")],
            ["truthful"],
        ),
    ):
        record.notifications = notifications
        assert broken_rules(record) == expected, notifications


def test_rules_count_no_outage_while_all_machines_are_off(_: Lab) -> None:
    record = Record(Span(0, 400), [Episode(Event.POWER_CUT, Span(0, 400))], heartbeats=[200])
    record.requests = [request("web", second, "TimeoutError") for second in range(400)]
    assert broken_rules(record) == ["outage"]
    record.closures = [Span(0, 150)]
    assert broken_rules(record) == []
