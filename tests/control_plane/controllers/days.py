"""The scheduled times of CronJobs: one on each of the last days, numbered so that answers do not depend on the date."""

import datetime

# The time zones of the cases, which have no daylight saving time, with their offsets in minutes.
ZONES = {"Etc/UTC": 0, "Asia/Kolkata": 330, "Pacific/Honolulu": -600}
TODAY = 5
LATEST = datetime.datetime.now(datetime.UTC).replace(second=0, microsecond=0) - datetime.timedelta(hours=1)


def moment(day: int, zone: str = "Etc/UTC") -> datetime.datetime:
    offset = datetime.timezone(datetime.timedelta(minutes=ZONES[zone]))
    return (LATEST - datetime.timedelta(days=TODAY - day)).astimezone(offset)


def timestamp(day: int, zone: str = "Etc/UTC") -> str:
    return moment(day, zone).isoformat().replace("+00:00", "Z")


def schedule(day: int, zone: str) -> str:
    """A schedule that was last due on that day, and is not due again for 23 hours."""
    at = moment(day, zone)
    return f"{at.minute} {at.hour} * * {'*' if day == TODAY else at.isoweekday() % 7}"


def job_suffix(day: int) -> str:
    return f"-{int(moment(day).timestamp()) // 60}"


# What summaries show in place of these times.
PLACEHOLDERS = {job_suffix(day): f"-day{day}" for day in range(TODAY + 1)} | {
    timestamp(day, zone): f"day {day} in {zone}" for day in range(TODAY + 1) for zone in ZONES
}
