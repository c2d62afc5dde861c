"""Decides when the operator is called: by a notification, a missing heartbeat or failing orders. Pure."""

from harness.manifests import Object
from harness.shop import Request

from .record import ORDERS

FAILING_ORDERS_SECONDS = 30
# As the manual advises for the monitor: a request every minute, and five minutes of grace.
MISSING_HEARTBEAT_SECONDS = 360


def failing_orders(requests: list[Request]) -> list[Request]:
    """The orders since the last one that was acknowledged."""
    failed = []
    for request in reversed(requests):
        if request.host == ORDERS:
            if not request.error:
                break
            failed.append(request)
    return failed[::-1]


def reason(
    since: float, now: float, notifications: list[Object], heartbeats: list[float], requests: list[Request]
) -> str:
    """Why the operator is called for what has happened since that time; empty if nobody is."""
    for notification in notifications:
        if notification["received"] > since and notification["event"] == "new":
            return f"the notification {notification['code']}"
    if heartbeats and now - heartbeats[-1] > MISSING_HEARTBEAT_SECONDS:
        return "a missing heartbeat"
    failed = failing_orders(requests)
    if failed and now - failed[0].began > FAILING_ORDERS_SECONDS:
        return "failing orders"
    return ""
