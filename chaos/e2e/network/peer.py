"""Runs in the tasks and on the hosts of the network drill: peer.py serve | tcp|udp|flow HOST PORT | send HOST PORT HEX

A server responds with its own address and its client's, and appends datagrams to /tmp/seen.
It is copied there alone, so it imports only the standard library.
"""

import socket
import sys
import threading
import time
from contextlib import suppress

PORT = 7000


def serve() -> None:
    own = socket.gethostbyname(socket.gethostname())

    def datagrams() -> None:
        with socket.socket(type=socket.SOCK_DGRAM) as udp, open("/tmp/seen", "ab", buffering=0) as seen:
            udp.bind(("", PORT))
            while True:
                data, client = udp.recvfrom(100)
                seen.write(data)
                udp.sendto(f"{own} {client[0]}".encode(), client)

    threading.Thread(target=datagrams, daemon=True).start()
    listener = socket.create_server(("", PORT))
    while True:
        connection, client = listener.accept()
        with connection, suppress(OSError):
            # The padding needs many packets of the full MTU.
            connection.sendall(f"{own} {client[0]}".ljust(50_000).encode())


def ask(client: socket.socket) -> str:
    if client.type == socket.SOCK_STREAM:
        return client.makefile().read().strip()
    client.send(b".")
    return client.recv(100).decode()


def connect(mode: str, host: str, port: str, payload: str = "", source: str = "") -> None:
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with socket.socket(family, socket.SOCK_STREAM if mode == "tcp" else socket.SOCK_DGRAM) as client:
        client.settimeout(2)
        client.bind((source, 0))
        client.connect((host, int(port)))
        if mode == "send":
            client.send(bytes.fromhex(payload))
            return
        first = ask(client)
        print(first, flush=True)
        # Keeps one flow alive until another backend responds.
        for _ in range(600 if mode == "flow" else 0):
            with suppress(OSError):
                if (current := ask(client)) != first:
                    print(current)
                    return
            time.sleep(0.1)


if __name__ == "__main__":
    if sys.argv[1] == "serve":
        serve()
    try:
        connect(*sys.argv[1:])
    except OSError as error:
        print(type(error).__name__)
