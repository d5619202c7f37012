"""Faults of the test bed that last for a `with` block and leave the tasks themselves healthy."""

import os
import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from e2e.harness.bed import BED, HOSTS, MANAGERS, address, kill, run, start
from e2e.harness.checks import expect
from e2e.harness.cli import quorate, until_healthy
from e2e.harness.paths import ROOT

# The API, the agents' port and Raft. The overlay and the gateway use others.
CONTROL_PORTS = "7420:7422"
CHAIN = "CONTROL-OUTAGE"
FLUSH_DELAY = BED / "flush-delay"


@contextmanager
def control_network_cut(some: list[str], others: list[str]) -> Iterator[None]:
    """Silently drops the control traffic between two groups of hosts, in both directions."""
    links = {(one, other) for one in some for other in others if one != other}
    links |= {(other, one) for one, other in links}
    rules = {host: f"*filter\n:{CHAIN} -\n-I INPUT -j {CHAIN}\n" for host, _ in links}
    for host, peer in links:
        rules[host] += f"-A {CHAIN} -s {address(peer)} -p tcp -m multiport --ports {CONTROL_PORTS} -j DROP\n"
    for host, text in rules.items():
        run("on", host, "iptables-restore", "--noflush", stdin=f"{text}COMMIT\n")
    try:
        yield
        expect(any(dropped_packets(host) for host in rules), "the cut dropped no packet")
    finally:
        for host in rules:
            removal = f"*filter\n-D INPUT -j {CHAIN}\n-F {CHAIN}\n-X {CHAIN}\nCOMMIT\n"
            run("on", host, "iptables-restore", "--noflush", stdin=removal)


def dropped_packets(host: str) -> int:
    listing = run("on", host, "iptables", "--list", CHAIN, "--numeric", "--verbose", "--exact")
    return sum(int(line.split()[0]) for line in listing.splitlines() if " DROP " in line)


def host_processes(namespaces: set[str]) -> set[int]:
    """The processes in these UTS namespaces, and those in the cgroups of the bed's containers."""
    found = set()
    for process in Path("/proc").glob("[0-9]*"):
        # It may have exited meanwhile.
        with suppress(OSError):
            on_a_host = os.readlink(process / "ns/uts") in namespaces
            in_a_container = f"/{BED.name}/" in (process / "cgroup").read_text()
            if on_a_host or in_a_container:
                found.add(int(process.name))
    return found


def signal_all(pids: set[int], how: signal.Signals) -> None:
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, how)


@contextmanager
def hosts_paused() -> Iterator[None]:
    """Stops every process of every host: nodes, network daemons, engines and containers. Clocks keep running."""
    namespaces = {run("on", host, "readlink", "/proc/self/ns/uts").strip() for host in HOSTS}
    expect(os.readlink("/proc/self/ns/uts") not in namespaces, "a host shares the machine's UTS namespace")
    paused: set[int] = set()
    try:
        # A process may fork between the listing and its signal.
        while running := host_processes(namespaces) - paused:
            paused |= running
            signal_all(running, signal.SIGSTOP)
        yield
    finally:
        signal_all(paused, signal.SIGCONT)


def slow_flush_environment() -> dict[str, str]:
    """The environment in which a process obeys `slow_flushes`."""
    library = BED / "slow_flush.so"
    if not library.exists():
        run("cc", "-shared", "-fPIC", "-o", library, ROOT / "chaos/slow_flush.c")
    return {"LD_PRELOAD": str(library), "SLOW_FLUSH_FILE": str(FLUSH_DELAY)}


@contextmanager
def slow_flushes(seconds: float) -> Iterator[None]:
    """Delays the managers' flushes. They are restarted for that, one at a time."""
    for manager in MANAGERS:
        kill(manager, signal.SIGTERM)
        start(manager, environment=slow_flush_environment())
        until_healthy()
    FLUSH_DELAY.write_text(str(round(seconds * 1000)))
    try:
        began = time.monotonic()
        quorate("config", "create", f"slow-{time.monotonic_ns()}", stdin="x")
        expect(time.monotonic() - began >= seconds, "a write was faster than one flush")
        yield
    finally:
        FLUSH_DELAY.unlink()
