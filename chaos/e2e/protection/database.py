"""PostgreSQL as a Compose stack, and a client that remembers which of its rows were acknowledged."""

import json
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count, pairwise
from typing import Any

from e2e.harness.bed import BED, TIMEOUT, address, until
from e2e.harness.checks import expect
from e2e.harness.cli import attempt, document, quorate
from e2e.harness.commands import run_command

WORKERS = ("n1", "n2")
JOB = "shop-db"
VOLUME = "shop_data"
PGDATA = "/var/lib/postgresql/data"
COMPOSE_FILE = BED / "compose.json"
# Row IDs are unique across all ledgers of a run.
ROW_IDS = count(1)


def deploy(service: dict[str, object] | None = None, volume: dict[str, object] | None = None, **fields: object) -> None:
    """Creates or updates the stack. `service` and `volume` are their `x-quorate`; `fields` are keys of the service."""
    timing = {"update": {"minHealthy": "1s"}, "migrate": {"minHealthy": "4s"}}
    db = {
        "image": "quorate-test/postgres:1",
        "pull_policy": "never",
        "ports": [{"target": 5432, "published": 5432, "mode": "host"}],
        "volumes": [f"data:{PGDATA}"],
        "healthcheck": {"test": ["CMD", "pg_isready", "-h", "127.0.0.1"], "interval": "1s", "start_period": "60s"},
        "x-quorate": timing | (service or {}),
    }
    project = {"name": "shop", "services": {"db": db | fields}, "volumes": {"data": {"x-quorate": volume or {}}}}
    COMPOSE_FILE.write_text(json.dumps(project))
    quorate("compose", "-f", COMPOSE_FILE, "up")
    query("create table if not exists ledger (id int primary key)")


def try_query(statement: str, host: str) -> str | None:
    connection = f"host={address(host)} user=postgres connect_timeout=2 tcp_user_timeout=2000"
    done = run_command(["psql", "-XAtqc", statement, connection], TIMEOUT)
    return done.stdout if done.succeeded else None


def query(statement: str) -> str:
    """Runs a statement wherever the database is, once it is up."""

    def anywhere() -> list[str] | None:
        results = (try_query(statement, host) for host in WORKERS)
        return next(([result] for result in results if result is not None), None)

    [result] = until(f"the database to answer {statement}", anywhere)
    return result


def fill(mebibytes: int) -> None:
    """Adds about this much data that does not compress."""
    query("create table if not exists bulk (data bytea); alter table bulk alter data set storage plain")
    row = "select string_agg(sha512((random()::text || row || part)::bytea), '') from generate_series(1, 125) part"
    for start in range(0, mebibytes, 128):
        rows = 128 * min(128, mebibytes - start)
        query(f"insert into bulk select ({row}) from generate_series(1, {rows}) row")
    query("checkpoint")


def stored_rows() -> set[int]:
    return {int(row) for row in query("select id from ledger").split()}


def inspect(name: str = VOLUME) -> Any:
    return document("volume", "inspect", name)["volume"]


def volumes() -> list[Any]:
    """All volumes, or none while the cluster does not respond."""
    return list(json.loads(attempt("volume", "ls", "-o", "json") or "{}").get("volumes", []))


def other_worker(host: str) -> str:
    return WORKERS[1 - WORKERS.index(host)]


def running_task() -> str:
    """The ID of the task, and its number of restarts."""
    [task] = [task for task in document("ps", JOB)["tasks"] if task["state"].endswith("RUNNING")]
    return f"{task['id']}+{task.get('restarts', 0)}"


class Ledger:
    """Inserts rows, one at a time, on whichever host takes them."""

    def __init__(self) -> None:
        # When each row was acknowledged, in seconds since the epoch.
        self.acknowledged: dict[int, float] = {}
        self.stopping = threading.Event()

    def write(self) -> None:
        host = WORKERS[0]
        while not self.stopping.wait(0.02):
            row = next(ROW_IDS)
            if try_query(f"insert into ledger values ({row})", host) is None:
                host = other_worker(host)
            else:
                self.acknowledged[row] = time.time()

    def until_more(self, rows: int = 10) -> None:
        goal = len(self.acknowledged) + rows
        until("more rows to be acknowledged", lambda: len(self.acknowledged) >= goal)

    def lost(self) -> dict[int, float]:
        acknowledged = self.acknowledged.copy()
        stored = stored_rows()
        return {row: when for row, when in acknowledged.items() if row not in stored}

    def expect_complete(self) -> None:
        lost = self.lost()
        expect(not lost, f"{len(lost)} acknowledged rows are lost, such as {sorted(lost)[:5]}")

    def longest_gap(self) -> float:
        times = list(self.acknowledged.values())
        return max(later - earlier for earlier, later in pairwise(times))


@contextmanager
def writing() -> Iterator[Ledger]:
    """Writes during the block, and for some rows before it."""
    ledger = Ledger()
    thread = threading.Thread(target=ledger.write)
    thread.start()
    try:
        ledger.until_more()
        yield ledger
    finally:
        ledger.stopping.set()
        thread.join()
