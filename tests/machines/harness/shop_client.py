"""Sends requests to each of some hosts at one address, and prints one JSON line for each.

    shop_client.py INTERVAL_SECONDS TIMEOUT_SECONDS ADDRESS HOST[/PATH]...

Every request has a new connection, and is not retried. Its query is a number that no other request to its host has.
The program ends when its input is closed.
"""

import http.client
import json
import select
import sys
import time
from concurrent.futures import ThreadPoolExecutor


def request(address: str, target: str, number: int, timeout: float) -> None:
    host, _, path = target.partition("/")
    began = time.monotonic()
    connection = http.client.HTTPConnection(address, timeout=timeout)
    try:
        connection.request("GET", f"/{path}?{number}", headers={"Host": host})
        response = connection.getresponse()
        body = response.read().decode().strip()
        error = "" if response.status == 200 else f"status {response.status}"
    except (OSError, http.client.HTTPException) as failure:
        body = ""
        error = type(failure).__name__
    finally:
        connection.close()
    ended = time.monotonic()
    if not error and ended - began > timeout:
        error = "TimeoutError"
    line = {"host": host, "number": number, "began": began, "ended": ended, "body": body, "error": error}
    sys.stdout.write(json.dumps(line) + "\n")
    sys.stdout.flush()


def is_input_closed_within(seconds: float) -> bool:
    readable, _, _ = select.select([sys.stdin], [], [], seconds)
    return bool(readable)


def main() -> None:
    interval, timeout, address, *targets = sys.argv[1:]
    number = 0
    with ThreadPoolExecutor(max_workers=64) as pool:
        while not is_input_closed_within(float(interval)):
            number += 1
            for target in targets:
                pool.submit(request, address, target, number, float(timeout))


if __name__ == "__main__":
    main()
