"""Visitors from outside the cluster. Each opens a new connection, and none waits for another."""

import http.client
import socket
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass

from e2e.harness.bed import until
from e2e.harness.checks import expect

INTERVAL = 0.05
TIMEOUT = 5
PAGE = b"quorate\n"

Connect = Callable[[], socket.socket]


def plain(address: str, port: int = 80) -> Connect:
    return lambda: socket.create_connection((address, port), TIMEOUT)


def fetch(connect: Connect, host: str) -> str:
    """Returns what went wrong, or an empty string if the page arrived."""
    client = http.client.HTTPConnection(host)
    try:
        client.sock = connect()
        client.request("GET", "/")
        response = client.getresponse()
        return "" if response.read() == PAGE else f"status {response.status}"
    except (OSError, http.client.HTTPException) as error:
        return type(error).__name__
    finally:
        client.close()


@dataclass(frozen=True)
class Visit:
    began: float
    ended: float
    error: str


class Visits:
    def __init__(self) -> None:
        self.done: list[Visit] = []

    def until_steady(self) -> None:
        """Waits until two seconds' worth of new visits in a row have succeeded."""
        now = time.monotonic()
        count = int(2 / INTERVAL)

        def is_steady() -> bool:
            latest = [visit for visit in self.done if visit.began > now][-count:]
            return len(latest) == count and not any(visit.error for visit in latest)

        until("visitors to be served", is_steady)

    def served_again(self, since: float) -> float:
        """The seconds until a connection that was opened after `since` had its page."""
        return min(visit.ended for visit in self.done if visit.began > since and not visit.error) - since

    def last_failure(self, since: float) -> float:
        """The seconds after `since` at which the last visit that failed began."""
        return max([since, *(visit.began for visit in self.done if visit.error)]) - since

    def expect_no_failure(self) -> None:
        expect(not any(visit.error for visit in self.done), str(self))

    def __str__(self) -> str:
        errors = Counter(visit.error for visit in self.done if visit.error)
        causes = f" {dict(errors)}" if errors else ""
        slowest = max(visit.ended - visit.began for visit in self.done if not visit.error)
        return f"{errors.total()} of {len(self.done)} visits failed{causes}, the slowest took {slowest:.2f} s"


@contextmanager
def visiting(connect: Connect, host: str) -> Iterator[Visits]:
    """Visitors are served steadily before the block begins, and again before it ends."""
    visits = Visits()
    stopped = threading.Event()

    def visit() -> None:
        began = time.monotonic()
        error = fetch(connect, host)
        visits.done.append(Visit(began, time.monotonic(), error))

    def arrive() -> None:
        with ThreadPoolExecutor(int(2 * TIMEOUT / INTERVAL)) as pool:
            while not stopped.wait(INTERVAL):
                pool.submit(visit)

    arrivals = threading.Thread(target=arrive)
    arrivals.start()
    try:
        visits.until_steady()
        yield visits
        visits.until_steady()
    finally:
        stopped.set()
        arrivals.join()
