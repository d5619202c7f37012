"""POST queues a number and waits until the worker has stored it. GET lists the numbers.

Like many applications, it keeps its connections open and sets no timeouts, and its worker exits on any error.
"""

import sys
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg2
import redis

DATABASE = "host=db user=postgres"
queue = redis.Redis("queue", decode_responses=True)


def work() -> None:
    database = psycopg2.connect(DATABASE)
    database.autocommit = True
    cursor = database.cursor()
    # One worker at a time. The server releases the lock when the connection ends.
    cursor.execute("SELECT pg_advisory_lock(1)")
    cursor.execute("CREATE TABLE IF NOT EXISTS records (number integer)")
    while True:
        _, number = queue.blpop("orders")
        cursor.execute("INSERT INTO records VALUES (%s)", [number])
        queue.rpush(f"receipt:{number}", "stored")


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        number = int(self.rfile.read(int(self.headers["Content-Length"])))
        queue.rpush("orders", number)
        self.respond("stored" if queue.blpop(f"receipt:{number}", 8) else "no receipt")

    def do_GET(self) -> None:
        with closing(psycopg2.connect(DATABASE)) as database, database.cursor() as cursor:
            cursor.execute("SELECT number FROM records")
            self.respond("\n".join(str(number) for (number,) in cursor))

    def respond(self, text: str) -> None:
        self.send_response_only(200)
        self.end_headers()
        self.wfile.write(text.encode())


if sys.argv[1] == "worker":
    work()
else:
    ThreadingHTTPServer(("", 8080), Handler).serve_forever()
