"""Connections to PostgreSQL, SQLite's shell, Redis and RabbitMQ, through the published port of one machine."""

import socket
import uuid
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, closing, contextmanager
from dataclasses import dataclass

import pika
import psycopg2
import redis
from pika.adapters.utils.connection_workflow import AMQPConnectorException

from e2e.harness.checks import Failure

# Runs a statement, and returns the first column of its result. Any error is a `Failure`.
Ask = Callable[[str], list[str]]

# A statement may be held for any time, but a connection ends this soon after its server has fallen silent.
SILENCE_MILLISECONDS = 3000
CONNECT_SECONDS = 2
# Starting a backend can take these machines seconds, and a client that gives up sooner only has it start more of them.
LOGIN_SECONDS = 60
TCP_OPTIONS = {"TCP_KEEPIDLE": 1, "TCP_KEEPINTVL": 1, "TCP_USER_TIMEOUT": SILENCE_MILLISECONDS}
SOCKET_OPTIONS = {getattr(socket, name): value for name, value in TCP_OPTIONS.items()}
QUEUE = "ledger"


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
            for option, value in SOCKET_OPTIONS.items():
                connection.setsockopt(socket.IPPROTO_TCP, option, value)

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


@contextmanager
def connect_redis(address: str, port: int) -> Iterator[Ask]:
    # Unlike the library's client, a bare connection never repeats a command.
    connection = redis.Connection(
        host=address,
        port=port,
        socket_connect_timeout=CONNECT_SECONDS,
        socket_timeout=None,
        socket_keepalive=True,
        socket_keepalive_options=SOCKET_OPTIONS,
        decode_responses=True,
    )

    def ask(statement: str) -> list[str]:
        connection.send_command(*statement.split())
        response = connection.read_response()
        return [str(row) for row in response] if isinstance(response, list) else [str(response)]

    try:
        yield ask
    except redis.RedisError as error:
        raise Failure(f"Redis at {address}: {error}") from error
    finally:
        connection.disconnect()


@contextmanager
def connect_rabbitmq(address: str, port: int) -> Iterator[Ask]:
    """Its statements are `declare`, `publish TEXT` and `browse`, on one durable queue with publisher confirms."""
    parameters = pika.ConnectionParameters(
        address, port, heartbeat=0, socket_timeout=CONNECT_SECONDS, stack_timeout=LOGIN_SECONDS, tcp_options=TCP_OPTIONS
    )
    persistent = pika.BasicProperties(delivery_mode=pika.spec.PERSISTENT_DELIVERY_MODE)
    try:
        with pika.BlockingConnection(parameters) as connection:
            channel = connection.channel()
            channel.confirm_delivery()

            def publish(text: str) -> None:
                # Without `mandatory`, the broker would confirm a message for a queue that it has lost.
                channel.basic_publish("", QUEUE, text.encode(), persistent, mandatory=True)

            def browse() -> list[str]:
                """The messages are not acknowledged, so they return to the queue when the connection ends."""
                end_marker = f"end-{uuid.uuid4()}"
                publish(end_marker)
                # An earlier consumer that is still connected would hide messages.
                bodies = (body.decode() for _, _, body in channel.consume(QUEUE, exclusive=True))
                return [body for body in iter(bodies.__next__, end_marker) if not body.startswith("end-")]

            def ask(statement: str) -> list[str]:
                match statement.split():
                    case ["declare"]:
                        channel.queue_declare(QUEUE, durable=True)
                    case ["publish", text]:
                        publish(text)
                    case ["browse"]:
                        return browse()
                    case _:
                        raise ValueError(f"unknown statement: {statement}")
                return []

            yield ask
    except (pika.exceptions.AMQPError, AMQPConnectorException, OSError) as error:
        raise Failure(f"RabbitMQ at {address}: {error!r}") from error


@dataclass(frozen=True)
class Ledger:
    """The statements that keep a set of numbers. `{}` stands for a number."""

    create: str
    add: str
    list_all: str
    # Its result is 0 or 1. A queue has no such statement.
    count: str | None = None


TABLE = Ledger(
    create="create table if not exists ledger (number bigint primary key)",
    add="insert into ledger values ({})",
    list_all="select number from ledger",
    count="select count(*) from ledger where number = {}",
)
REDIS_SET = Ledger(create="ping", add="sadd ledger {}", list_all="smembers ledger", count="sismember ledger {}")
MESSAGES = Ledger(create="declare", add="publish {}", list_all="browse")


@dataclass(frozen=True)
class Database:
    # Also the name of its service.
    name: str
    port: int
    connector: Callable[[str, int], AbstractContextManager[Ask]]
    ledger: Ledger = TABLE
    # Whether it syncs each write before it acknowledges it. Otherwise it may lose the last ones, as on any disk.
    is_durable: bool = True

    def connect(self, address: str) -> AbstractContextManager[Ask]:
        return self.connector(address, self.port)


POSTGRES = Database("postgres", 5432, connect_postgres)
SQLITE = Database("sqlite", 7000, connect_sqlite)
REDIS_ALWAYS = Database("redis-always", 6380, connect_redis, REDIS_SET)
REDIS_DEFAULT = Database("redis-default", 6379, connect_redis, REDIS_SET, is_durable=False)
RABBITMQ = Database("rabbitmq", 5672, connect_rabbitmq, MESSAGES)
