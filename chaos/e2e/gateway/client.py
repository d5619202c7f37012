"""Sends a case to a proxy on loopback, and reduces the response to what both proxies must agree on."""

import gzip
import json
import re
import socket
from dataclasses import dataclass
from http.client import HTTPConnection

from e2e.gateway.cases import Case

TIMEOUT = 60
# Only Traefik names its machine.
OWN_REQUEST_HEADERS = {"x-forwarded-server"}
# These vary from one response to the next, or concern only the connection.
UNSTABLE = {"date", "x-task", "x-retry-in", "connection", "transfer-encoding"}
# These describe the wording of a proxy's own response.
OF_OWN_TEXT = {"content-length", "content-type", "x-content-type-options"}


@dataclass(frozen=True)
class Reply:
    status: int
    headers: list[tuple[str, str]]
    body: bytes

    def header(self, wanted: str) -> str:
        return ", ".join(value for name, value in self.headers if name == wanted)

    def seen(self) -> dict[str, str]:
        """The request as the task got it."""
        return dict(json.loads(self.header("x-seen") or "{}"))

    def comparable(self) -> set[str]:
        is_from_task = bool(self.header("server"))
        is_compressed = self.header("content-encoding") == "gzip"
        skipped = UNSTABLE | {"x-seen"} | (set() if is_from_task else OF_OWN_TEXT)
        if is_compressed:
            skipped |= {"content-length"}
        facts = {f"status {self.status}"}
        facts |= {f"response {name}: {steady(name, value)}" for name, value in self.headers if name not in skipped}
        facts |= {f"request {name}: {value}" for name, value in self.seen().items() if name not in OWN_REQUEST_HEADERS}
        if is_from_task:
            facts.add(f"body of {len(gzip.decompress(self.body) if is_compressed else self.body)} bytes")
        return facts


def steady(name: str, value: str) -> str:
    """Without the ID of a task, and without the seconds that have passed."""
    if name == "retry-after":
        return f"{round(int(value) / 600)}0 minutes"
    return re.sub(r"^replica=\w+", "replica=ID", value)


def send(port: int, case: Case, preamble: bytes = b"") -> Reply:
    host, _, path = case.url.partition("/")
    connection = HTTPConnection("127.0.0.1", port)
    connection.sock = socket.create_connection(("127.0.0.1", port), TIMEOUT, (case.source, 0))
    try:
        connection.sock.sendall(preamble)
        connection.request(case.method, f"/{path}", case.body, {"Host": host, "User-Agent": "drill", **case.headers})
        response = connection.getresponse()
        return Reply(response.status, [(name.lower(), value) for name, value in response.getheaders()], response.read())
    finally:
        connection.close()
