"""HTTP requests to the application, from the lab's network. No request is retried."""

import ctypes
import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection, HTTPException
from typing import Self

from e2e.harness.checks import expect
from e2e.machines.machine import Machine

GATEWAY = 80
INGRESS = 8000
CLONE_NEWNET = 0x40000000
TIMEOUT = 10
PAUSE = 0.05


def enter(namespace: str) -> None:
    """Moves the calling thread to a network namespace."""
    with open(f"/run/netns/{namespace}", "rb") as file:
        if ctypes.CDLL(None, use_errno=True).setns(file.fileno(), CLONE_NEWNET) != 0:
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def request(address: str, port: int) -> str:
    """Returns what went wrong, or nothing."""
    connection = HTTPConnection(address, port, timeout=TIMEOUT)
    try:
        connection.request("GET", "/", headers={"host": "hello.example.com"})
        response = connection.getresponse()
        body = response.read()
        return "" if response.status == 200 and body.startswith(b"Hello from") else f"{response.status} {body!r}"
    except (OSError, HTTPException) as failure:
        return repr(failure)
    finally:
        connection.close()


def probe(machine: Machine, port: int) -> str:
    """Sends one request. Returns what went wrong, or nothing."""
    with ThreadPoolExecutor(1, initializer=enter, initargs=(machine.namespace,)) as thread:
        return thread.submit(request, machine.address, port).result()


class Client(threading.Thread):
    """Sends requests to one port of one machine, or of another `address` in its lab."""

    def __init__(self, machine: Machine, port: int, address: str = "") -> None:
        super().__init__(daemon=True)
        self.machine = machine
        self.port = port
        self.address = address
        self.stopping = threading.Event()
        self.sent = 0
        self.slowest = 0.0
        self.failures: list[str] = []

    def run(self) -> None:
        enter(self.machine.namespace)
        while not self.stopping.wait(PAUSE):
            clock = time.strftime("%T")
            began = time.monotonic()
            if error := request(self.address or self.machine.address, self.port):
                self.failures.append(f"{clock} {self.address or self.machine.name}:{self.port} {error}")
            self.slowest = max(self.slowest, time.monotonic() - began)
            self.sent += 1


class Load:
    """A client for each given port of each machine, for the duration of a `with` block."""

    def __init__(self, machines: list[Machine], ports: tuple[int, ...] = (GATEWAY, INGRESS)) -> None:
        self.clients: list[Client] = []
        for machine in machines:
            for port in ports:
                self.add(machine, port)

    def add(self, machine: Machine, port: int, address: str = "") -> None:
        self.clients.append(Client(machine, port, address))
        self.clients[-1].start()

    def remove(self, machine: Machine | None = None) -> None:
        """Stops the clients of a machine, or all, and waits for their requests in flight."""
        clients = [client for client in self.clients if machine in (None, client.machine)]
        for client in clients:
            client.stopping.set()
        for client in clients:
            client.join()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.remove()

    def expect_no_failures(self) -> str:
        """Returns a summary."""
        sent = sum(client.sent for client in self.clients)
        failures = sorted(failure for client in self.clients for failure in client.failures)
        expect(all(client.sent for client in self.clients), "a client sent no request")
        expect(not failures, f"{len(failures)} of {sent} requests failed:\n" + "\n".join(failures[:20]))
        slowest = max(client.slowest for client in self.clients)
        return f"none of {sent} requests failed, and the slowest took {slowest:.2f} s"
