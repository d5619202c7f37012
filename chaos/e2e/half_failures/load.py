"""Continuous writes at every manager, and HTTP requests to a published port."""

import json
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException

from e2e.half_failures.cluster import AGENT, NODES, PAGE_BYTES, PORT, client
from e2e.harness.bed import MANAGERS, address, until
from e2e.harness.checks import expect

WRITE_PAUSE = 1.0
REQUEST_PAUSE = 0.05
REQUEST_TIMEOUT = 5
# Traffic has left a node once no request has failed for this many seconds.
CLEAN_SECONDS = 5


@dataclass(frozen=True)
class Request:
    began: float
    # The container that responded; empty if the request failed.
    server: str


def fetch() -> str:
    connection = HTTPConnection(address(AGENT), PORT, timeout=REQUEST_TIMEOUT)
    try:
        connection.request("GET", "/")
        response = connection.getresponse()
        page = response.read()
    except (OSError, HTTPException):
        return ""
    finally:
        connection.close()
    is_whole = response.status == HTTPStatus.OK and len(page) > PAGE_BYTES
    return page.partition(b"\n")[0].decode() if is_whole else ""


class Load:
    """Each writer stays with one manager, so one that wrongly leads gets writes. No request is retried."""

    def __init__(self) -> None:
        self.acknowledged: list[str] = []
        self.requests: list[Request] = []
        self.stopping = threading.Event()
        # Enough for every request to time out without delaying the next.
        self.pool = ThreadPoolExecutor(max_workers=2 * round(REQUEST_TIMEOUT / REQUEST_PAUSE))
        self.loops = [self.pool.submit(self.write, manager) for manager in MANAGERS]
        self.loops.append(self.pool.submit(self.send_requests))

    def write(self, manager: str) -> None:
        while not self.stopping.wait(WRITE_PAUSE):
            name = f"{manager}-{time.time_ns()}"
            if client("config", "create", name, managers=[manager], stdin="x").succeeded:
                self.acknowledged.append(name)

    def send_requests(self) -> None:
        while not self.stopping.wait(REQUEST_PAUSE):
            self.pool.submit(lambda: self.requests.append(Request(time.monotonic(), fetch())))

    def stop(self) -> None:
        self.stopping.set()
        for loop in self.loops:
            loop.result()
        self.pool.shutdown()

    def failures(self, since: float) -> list[float]:
        """When each failed request began."""
        return [request.began for request in self.requests if request.began >= since and not request.server]

    def until_all_serve(self) -> None:
        """Waits for a response of every node, and for a write through every manager."""
        requests = len(self.requests)
        writes = len(self.acknowledged)

        def servers() -> set[str]:
            return {request.server for request in self.requests[requests:] if request.server}

        def writers() -> set[str]:
            return {name.partition("-")[0] for name in self.acknowledged[writes:]}

        until("every node to serve requests", lambda: len(servers()) >= len(NODES))
        until("every manager to take a write", lambda: writers() == set(MANAGERS))

    def until_clean(self, since: float) -> float:
        """Waits until requests have stopped failing. Returns how long after `since` the last failed one began."""

        def last_failure() -> float:
            return max(self.failures(since), default=since)

        until("requests to stop failing", lambda: time.monotonic() > last_failure() + REQUEST_TIMEOUT + CLEAN_SECONDS)
        return last_failure() - since

    def expect_writes_kept(self) -> int:
        """Every manager has every write that was ever acknowledged. Returns their number."""
        acknowledged = set(self.acknowledged)
        for manager in MANAGERS:
            listing = json.loads(client("config", "ls", "-o", "json", managers=[manager]).checked().stdout)
            lost = sorted(acknowledged - {config["name"] for config in listing.get("configs", [])})
            expect(not lost, f"{manager} lacks {len(lost)} of {len(acknowledged)} acknowledged writes: {lost[:5]}")
        return len(acknowledged)
