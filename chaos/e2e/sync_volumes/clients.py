"""An outside client that writes and reads through every machine at once, and records each acknowledgement."""

import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from itertools import count, pairwise

from e2e.harness.checks import Failure, expect
from e2e.harness.kernels.bed import Bed
from e2e.harness.kernels.machine import Machine, patiently
from e2e.sync_volumes.databases import Ask, Database

# The pause of each connection between two statements.
INTERVAL = 0.5
# A database serves again once it has acknowledged so many writes within so many seconds.
STEADY_WRITES = 6
STEADY_SECONDS = 3
# Enough for all machines to boot at once, and for RabbitMQ to start on one.
RETURN_SECONDS = 600
QUERY_SECONDS = 60


@dataclass(frozen=True)
class Write:
    number: int
    began: float
    acknowledged: float


class Client:
    """Its connections through the old primary's machine stay open during a fault, so a second primary would show:
    as a read that lacks an acknowledged write, or as a write that is acknowledged and then lost."""

    def __init__(self, bed: Bed, database: Database) -> None:
        self.bed = bed
        self.database = database
        self.name = database.name
        self.writes: list[Write] = []
        self.stale_reads: list[str] = []
        self.last_error = ""
        # No earlier client of the same data has used these.
        self._numbers = count(time.time_ns() // 1_000_000)

    @contextmanager
    def running(self) -> Iterator[None]:
        self.query(self.database.ledger.create)
        steps: list[Callable[[Ask, Machine], None]] = [self._write]
        if self.database.is_durable and (statement := self.database.ledger.count):
            steps.append(partial(self._read, statement))
        stopped = threading.Event()
        for machine in self.bed.machines:
            for step in steps:
                # A held statement cannot be interrupted, so nothing waits for these threads.
                threading.Thread(target=self._repeat, args=(step, machine, stopped), daemon=True).start()
        try:
            self.until_steady()
            yield
        finally:
            stopped.set()

    def query(self, statement: str) -> list[str]:
        """Runs a statement through any machine, once the database answers."""

        def through(machine: Machine, result: Future[list[str]]) -> None:
            try:
                with self.database.connect(machine.address) as ask:
                    result.set_result(ask(statement))
            except Failure as failure:
                # Closing the connection can fail too, after the answer.
                if not result.done():
                    result.set_exception(failure)

        def through_any() -> list[str]:
            errors = []
            for machine in self.bed.machines:
                result: Future[list[str]] = Future()
                threading.Thread(target=through, args=(machine, result), daemon=True).start()
                try:
                    return result.result(QUERY_SECONDS)
                except (Failure, TimeoutError) as error:
                    errors.append(repr(error))
            raise Failure(f"{self.name} did not run `{statement}`: {errors}")

        return patiently.retry(through_any)

    def writes_since(self, moment: float) -> list[Write]:
        """The acknowledged writes that were sent after that moment."""
        return [write for write in self.writes if write.began > moment]

    def is_steady(self, since: float) -> bool:
        return len(self.writes_since(max(since, time.monotonic() - STEADY_SECONDS))) >= STEADY_WRITES

    def until_steady(self) -> None:
        now = time.monotonic()
        is_steady = patiently.comes_true(lambda: self.is_steady(now), RETURN_SECONDS)
        expect(is_steady, f"{self.name} takes no writes; the last error: {self.last_error}")

    def longest_gap(self, since: float) -> float:
        """The longest time without an acknowledgement, from that moment until now."""
        times = sorted(write.acknowledged for write in self.writes if write.acknowledged > since)
        return max(later - earlier for earlier, later in pairwise([since, *times, time.monotonic()]))

    def longest_wait(self, since: float) -> float:
        """The longest time that a write has taken, of those sent after that moment."""
        return max(write.acknowledged - write.began for write in self.writes_since(since))

    def stored(self) -> set[int]:
        return {int(row) for row in self.query(self.database.ledger.list_all)}

    def lost_writes(self) -> list[Write]:
        acknowledged = self.writes.copy()
        stored = self.stored()
        return [write for write in acknowledged if write.number not in stored]

    def expect_nothing_lost(self) -> None:
        lost = [write.number for write in self.lost_writes()]
        expect(not lost, f"{self.name} has lost {len(lost)} acknowledged writes, such as {lost[:5]}")
        expect(not self.stale_reads, f"{self.name} served {len(self.stale_reads)} stale reads: {self.stale_reads[:5]}")

    def _repeat(self, step: Callable[[Ask, Machine], None], machine: Machine, stopped: threading.Event) -> None:
        # The connections take turns, which keeps the gaps between acknowledgements short.
        stopped.wait(INTERVAL * machine.number / len(self.bed.machines))
        while not stopped.is_set():
            try:
                with self.database.connect(machine.address) as ask:
                    while not stopped.is_set():
                        step(ask, machine)
                        stopped.wait(INTERVAL)
            except Failure as failure:
                self.last_error = str(failure)
                stopped.wait(INTERVAL)

    def _write(self, ask: Ask, _: Machine) -> None:
        number = next(self._numbers)
        began = time.monotonic()
        ask(self.database.ledger.add.format(number))
        write = Write(number, began, time.monotonic())
        gap = write.acknowledged - self.writes[-1].acknowledged if self.writes else 0
        self.writes.append(write)
        if gap > STEADY_SECONDS:
            self.bed.note(f"{self.name} takes writes again after {gap:.1f} s; the last error: {self.last_error}")

    def _read(self, statement: str, ask: Ask, machine: Machine) -> None:
        if not self.writes:
            return
        latest = self.writes[-1].number
        if ask(statement.format(latest)) == ["0"]:
            self.stale_reads.append(f"{time.strftime('%T', time.gmtime())} through {machine}, without write {latest}")
