"""The two applications of the takeover drill, and a visitor who writes to one and remembers what was acknowledged."""

import itertools
import threading
import time
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Self

from e2e.harness.checks import Failure, expect
from e2e.machines.machine import Machine, until

PROJECTS = Path(__file__).resolve().parent / "projects"
REQUEST_SECONDS = 3
PAUSE = 0.2
NAMES = (f"record-{number}" for number in itertools.count())


def fetch(machine: Machine, port: int, path: str, form: str | None = None, seconds: float = REQUEST_SECONDS) -> str:
    """The body of a successful response. The calling thread must be on the lab's network."""
    connection = HTTPConnection(machine.address, port, timeout=seconds)
    try:
        headers = {"Content-Type": "application/x-www-form-urlencoded"} if form else {}
        connection.request("POST" if form else "GET", path, form, headers)
        response = connection.getresponse()
        body = response.read().decode(errors="replace")
    except (OSError, HTTPException) as error:
        raise Failure(f"{machine.name}:{port}{path}: {error!r}") from None
    finally:
        connection.close()
    expect(response.status == 200, f"{machine.name}:{port}{path}: {response.status} {body[:200]}")
    return body


@dataclass(frozen=True)
class Application:
    name: str
    port: int
    path: str
    acknowledged: set[str]

    @property
    def directory(self) -> str:
        return f"/srv/{self.name}"

    def copy_to(self, machine: Machine) -> None:
        """Gives a machine the files that a checkout has."""
        source = PROJECTS / self.name
        for file in (file for file in source.rglob("*") if file.is_file()):
            machine.copy(file, f"{self.directory}/{file.relative_to(source)}")

    def write(self, machine: Machine) -> bool:
        name = next(NAMES)
        expect(fetch(machine, self.port, f"{self.path}?{name}") == "stored", f"{self.name} has not stored {name}")
        self.acknowledged.add(name)
        return True

    def await_writes(self, machine: Machine, seconds: float = 180) -> None:
        until(f"{self.name} takes writes on {machine.name}", lambda: self.write(machine), seconds, interval=PAUSE)

    def expect_complete(self, machine: Machine) -> int:
        """Checks that every acknowledged record is there, and returns their number."""
        self.await_writes(machine)
        wanted = set(self.acknowledged)
        missing = wanted - set(fetch(machine, self.port, self.path, seconds=60).splitlines())
        expect(
            not missing, f"{self.name} has lost {len(missing)} of {len(wanted)} records, such as {min(missing or [''])}"
        )
        return len(wanted)


BLOG = Application("blog", 8081, "/records.php", set())
SHOP = Application("shop", 8082, "/cgi-bin/records", set())


class Visitor(threading.Thread):
    """Writes for the duration of a `with` block."""

    def __init__(self, application: Application, machine: Machine) -> None:
        super().__init__(daemon=True)
        self.application = application
        self.machine = machine
        self.stopping = threading.Event()
        self.longest_gap = 0.0

    def run(self) -> None:
        last = time.monotonic()
        while not self.stopping.wait(PAUSE):
            try:
                self.application.write(self.machine)
            except Failure:
                continue
            now = time.monotonic()
            self.longest_gap = max(self.longest_gap, now - last)
            last = now

    def await_write(self) -> None:
        """Waits for the next acknowledged write, so that an interruption before it has been measured."""
        count = len(self.application.acknowledged)
        until("the visitor's next write", lambda: len(self.application.acknowledged) > count + 1, 180, interval=PAUSE)

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stopping.set()
        self.join()
