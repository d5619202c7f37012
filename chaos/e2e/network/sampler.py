"""Runs in a task of the network drill: sampler.py HOST:PORT...

Keeps requesting each target, and prints the start time, the target and the server's address, or "-" for a failure.
It is copied there alone, so it imports only the standard library.
"""

import os
import random
import socket
import sys
import threading
import time

INTERVAL = 0.1
TIMEOUT = 2


def fetch(target: str) -> str:
    host, port = target.split(":")
    with socket.create_connection((random.choice(socket.gethostbyname_ex(host)[2]), int(port)), TIMEOUT) as client:
        client.sendall(b"GET / HTTP/1.0\r\nHost: web.test\r\n\r\n")
        words = client.makefile().read().split()
    return words[-1] if words[1:2] == ["200"] else "-"


def sample(target: str) -> None:
    began = time.monotonic()
    try:
        server = fetch(target)
    except OSError:
        server = "-"
    os.write(1, f"{began} {target} {server}\n".encode())


if __name__ == "__main__":
    while True:
        for one in sys.argv[1:]:
            threading.Thread(target=sample, args=(one,)).start()
        time.sleep(INTERVAL)
