"""The web tier of the test application. It finds Redis and PostgreSQL by name.

GET /         counts a hit in Redis and the rows in PostgreSQL
POST /rows    inserts the body as a row; GET /rows lists them
GET /headers  returns the path and the request's headers
GET /health   uses neither store

It exits on SIGTERM without finishing its requests, so that a drill notices a signal that comes too early.
"""

import json
import os
import signal
import socket
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import psycopg2
import redis

CACHE = redis.Redis(os.environ.get("REDIS_HOST", "redis"), socket_timeout=5)
VERSION = os.environ.get("VERSION", "v1")
# Seconds after which connections are replaced, so that names are resolved throughout a drill.
CONNECTION_LIFETIME = 2


class Database:
    """One connection, shared by all threads."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.connection: Any = None
        self.expires = 0.0

    def connect(self) -> None:
        file = os.environ.get("POSTGRES_PASSWORD_FILE")
        self.connection = psycopg2.connect(
            host=os.environ.get("POSTGRES_HOST", "db"),
            user="postgres",
            password=Path(file).read_text().strip() if file else os.environ.get("POSTGRES_PASSWORD"),
            connect_timeout=5,
            tcp_user_timeout=5000,
        )
        self.connection.autocommit = True
        if not self.expires:
            self.connection.cursor().execute(
                "SELECT pg_advisory_xact_lock(1); CREATE TABLE IF NOT EXISTS notes (id serial, body text)"
            )
        self.expires = time.monotonic() + CONNECTION_LIFETIME

    def column(self, query: str, *values: str) -> list[object]:
        with self.lock:
            if time.monotonic() > self.expires or self.connection.closed:
                self.connect()
            with self.connection.cursor() as cursor:
                cursor.execute(query, values)
                return [row[0] for row in cursor]


DATABASE = Database()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def content(self) -> dict[str, object]:
        body = self.rfile.read(int(self.headers.get("content-length", "0"))).decode()
        if self.path == "/health":
            return {}
        if self.path.endswith("/headers"):
            return {"path": self.path, "headers": {name.lower(): value for name, value in self.headers.items()}}
        if self.path != "/rows":
            return {"hits": CACHE.incr("hits"), "rows": DATABASE.column("SELECT count(*) FROM notes")[0]}
        if self.command == "POST":
            return {"id": DATABASE.column("INSERT INTO notes (body) VALUES (%s) RETURNING id", body)[0]}
        return {"rows": DATABASE.column("SELECT body FROM notes ORDER BY id")}

    def do_GET(self) -> None:
        try:
            status, content = 200, self.content()
        except (psycopg2.Error, redis.RedisError) as error:
            status, content = 500, {"error": str(error)}
            print(error, flush=True)
        body = json.dumps({"version": VERSION, "host": socket.gethostname(), **content}).encode() + b"\n"
        self.send_response_only(status)
        self.send_header("content-type", "application/json")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_POST(self) -> None:
        self.do_GET()


class Server(ThreadingHTTPServer):
    request_queue_size = 128

    def server_bind(self) -> None:
        # The base class also waits for a reverse lookup of the host name.
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self.socket.bind(self.server_address)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
    server = Server(("", 8080), Handler)
    print(f"web {VERSION} is listening on port 8080", flush=True)
    server.serve_forever()
