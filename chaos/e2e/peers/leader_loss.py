"""The time from the loss of the leader to the next acknowledged write."""

import itertools
import os
import signal
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, closing, contextmanager, suppress

from e2e.harness.bed import MANAGERS, TIMEOUT, has_exited, run, until
from e2e.harness.checks import expect
from e2e.peers.endpoints import FAILURES, exchange
from e2e.peers.systems import Orchestrator

# Opened to each survivor beforehand, to keep TLS handshakes out of a short failover.
CONNECTIONS = 24

Fault = Callable[[str, int], AbstractContextManager[None]]


@contextmanager
def killed(_host: str, pid: int) -> Iterator[None]:
    """The kernel closes the daemon's connections, so its peers know at once."""
    os.kill(pid, signal.SIGKILL)
    yield


@contextmanager
def frozen(host: str, pid: int) -> Iterator[None]:
    """As after a power loss, neither the daemon nor its kernel sends anything, and the daemon never resumes."""
    os.kill(pid, signal.SIGSTOP)
    try:
        run("ip", "link", "set", f"to-{host}", "down")
        yield
    finally:
        os.kill(pid, signal.SIGKILL)
        until(f"{host} to exit", lambda: has_exited(pid))
        run("ip", "link", "set", f"to-{host}", "up")


FAULTS: dict[str, Fault] = {"failover": killed, "failover-frozen": frozen}


def lose_leader(system: Orchestrator, fault: Fault, prefix: str) -> float:
    """Attempts do not wait for each other, so a request that a manager holds back cannot hide a new leader."""
    victim = system.leader
    survivors = {host: system.endpoints[host] for host in MANAGERS if host != victim}
    idle = {host: deque(api.connect() for _ in range(CONNECTIONS)) for host, api in survivors.items()}
    acknowledged: list[tuple[float, str]] = []

    def attempt(host: str, name: str) -> None:
        with suppress(*FAILURES):
            try:
                connection = idle[host].pop()
            except IndexError:
                connection = survivors[host].connect()
            with closing(connection):
                exchange(connection, "POST", system.submit_path, system.job(name, 0), survivors[host].headers)
                acknowledged.append((time.monotonic(), name))

    numbers, began = itertools.count(), time.monotonic()
    with fault(victim, system.pids[victim]):
        while not acknowledged:
            elapsed = time.monotonic() - began
            expect(elapsed < TIMEOUT, "no write succeeded after the leader was lost")
            for host in survivors:
                threading.Thread(target=attempt, args=(host, f"{prefix}-{next(numbers)}"), daemon=True).start()
            time.sleep(max(0.005, elapsed * 0.05))
    ended, name = min(acknowledged)
    idle = {host: deque() for host in survivors}
    system.start(victim)
    system.ready()
    expect(name in system.job_names(), f"the acknowledged job {name} is missing")
    return ended - began
