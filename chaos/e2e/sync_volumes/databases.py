"""Connections to PostgreSQL and to SQLite's shell, through the published port of one machine."""

import socket
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, closing, contextmanager
from dataclasses import dataclass

import psycopg2

from e2e.harness.checks import Failure

# Runs a statement, and returns the first column of its result. Any error is a `Failure`.
Ask = Callable[[str], list[str]]

# A statement may be held for any time, but a connection ends this soon after its server has fallen silent.
SILENCE_MILLISECONDS = 3000
CONNECT_SECONDS = 2
# Starting a backend can take these machines seconds, and a client that gives up sooner only has it start more of them.
LOGIN_SECONDS = 60


@contextmanager
def connect_postgres(address: str, port: int) -> Iterator[Ask]:
    timeouts = {
        "connect_timeout": LOGIN_SECONDS,
        "tcp_user_timeout": SILENCE_MILLISECONDS,
        "keepalives_idle": 1,
        "keepalives_interval": 1,
    }
    try:
        with closing(psycopg2.connect(host=address, port=port, user="postgres", **timeouts)) as connection:
            connection.autocommit = True
            cursor = connection.cursor()

            def ask(statement: str) -> list[str]:
                cursor.execute(statement)
                return [str(row[0]) for row in cursor] if cursor.description else []

            yield ask
    except psycopg2.Error as error:
        raise Failure(f"PostgreSQL at {address}: {str(error).strip()}") from error


@contextmanager
def connect_sqlite(address: str, port: int) -> Iterator[Ask]:
    """The shell exits at its first error, so it prints the end marker only after a statement has committed."""
    end_marker = "done"
    try:
        with socket.create_connection((address, port), CONNECT_SECONDS) as connection, connection.makefile() as lines:
            connection.settimeout(None)
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 1)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 1)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, SILENCE_MILLISECONDS)

            def ask(statement: str) -> list[str]:
                connection.sendall(f"{statement};\n.print {end_marker}\n".encode())
                rows: list[str] = []
                for line in lines:
                    if line.strip() == end_marker:
                        return rows
                    rows.append(line.strip())
                raise Failure(f"SQLite at {address} closed the connection after {rows[-1:]}")

            ask("pragma journal_mode = wal")
            ask("pragma synchronous = full")
            yield ask
    except OSError as error:
        raise Failure(f"SQLite at {address}: {error}") from error


@dataclass(frozen=True)
class Database:
    # Also the name of its service.
    name: str
    port: int
    connector: Callable[[str, int], AbstractContextManager[Ask]]

    def connect(self, address: str) -> AbstractContextManager[Ask]:
        return self.connector(address, self.port)


POSTGRES = Database("postgres", 5432, connect_postgres)
SQLITE = Database("sqlite", 7000, connect_sqlite)
