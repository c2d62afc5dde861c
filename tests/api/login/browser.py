#!/usr/bin/env python3
"""Logs in through Glewlwyd's login page in headless Chromium, and prints the URL at which the browser arrives."""

import argparse
import http.client
import json
import os
import re
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from provider import PASSWORD, TIMEOUT_SECONDS, USER_GROUPS, Failure, start_child, until

# The key of an element's id in WebDriver.
ELEMENT = "element-6066-11e4-a52e-4f735466cecf"
FLAGS = [
    "--headless",
    "--no-sandbox",
    "--disable-gpu",
    "--disable-dev-shm-usage",
    "--no-proxy-server",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-crash-reporter",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost",
    # Chromium exits when the pipe closes, so it does not outlive a killed driver.
    "--remote-debugging-pipe",
]


class ElementNotReady(Failure):
    """The page has not rendered the element yet, or has replaced it."""


@dataclass
class Browser:
    port: int
    session: str = "/session"

    def call(self, method: str, path: str, body: object = None) -> Any:
        """Sends a WebDriver command."""
        with closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=TIMEOUT_SECONDS)) as connection:
            connection.request(method, self.session + path, None if body is None else json.dumps(body))
            response = connection.getresponse()
            value = json.load(response)["value"]
        if response.status != 200:
            kind = ElementNotReady if "element" in value["error"] else Failure
            raise kind(f"failed to {method} {path}: {value['message']}")
        return value

    def act_on(self, xpath: str, command: str, body: object) -> None:
        """Sends a command to an element, as soon as there is one."""

        def attempt() -> bool:
            try:
                element = self.call("POST", "/element", {"using": "xpath", "value": xpath})
                self.call("POST", f"/element/{element[ELEMENT]}/{command}", body)
            except ElementNotReady:
                return False
            return True

        until(xpath, attempt)

    def url(self) -> str:
        return str(self.call("GET", "/url"))


@contextmanager
def chromium() -> Iterator[Browser]:
    """A browser that resolves only localhost and accepts any certificate."""
    with ExitStack() as cleanup:
        folder = cleanup.enter_context(tempfile.TemporaryDirectory(ignore_cleanup_errors=True))
        log = Path(folder) / "chromedriver.log"
        driver = start_child(["chromedriver", "--port=0"], log, os.environ | {"HOME": folder, "TMPDIR": folder})
        cleanup.callback(driver.wait)
        cleanup.callback(driver.kill)
        port = until("chromedriver's port", lambda: re.search(r"successfully on port (\d+)\.", log.read_text()))
        browser = Browser(int(port[1]))
        wanted = {"acceptInsecureCerts": True, "goog:chromeOptions": {"args": FLAGS}}
        browser.session += "/" + browser.call("POST", "", {"capabilities": {"alwaysMatch": wanted}})["sessionId"]
        cleanup.callback(browser.call, "DELETE", "")
        yield browser


def log_in(browser: Browser, user: str, url: str) -> str:
    """Opens a URL that leads to the login page, logs in, and returns the URL of the page that follows."""
    browser.call("POST", "/url", {"url": url})
    browser.act_on("//input[@type='text']", "value", {"text": user})
    browser.act_on("//input[@type='password']", "value", {"text": PASSWORD})
    login_page = browser.url()
    for label in ("OK", "Continue"):
        browser.act_on(f"//button[not(@disabled)][normalize-space()='{label}']", "click", {})
    until("the redirect from the login page", lambda: browser.url() != login_page)
    return browser.url()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("user", choices=USER_GROUPS)
    parser.add_argument("url")
    options = parser.parse_args()
    with chromium() as browser:
        print(log_in(browser, options.user, options.url))


if __name__ == "__main__":
    try:
        main()
    except (Failure, OSError) as error:
        sys.exit(f"browser: {error}")
