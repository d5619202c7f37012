"""Expectations, and the commands and requests whose failure is a failed expectation."""

import http.client
import json
import shlex
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

COMMAND_SECONDS = 240
REQUEST_SECONDS = 30
SETTLE_SECONDS = 90
POLL_SECONDS = 0.5

T = TypeVar("T")


class Failure(Exception):
    """Something is not as it should be, at least not yet."""


def expect(holds: object, failure: str) -> None:
    if not holds:
        raise Failure(failure)


def expect_equal(what: str, found: object, wanted: object) -> None:
    expect(found == wanted, f"{what}: found {found}, expected {wanted}")


def eventually(check: Callable[[], T]) -> T:
    """Repeats a check until it passes. At the deadline, its last failure counts."""
    deadline = time.monotonic() + SETTLE_SECONDS
    while True:
        try:
            return check()
        except Failure:
            if time.monotonic() > deadline:
                raise
        time.sleep(POLL_SECONDS)


def run(*words: str | Path) -> str:
    """The output of a command that must succeed."""
    line = shlex.join(map(str, words))
    try:
        done = subprocess.run(
            words, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=COMMAND_SECONDS, check=False
        )
    except subprocess.TimeoutExpired as expired:
        output = (expired.stderr or b"").decode(errors="replace")
        raise Failure(f"{line} took more than {COMMAND_SECONDS} s:\n{output}") from expired
    expect(done.returncode == 0, f"{line} exited with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout


@dataclass(frozen=True)
class Response:
    text: str

    def json(self) -> Any:
        try:
            return json.loads(self.text)
        except ValueError as error:
            raise Failure(f"the response is not JSON: {self.text[:500]}") from error


def request(
    address: str, path: str, method: str = "GET", body: str | None = None, headers: dict[str, str] | None = None
) -> Response:
    """Sends an HTTP request that must succeed. It uses no proxy and follows no redirection."""
    what = f"{method} http://{address}{path}"
    connection = http.client.HTTPConnection(address, timeout=REQUEST_SECONDS)
    try:
        connection.request(method, path, body, headers or {})
        response = connection.getresponse()
        text = response.read().decode()
    except (OSError, http.client.HTTPException) as error:
        raise Failure(f"{what}: {error!r}") from error
    finally:
        connection.close()
    expect(response.status < 300, f"{what} returned {response.status}: {text[-500:]}")
    return Response(text)
