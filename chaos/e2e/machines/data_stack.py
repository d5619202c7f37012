"""The stack of the data drill: PostgreSQL in a volume, and SQLite in an absolute path."""

import socket
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from typing import Any

from e2e.harness.checks import expect_equal
from e2e.harness.ledger import CREATE_TABLE, Database, Ledger, ask_postgres, seconds
from e2e.harness.wait import Wait
from e2e.machines import outside
from e2e.machines.fleet import Client
from e2e.machines.machine import HERE, Machine

PROJECT = "/root/ledger"
POSTGRES_VOLUME = "ledger_data"
SQLITE_PATH = "/srv/ledger"
SQLITE_PORT = 7000
END_OF_REPLY = "done\n"
# Enough for the fence of a single instance, a suspicion of silent nodes, and a start on a busy machine.
PATIENCE = 420


def ask_sqlite(statement: str, address: str) -> str | None:
    try:
        with socket.create_connection((address, SQLITE_PORT), timeout=2) as connection:
            connection.settimeout(15)
            # The server stops at an error, so the second statement acknowledges the first.
            connection.sendall(f"{statement};\nselect '{END_OF_REPLY.strip()}';\n".encode())
            connection.shutdown(socket.SHUT_WR)
            with connection.makefile() as stream:
                reply = stream.read()
    except OSError:
        return None
    return reply.removesuffix(END_OF_REPLY) if reply.endswith(END_OF_REPLY) else None


@dataclass(frozen=True)
class Data:
    """What the cluster says about a database's data. Times are seconds since the epoch, or 0."""

    name: str
    node: str
    standby_node: str
    standby_time: float
    backup_time: float

    @staticmethod
    def of(volume: Any) -> "Data":
        standby = volume.get("standby", {})
        copied = standby.get("copyTime")
        saved = volume.get("backup", {}).get("backupTime")
        return Data(
            name=volume["name"],
            node=volume.get("node", ""),
            standby_node=standby.get("node", ""),
            standby_time=seconds(copied) if copied else 0,
            backup_time=seconds(saved) if saved else 0,
        )


class Stack:
    def __init__(self, cli: Client, workers: Sequence[Machine]) -> None:
        addresses = [worker.address for worker in workers]
        self.cli = cli
        self.postgres = Database("PostgreSQL", addresses, ask_postgres, Wait(PATIENCE, interval=1))
        self.sqlite = Database("SQLite", addresses, ask_sqlite, Wait(PATIENCE, interval=1))
        self.databases = (self.postgres, self.sqlite)

    def write_project(self, standby_every: str) -> None:
        """Puts there all that a user keeps outside the cluster."""
        machine = self.cli.client
        machine.copy(HERE / "ledger/compose.yaml", f"{PROJECT}/compose.yaml")
        machine.write(f"{PROJECT}/.env", f"TARGET={outside.BUCKET}\nEVERY={standby_every}\n")
        machine.write(f"{PROJECT}/restic.password", "correct horse\n")
        machine.write(f"{PROJECT}/s3.env", "".join(f"{name}={key}\n" for name, key in outside.CREDENTIALS.items()))

    def compose(self, command: str) -> str:
        return self.cli.client.run(f"cd {PROJECT}; quorate compose {command} 2>&1", PATIENCE)

    def deploy(self, standby_every: str) -> None:
        self.write_project(standby_every)
        self.compose("up --detach")
        for database in self.databases:
            database.query(CREATE_TABLE)

    def data(self, database: Database) -> Data:
        field, value = ("name", POSTGRES_VOLUME) if database is self.postgres else ("location", SQLITE_PATH)
        volumes = self.cli.document("volume ls")["volumes"]
        found = [volume for volume in volumes if volume.get(field) == value and "copy" not in volume]
        expect_equal(f"the number of volumes with the {field} {value}", len(found), 1)
        return Data.of(found[0])

    @contextmanager
    def writing(self) -> Iterator[list[Ledger]]:
        """Writes to both databases during the block."""
        with ExitStack() as writers:
            yield [writers.enter_context(Ledger(database, pause=0.1)) for database in self.databases]

    def expect_intact(self) -> None:
        expect_equal("SQLite's check of its file", self.sqlite.query("pragma integrity_check"), "ok\n")
