"""A client outside the cluster, which knows one address and remembers what was committed."""

import itertools
import threading
import time
from contextlib import closing, suppress
from typing import Any

import psycopg2

ADDRESS = "10.0.0.100"
PASSWORD = "it's: a #password"
INTERVAL = 0.05


def connect() -> Any:
    # Without these timeouts, TCP waits for many minutes for a machine that has lost power.
    timeouts = {"connect_timeout": 3, "tcp_user_timeout": 5000, "keepalives_idle": 2, "keepalives_interval": 1}
    connection = psycopg2.connect(host=ADDRESS, user="postgres", password=PASSWORD, **timeouts)
    connection.autocommit = True
    return connection


def query(statement: str) -> list[Any]:
    """The first column of the result."""
    with closing(connect()) as connection, connection.cursor() as cursor:
        cursor.execute(statement)
        return [row[0] for row in cursor] if cursor.description else []


class Writer:
    """Inserts numbered rows over one connection, and connects again after an error, until the drill ends."""

    def __init__(self) -> None:
        self.commits: list[tuple[int, float]] = []
        threading.Thread(target=self._write, daemon=True).start()

    def times(self, since: float) -> list[float]:
        return [at for _, at in self.commits if at > since]

    def longest_gap(self, since: float) -> float:
        times = [since, *self.times(since), time.monotonic()]
        return max(later - earlier for earlier, later in itertools.pairwise(times))

    def lost(self) -> set[int]:
        committed = {number for number, _ in self.commits}
        return committed - set(query("SELECT number FROM ledger"))

    def _write(self) -> None:
        numbers = itertools.count()
        while True:
            with suppress(psycopg2.Error), closing(connect()) as connection, connection.cursor() as cursor:
                for number in numbers:
                    cursor.execute("INSERT INTO ledger VALUES (%s)", [number])
                    self.commits.append((number, time.monotonic()))
                    time.sleep(INTERVAL)
            time.sleep(5 * INTERVAL)
