"""A database client that remembers which of its rows were acknowledged."""

import threading
import time
from collections.abc import Callable, Sequence
from datetime import datetime
from itertools import count, cycle, pairwise
from typing import Self

from e2e.harness.checks import expect
from e2e.harness.commands import run_command
from e2e.harness.wait import Wait

CREATE_TABLE = "create table if not exists ledger (id int primary key)"
STATEMENT_SECONDS = 180
# Row IDs are unique across all ledgers, also of an earlier run on the same machines.
ROW_IDS = count(time.time_ns() // 10**7 % 10**9)


def seconds(timestamp: str) -> float:
    """A time of the API, on the ledger's scale."""
    return datetime.fromisoformat(timestamp).timestamp()


def ask_postgres(statement: str, address: str) -> str | None:
    connection = f"host={address} user=postgres connect_timeout=2 tcp_user_timeout=2000 keepalives_idle=2"
    done = run_command(["psql", "-XAtqc", statement, connection], STATEMENT_SECONDS)
    return done.stdout if done.succeeded else None


class Database:
    """A database that runs on one of several hosts. `ask(statement, host)` returns its output, or None on a failure."""

    def __init__(self, name: str, hosts: Sequence[str], ask: Callable[[str, str], str | None], wait: Wait) -> None:
        self.name = name
        self.hosts = hosts
        self.ask = ask
        self.wait = wait

    def query(self, statement: str) -> str:
        """Runs a statement wherever the database is, once it is up."""

        def anywhere() -> list[str] | None:
            results = (self.ask(statement, host) for host in self.hosts)
            return next(([result] for result in results if result is not None), None)

        [result] = self.wait.until(f"{self.name} to answer {statement}", anywhere)
        return result


class Ledger:
    """Inserts rows, one at a time, on whichever host takes them: during a `with` block, and some before it."""

    def __init__(self, database: Database, pause: float = 0.02) -> None:
        self.database = database
        self.pause = pause
        # When each row was acknowledged, in seconds since the epoch.
        self.acknowledged: dict[int, float] = {}
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self._write, daemon=True)

    def __enter__(self) -> Self:
        self.thread.start()
        self.until_more()
        return self

    def __exit__(self, *exception: object) -> None:
        self.stopping.set()
        self.thread.join()

    def _write(self) -> None:
        hosts = cycle(self.database.hosts)
        host = next(hosts)
        while not self.stopping.wait(self.pause):
            row = next(ROW_IDS)
            if self.database.ask(f"insert into ledger values ({row})", host) is None:
                host = next(hosts)
            else:
                self.acknowledged[row] = time.time()

    def until_more(self, rows: int = 10) -> None:
        goal = len(self.acknowledged) + rows
        self.database.wait.until(f"{self.database.name} to acknowledge rows", lambda: len(self.acknowledged) >= goal)

    def lost(self) -> dict[int, float]:
        acknowledged = self.acknowledged.copy()
        stored = {int(row) for row in self.database.query("select id from ledger").split()}
        return {row: when for row, when in acknowledged.items() if row not in stored}

    def expect_complete(self) -> None:
        lost = self.lost()
        expect(not lost, f"{self.database.name} has lost {len(lost)} acknowledged rows, such as {sorted(lost)[:5]}")

    def expect_loss_after(self, stated: float) -> dict[int, float]:
        """Returns the lost rows, of which none may have been acknowledged before the stated time."""
        lost = self.lost()
        early = sorted(row for row, when in lost.items() if when < stated)
        expect(not early, f"{self.database.name} has lost {len(early)} rows from before the stated time: {early[:5]}")
        return lost

    def write_off(self, stated: float) -> int:
        """Accepts the loss of rows after the stated time, so that later checks ignore them. Returns their number."""
        lost = self.expect_loss_after(stated)
        for row in lost:
            del self.acknowledged[row]
        return len(lost)

    def longest_gap(self) -> float:
        times = list(self.acknowledged.values())
        return max(later - earlier for earlier, later in pairwise(times))
