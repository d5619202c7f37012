"""Observes when containers serve, without asking the system that runs them."""

import ctypes
import http.client
import queue
import socket
import struct
import threading
import time
from contextlib import closing
from pathlib import Path

from e2e.harness.bed import BED, TIMEOUT, address
from e2e.harness.checks import expect
from e2e.peers.endpoints import FAILURES
from e2e.peers.systems import HARNESS, PORT, WORKERS

LIBC = ctypes.CDLL(None)


def fetch(host: str, port: int) -> None:
    with closing(http.client.HTTPConnection(host, port, timeout=30)) as connection:
        connection.request("GET", "/")
        if (page := connection.getresponse().read()) != b"quorate\n":
            raise http.client.HTTPException(f"{host}:{port} served {page!r}")


def network_of(host: str) -> Path:
    """The network namespace of a host, found through its engine's process."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(str(BED / "hosts" / host / "docker.sock"))
        pid, _, _ = struct.unpack("3i", connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
    return Path(f"/proc/{pid}/ns/net")


class Observer:
    """Fetches the page of each container that reports its address, from the container's host."""

    def __init__(self) -> None:
        self.listener = socket.create_server(HARNESS, backlog=1024)
        self.networks = {address(host): network_of(host) for host in WORKERS}
        self.served: queue.Queue[float | Exception] = queue.Queue()
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while True:
            connection, (source, _) = self.listener.accept()
            threading.Thread(target=self.confirm, args=(connection, source), daemon=True).start()

    def confirm(self, connection: socket.socket, source: str) -> None:
        try:
            with connection, connection.makefile() as report, self.networks[source].open() as network:
                if LIBC.setns(network.fileno(), 0):
                    raise OSError(f"cannot enter the network of {source}")
                fetch(report.readline().split()[0], PORT)
                self.served.put(time.monotonic())
        except (*FAILURES, LookupError) as error:
            self.served.put(error)

    def begin(self) -> float:
        expect(self.served.empty(), "a container started outside a measurement")
        return time.monotonic()

    def wait(self, count: int) -> float:
        """The time at which the last of `count` new containers served its page."""
        times: list[float] = []
        while len(times) < count:
            try:
                result = self.served.get(timeout=TIMEOUT)
            except queue.Empty:
                raise SystemExit(f"✗ only {len(times)} of {count} containers started") from None
            if isinstance(result, Exception):
                raise result
            times.append(result)
        return max(times)
