"""Outside clients that write to the services by every path, and record which run of a task responds."""

import socket
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from itertools import pairwise

from e2e.entry.site import FLOATING
from e2e.harness.bed import HOSTS, address, until
from e2e.harness.checks import expect, expect_equal
from e2e.harness.visitor import Visitor, fetch

INGRESS, HOST_MODE, HOST_NETWORK, RELAY = range(7000, 7004)
INTERVAL = 1
TIMEOUT = 3
# A copy pauses the tasks, and the hosts share few cores.
MAX_SILENCE = 4


@dataclass(frozen=True)
class Response:
    at: float
    service: str
    path: str
    run: str


def write_on(connection: socket.socket) -> str:
    connection.sendall(f"{time.time()}\n".encode())
    return connection.recv(37).decode()


def write(host: str, port: int) -> str:
    with socket.create_connection((host, port), TIMEOUT) as connection:
        return write_on(connection)


class Clients:
    def __init__(self) -> None:
        self.began = time.monotonic()
        self.responses: list[Response] = []

    def visit(self, service: str, path: str, send: Callable[[], str], _number: int) -> None:
        if run := send().strip():
            self.responses.append(Response(time.monotonic(), service, path, run))

    def of(self, service: str, path: str = "") -> list[Response]:
        return [one for one in self.responses if one.service == service and path in ("", one.path)]

    def runs(self, service: str) -> list[str]:
        return list(dict.fromkeys(one.run for one in self.of(service)))

    def until_new_run(self, service: str, path: str = "") -> float:
        """The time of the first response from another run than the first."""
        first = self.runs(service)[0]
        later = until(
            f"a new run of {service} {path}", lambda: [one for one in self.of(service, path) if one.run != first]
        )
        return later[0].at

    def end_of_first_run(self, service: str) -> float:
        first = self.runs(service)[0]
        return max(one.at for one in self.of(service) if one.run == first)

    def expect_one_writer(self, service: str) -> None:
        succeeded = self.until_new_run(service)
        first = self.runs(service)[0]
        late = {one.path for one in self.of(service) if one.run == first and one.at > succeeded}
        expect(not late, f"the old task of {service} responded beside its successor: {sorted(late)}")

    def expect_undisturbed(self) -> None:
        for service, path in (("db", "established"), ("db", "site"), ("on-host", "")):
            expect_equal(f"the runs of {service}", len(self.runs(service)), 1)
            times = [*(one.at for one in self.of(service, path)), time.monotonic()]
            silence, start = max((end - start, start) for start, end in pairwise(times))
            expect(
                silence <= MAX_SILENCE,
                f"{service} {path} was silent for {silence:.1f} s after {start - self.began:.0f} s",
            )


@contextmanager
def writing(primary: str) -> Iterator[Clients]:
    """Begins once every path to the primary is known to work."""
    clients = Clients()
    other = next(host for host in HOSTS if host != primary)
    with ExitStack() as stack:
        connection = stack.enter_context(socket.create_connection((address(primary), INGRESS), TIMEOUT))
        paths: dict[tuple[str, str], Callable[[], str]] = {
            ("db", "established"): partial(write_on, connection),
            ("db", "site"): partial(write, FLOATING, INGRESS),
            ("db", "local ingress"): partial(write, address(primary), INGRESS),
            ("host-port", primary): partial(write, address(primary), HOST_MODE),
            ("db", "local gateway"): partial(fetch, address(primary), 80, "/", "db.example.test", seconds=TIMEOUT),
            ("db", "local task"): partial(write, address(primary), RELAY),
            ("db", "remote task"): partial(write, address(other), RELAY),
            ("on-host", primary): partial(write, address(primary), HOST_NETWORK),
        }
        required = list(paths)
        paths |= {("host-port", host): partial(write, address(host), HOST_MODE) for host in HOSTS}
        paths |= {("on-host", host): partial(write, address(host), HOST_NETWORK) for host in HOSTS}
        for (service, path), send in paths.items():
            stack.enter_context(Visitor(partial(clients.visit, service, path, send), INTERVAL).running())
        for service, path in required:
            until(f"a response of {service} by {path}", partial(clients.of, service, path))
        yield clients
