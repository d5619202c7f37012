"""Runs in a task. It listens on addresses that nothing outside the task can reach, and on one of its interface."""

import hashlib
import socket
import threading
from collections.abc import Callable

DIGEST_PORT = 7000
ECHO_PORT = 7001
DEAF_PORT = 7002


def digest(connection: socket.socket) -> None:
    """Responds only after the end of the request."""
    state = hashlib.sha256()
    while data := connection.recv(1 << 16):
        state.update(data)
    connection.sendall(state.hexdigest().encode())


def echo(connection: socket.socket) -> None:
    while data := connection.recv(1 << 16):
        connection.sendall(data)


def deaf(_: socket.socket) -> None:
    threading.Event().wait()


def serve(host: str, port: int, handler: Callable[[socket.socket], None]) -> None:
    def handle(connection: socket.socket) -> None:
        with connection:
            handler(connection)

    listener = socket.create_server((host, port), backlog=256)
    while True:
        threading.Thread(target=handle, args=(listener.accept()[0],)).start()


if __name__ == "__main__":
    threading.Thread(target=serve, args=("127.0.0.1", DIGEST_PORT, digest)).start()
    threading.Thread(target=serve, args=("127.0.0.1", DEAF_PORT, deaf)).start()
    serve(socket.gethostbyname(socket.gethostname()), ECHO_PORT, echo)
