"""The retries, commands and requests whose failure is a failed expectation."""

import http.client
import json
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from e2e.harness.checks import Failure, expect
from e2e.harness.commands import run_command
from e2e.harness.wait import Wait

COMMAND_SECONDS = 240
REQUEST_SECONDS = 30
SETTLE_SECONDS = 90
POLL_SECONDS = 0.5


eventually = Wait(SETTLE_SECONDS, POLL_SECONDS, tolerated=(Failure,)).retry


def run(*words: str | Path) -> str:
    """The output of a command that must succeed."""
    return run_command(words, COMMAND_SECONDS).checked().stdout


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
