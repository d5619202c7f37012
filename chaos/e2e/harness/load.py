"""Steady HTTP load through gateways. No request is retried."""

import json
import threading
import time
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException
from typing import Any

from e2e.harness.bed import address
from e2e.harness.checks import expect

GATEWAY_PORT = 80
TIMEOUT = 15
PAUSE = 0.05


@dataclass(frozen=True)
class Result:
    gateway: str
    # The row that a POST inserts; None for a GET.
    row: str | None
    began: float
    ended: float
    error: str
    content: Any
    # Whether it was sent on a connection that had already served a request.
    reused: bool


def request(
    gateway: str, path: str, row: str | None = None, reused: HTTPConnection | None = None, port: int = GATEWAY_PORT
) -> Result:
    connection = reused or HTTPConnection(address(gateway), port, timeout=TIMEOUT)
    was_open = connection.sock is not None
    began = time.monotonic()
    error = ""
    content = None
    try:
        connection.request("POST" if row else "GET", path, row, {"host": "shop.test"})
        response = connection.getresponse()
        body = response.read()
        if response.status == 200:
            content = json.loads(body)
        else:
            error = f"{response.status} {body!r}"
    except (OSError, HTTPException, ValueError) as failure:
        error = repr(failure)
    if error or not reused:
        connection.close()
    return Result(gateway, row, began, time.monotonic(), error, content, was_open)


class Load:
    """Per gateway: a reader that connects for each request, and a reader and a writer that keep their connections.

    The gateway cannot resend a write, so the writers reveal failures that its retries would hide.
    """

    def __init__(self, gateways: list[str], port: int = GATEWAY_PORT) -> None:
        self.port = port
        self.results: list[Result] = []
        self.stopping = threading.Event()
        self.clients = [
            threading.Thread(target=self.client, args=(gateway, writes, reuses), daemon=True)
            for gateway in gateways
            for writes, reuses in [(False, False), (False, True), (True, True)]
        ]
        for client in self.clients:
            client.start()

    def client(self, gateway: str, writes: bool, reuses: bool) -> None:
        connection = HTTPConnection(address(gateway), self.port, timeout=TIMEOUT) if reuses else None
        while not self.stopping.wait(PAUSE):
            path, row = ("/rows", f"{gateway}-{time.monotonic_ns()}") if writes else ("/", None)
            self.results.append(request(gateway, path, row, connection, self.port))

    def stop(self) -> list[Result]:
        """Waits for the requests in flight."""
        self.stopping.set()
        for client in self.clients:
            client.join()
        return self.results


def expect_no_failures(title: str, results: list[Result]) -> str:
    """Returns a summary."""
    failed = [one for one in results if one.error]
    expect(not failed, f"{title}: {len(failed)} of {len(results)} requests failed: {failed[:5]}")
    slowest = max(one.ended - one.began for one in results)
    return f"{title}: none of {len(results)} requests failed; the slowest took {slowest:.2f} s"


def expect_rows_kept(gateway: str, results: list[Result]) -> str:
    """The database has each acknowledged row exactly once. Returns a summary."""
    rows = request(gateway, "/rows").content["rows"]
    acknowledged = {one.row for one in results if one.row and not one.error}
    expect(acknowledged and acknowledged <= set(rows), f"{len(acknowledged - set(rows))} rows were lost")
    expect(len(rows) == len(set(rows)), "a write was applied twice")
    return f"All {len(acknowledged)} acknowledged rows survived, each once"
