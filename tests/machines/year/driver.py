"""Runs the steps of a year, each until the cluster is healthy again."""

import math
import sys
import time
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from harness import s3
from harness.fleet import WORKSTATION
from harness.lab import Lab
from harness.manifests import Object
from harness.process import Failure, until
from harness.shop import INTERVAL_SECONDS, requesting
from harness.webhook import Webhook

from . import health, leaks, pager, rules, setup, summary
from .console import Console
from .events import Events
from .operator import Operator, wall_clock_offset
from .plan import Event, Plan, Step, steps_without_store
from .premises import Premises
from .record import ORDERS, STATELESS, Broken, Episode, Record, Span, Violation
from .shop import Shop

# A machine is dead for over two minutes, and automatic rebalancing begins five minutes after its return.
RECOVERY_SECONDS_MAX = 660
# A release that overlaps another event begins this long after it.
OVERLAP_SECONDS = 20
# With guests, the recovery gets this many times as long.
SLOWNESS_OF_GUESTS = 3
# Multiplies the client's interval and timeout. The machines share the host's processors, where a rollout can delay an
# order, which starts four programs, by seconds.
CLIENT_SLOWNESS = 2.5
# An order keeps a guest busy for up to two seconds. A guest without a reserve misses its failover lease.
CLIENT_SLOWNESS_WITH_GUESTS = 20
TARGETS = *STATELESS, f"{ORDERS}/cgi-bin/order"


def run(lab: Lab, plan: Plan, logs: Path) -> Record:
    """Installs the site and lives through the steps. The directory `logs` gets commands, journals and incidents."""
    logs.mkdir(parents=True)
    with ExitStack() as stack:
        stack.callback(lab.site.save_logs, logs)
        year = Year(lab, stack, plan, logs)
        try:
            year.live_through(plan.steps)
        except Broken as broken:
            print("stopped", file=sys.stderr)
            year.record.violations.append(broken.violation)
        except (Failure, AssertionError) as error:
            print("stopped", file=sys.stderr)
            year.record.violations.append(Violation("healthy", f"The year cannot continue: {error}"))
        record = year.close()
        (logs / "incidents.log").write_text(summary.incidents(record, wall_clock_offset()))
        return record


class Year:
    def __init__(self, lab: Lab, stack: ExitStack, plan: Plan, logs: Path) -> None:
        print("Installing the site and the shop", file=sys.stderr, flush=True)
        self._network = lab.site.network
        (workstation,) = lab.site.boot(WORKSTATION)
        workstation.install(lab.package)
        self._console = Console(workstation, logs / "commands.log")
        self._premises = Premises(lab.site, lab.package, logs)
        self._webhook = Webhook(workstation)
        self._fleet = setup.form_cluster(self._console, self._premises, plan.has_guests)
        self._shop = Shop(self._console, is_replicated=plan.has_guests)
        store_url = stack.enter_context(s3.server(self._network))
        setup.open_shop(self._console, self._fleet, self._shop, store_url, plan.without)
        self._slowness = SLOWNESS_OF_GUESTS if plan.has_guests else 1
        address = self._network.address(setup.SHOP_ADDRESS)
        client_slowness = CLIENT_SLOWNESS_WITH_GUESTS if plan.has_guests else CLIENT_SLOWNESS
        self._client = stack.enter_context(requesting(self._network, address, *TARGETS, slowness=client_slowness))
        self._inventory = leaks.Inventory.take(self._fleet)

        seconds_per_request = math.ceil(client_slowness * INTERVAL_SECONDS)
        self.record = Record(Span(time.monotonic()), seconds_per_request=seconds_per_request)
        self.record.has_frequent_backups = not plan.has_guests
        stack.enter_context(health.observing(workstation, self.record))
        parts = self._console, self._premises, self._fleet, self._shop, self._client
        self._operator = Operator(*parts, self.record)
        self._events = Events(lab, *parts, self._operator, self.record, plan.seed)
        self._tolerated_codes: set[str] = set()

    def live_through(self, steps: list[Step]) -> None:
        events = [step.event for step in steps]
        absence_of_store = None
        last_step_without_store = None
        for index, step in enumerate(steps):
            if step.event is Event.LOST_SITE:
                self._inspect()
            title = step.event.title + (", with a release" if step.has_release else "")
            print(f"[{index + 1:2}/{len(steps)}] {title} ... ", end="", file=sys.stderr, flush=True)
            episode = self._begin(step.event)
            if step.event is Event.STORE_AWAY:
                absence_of_store = episode
                last_step_without_store = index + len(steps_without_store(events, index))
                self._events.cause(episode)
                self._tolerated_codes |= rules.TRUE_CODES[Event.STORE_AWAY]
                print("goes on", file=sys.stderr, flush=True)
            else:
                self._live_through(episode, step.has_release)
                print(self._summary(episode), file=sys.stderr, flush=True)
            if absence_of_store and index == last_step_without_store:
                self._await_failed_backup()
                self._premises.set_store_reachable(True)
                self._tolerated_codes -= rules.TRUE_CODES[Event.STORE_AWAY]
                with self._console.during(absence_of_store):
                    self._await_health(absence_of_store)
        self._inspect()
        # An order that ends later could be missing from the list.
        self.record.span.end = time.monotonic()
        self.record.stored_orders = self._shop.stored_orders()

    def close(self) -> Record:
        record = self.record
        record.span.end = min(record.span.end, time.monotonic())
        record.requests = [request for request in self._client.requests() if record.span.contains(request.ended)]
        self._read_webhook()
        return record

    def _read_webhook(self) -> None:
        self.record.notifications = self._webhook.findings()
        self.record.heartbeats = self._webhook.heartbeats()

    def _begin(self, event: Event) -> Episode:
        self._console.note(f"=== {event.title}")
        episode = Episode(event, Span(time.monotonic()))
        self.record.episodes.append(episode)
        return episode

    def _live_through(self, episode: Episode, has_release: bool) -> None:
        with ThreadPoolExecutor(max_workers=1) as pool, self._console.during(episode):
            release = pool.submit(self._release_later) if has_release else None
            self._events.cause(episode)
            # A failed upgrade is reported until the next operation, or for twelve hours.
            if episode.event is Event.BAD_UPGRADE:
                self._tolerated_codes.add("upgrade-returned")
            elif episode.event in (Event.REBOOT, Event.REBOOTS, Event.UPGRADE):
                self._tolerated_codes.discard("upgrade-returned")
            self._await_health(episode, release)
            if release:
                release.result()

    def _release_later(self) -> None:
        time.sleep(OVERLAP_SECONDS)
        episode = self._begin(Event.RELEASE)
        with self._console.during(episode):
            self._events.cause(episode)
        episode.span.end = time.monotonic()

    def _notifications_for(self, episode: Episode) -> list[Object]:
        """The notifications without those of the events that overlap this one."""
        notifications = self.record.notifications
        if episode.event is Event.STORE_AWAY:
            return [it for it in notifications if it["code"] in rules.TRUE_CODES[Event.STORE_AWAY]]
        return [it for it in notifications if it["code"] not in self._tolerated_codes]

    def _await_health(self, episode: Episode, release: Future[None] | None = None) -> None:
        """The operator takes no part unless something calls for one."""
        reason = ""

        def poll() -> bool:
            nonlocal reason
            self._premises.make_due_repairs()
            if not reason:
                self._read_webhook()
                signs = self._notifications_for(episode), self.record.heartbeats, self._client.requests()
                if reason := pager.reason(episode.span.start, time.monotonic(), *signs):
                    self._console.note(f"The operator is called by {reason}")
                elif rules.missing_notifications(self.record):
                    raise Broken("healthy", f"After the event {episode.event.title}, nobody is called.")
            if reason:
                self._operator.respond()
            faults = self._premises.faults()
            assert not faults, ", ".join(faults)
            assert release is None or release.done(), "the release goes on"
            health.assert_healthy(self._fleet, self._client, self._tolerated_codes)
            return True

        try:
            until("a healthy cluster", poll, timeout=self._slowness * RECOVERY_SECONDS_MAX, every=2)
        except Failure as failure:
            raise Broken("healthy", f"After the event {episode.event.title}: {failure}") from None
        episode.span.end = time.monotonic()
        # Reboots would hide at the end what processes have gathered.
        for text in leaks.grown_processes(self._fleet, self._inventory):
            self.record.violations.append(Violation("leaks", f"{text}, after the event {episode.event.title}"))

    def _await_failed_backup(self) -> None:
        """The store stays away until Barque has noticed it."""

        def is_noticed() -> bool:
            codes = {finding["code"] for finding in health.findings(self._fleet.admin)}
            return not codes.isdisjoint(rules.TRUE_CODES[Event.STORE_AWAY])

        until("a finding about the absent store", is_noticed, timeout=RECOVERY_SECONDS_MAX, every=2)

    def _inspect(self) -> None:
        """Runs the checks that would take too long after each event."""

        def chart_works() -> bool:
            health.assert_chart_works(self._fleet)
            return True

        until("all parts of the chart to work", chart_works, timeout=180, every=5)
        self._look_for_leaks()

    def _look_for_leaks(self) -> None:
        """What a short-lived pod has left goes away by itself, so only what stays counts."""
        found: list[str] = []

        def is_clean() -> bool:
            nonlocal found
            found = leaks.find(self._fleet, self._inventory)
            return not found

        try:
            until("nothing to be left over", is_clean, timeout=90, every=5)
        except Failure as failure:
            self.record.violations += [Violation("leaks", text) for text in found or [str(failure)]]

    def _summary(self, episode: Episode) -> str:
        self.record.requests = self._client.requests()
        stateless = rules.seconds_down(self.record, STATELESS, episode.span)
        orders = rules.seconds_down(self.record, (ORDERS,), episode.span)
        return f"{episode.span.end - episode.span.start:.0f} s; down: stateless {stateless} s, orders {orders} s"
