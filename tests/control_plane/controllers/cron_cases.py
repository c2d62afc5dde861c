"""Generates cases of CronJobs. Instead of waiting for the next run, a case moves the schedule to a later past day."""

import dataclasses
from random import Random

from api import Json

from . import days
from .model import DAY_SECONDS, FINALIZER, GROUP, Action, Case, Create, Delete, Owner, Patch, template, workload
from .workload_cases import PROPAGATIONS, STEPS, WEB, edit, on_pod

NAME = "cron"
POLICIES = ["Allow", "Forbid", "Replace"]


def cron_job_of(labels: Json, day: int, zone: str = "Etc/UTC", **spec: object) -> Create:
    job = {
        "metadata": {"labels": {"team": "mail"}, "annotations": {"cause": "a"}},
        "spec": {"template": template(labels, restartPolicy="Never"), "backoffLimit": 0},
    }
    defaults = {"schedule": days.schedule(day, zone), "timeZone": zone, "jobTemplate": job}
    return Create("CronJob", NAME, {"spec": defaults | spec})


def rewind() -> Patch:
    """Makes day 0 the last run, so that any later day is due.

    The Job of that day must be active, absent or another owner's: 1.34 fails to adopt its own, unlike later releases.
    """
    return Patch("CronJob", f"{NAME}/status", {"status": {"lastScheduleTime": days.timestamp(0)}})


def advance(day: int, zone: str = "Etc/UTC") -> list[Action]:
    """Kubernetes notices a missed time of a new schedule only at the next change, hence the annotation."""
    return [
        Patch("CronJob", NAME, {"spec": {"schedule": days.schedule(day, zone)}}),
        Patch("CronJob", NAME, {"metadata": {"annotations": {f"{GROUP}/day": str(day)}}}),
    ]


def cron_job(random: Random, _: str) -> Case:
    zone, day = random.choice(list(days.ZONES)), 1

    def limits() -> Json:
        return {f"{end}JobsHistoryLimit": random.choice([0, 1, 1, None]) for end in ("successful", "failed")}

    created = cron_job_of(
        WEB,
        day,
        zone,
        concurrencyPolicy=random.choice(POLICIES),
        suspend=random.random() < 0.1,
        startingDeadlineSeconds=random.choice([*[None] * 6, DAY_SECONDS // 2, 7 * DAY_SECONDS // 2]),
        **limits(),
    )
    created.body["metadata"] = {"finalizers": random.choice([[], [], [FINALIZER]])}
    # As by `kubectl create job --from`. It is the first by start time and by name, which orders Jobs of one second.
    manual = dataclasses.replace(workload("Job", "by-hand", WEB, 1, backoffLimit=0), owners=(Owner("CronJob", NAME),))
    steps: list[list[Action]] = [[created, manual], [rewind()]] if random.random() < 0.2 else [[created, rewind()]]
    deletion: list[Action] = [Delete("CronJob", NAME, random.choice(PROPAGATIONS))]
    successor: list[Action] = [created, rewind()]
    success: list[Action] = [on_pod(random, "succeed")]
    endings = [[], [], [deletion], [deletion, successor], [deletion, success]]
    end = random.choice(endings)
    while len(steps) + len(end) < STEPS:
        if day < days.TODAY and random.random() < 0.35:
            day = min(day + random.choice([1, 1, 2]), days.TODAY)
            steps.append(advance(day, zone))
            if len(steps) == STEPS - 1 and not end:
                steps.append([rewind()])
            continue
        removal = Delete("Job", NAME + days.job_suffix(day), "Background")
        choices: list[Action] = [
            *[on_pod(random, "succeed", "succeed", "fail")] * 7,
            edit(created, suspend=random.random() < 0.5),
            edit(created, concurrencyPolicy=random.choice(POLICIES), startingDeadlineSeconds=None),
            edit(created, **limits()),
            Patch("CronJob", f"{NAME}/status", {"status": {"active": None}}),
            removal,
        ]
        steps.append(random.choice([*([one] for one in choices), [removal, rewind()]]))
    return Case(steps + end)
