"""An outside client that sends numbered requests at a steady rate. No request waits for another."""

import http.client
import itertools
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import dataclass

from e2e.harness.checks import Failure, expect

TIMEOUT = 10
MAX_OPEN_REQUESTS = 128


def fetch(address: str, port: int, path: str, host: str = "", form: str | None = None, seconds: float = TIMEOUT) -> str:
    """Gets a page, or posts a form, on a new connection. Any error is a `Failure`."""
    headers = {"Host": host or f"{address}:{port}", "Content-Type": "application/x-www-form-urlencoded"}
    try:
        with closing(http.client.HTTPConnection(address, port, timeout=seconds)) as connection:
            connection.request("GET" if form is None else "POST", path, form, headers)
            response = connection.getresponse()
            body = response.read().decode(errors="replace")
    except (OSError, http.client.HTTPException) as error:
        raise Failure(type(error).__name__) from error
    expect(response.status < http.HTTPStatus.BAD_REQUEST, f"status {response.status}")
    return body


@dataclass(frozen=True)
class Request:
    number: int
    began: float
    ended: float
    error: str


class Visitor:
    """`send` gets a request's number, and raises `Failure` unless the request is acknowledged."""

    def __init__(self, send: Callable[[int], object], interval: float) -> None:
        self.send = send
        self.interval = interval
        self.done: list[Request] = []

    def acknowledged(self) -> list[Request]:
        return [request for request in self.done if not request.error]

    def failed(self, since: float) -> list[Request]:
        return [request for request in self.done if request.error and request.ended > since]

    def is_steady(self, since: float) -> bool:
        """Whether requests have succeeded for so long that none from before can still be open."""
        last_failure = max([since, *(request.began for request in self.failed(since))])
        return any(request.began > last_failure + TIMEOUT for request in self.acknowledged())

    def interruption(self, since: float) -> float:
        """The seconds from `since` to the first response after which no new request failed."""
        last_failure = max([since, *(request.began for request in self.failed(since))])
        return min(request.ended for request in self.acknowledged() if request.began > last_failure) - since

    @contextmanager
    def running(self) -> Iterator[None]:
        stopped = threading.Event()

        def arrive() -> None:
            numbers = itertools.count(len(self.done))
            with ThreadPoolExecutor(MAX_OPEN_REQUESTS) as pool:
                while not stopped.wait(self.interval):
                    pool.submit(self._visit, next(numbers))

        arrivals = threading.Thread(target=arrive)
        arrivals.start()
        try:
            yield
        finally:
            stopped.set()
            arrivals.join()

    def _visit(self, number: int) -> None:
        began = time.monotonic()
        error = ""
        try:
            self.send(number)
        except Exception as failure:  # noqa: BLE001
            # The pool would swallow it.
            error = str(failure) or type(failure).__name__
        self.done.append(Request(number, began, time.monotonic(), error))
