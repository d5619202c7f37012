"""What happens to a host: copies of its disk, its clock and its firewall."""

import os
import shutil
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from e2e.half_failures.cluster import SPARE
from e2e.harness.bed import BED, address, has_exited, kill, run, spawn, until
from e2e.harness.checks import expect

NETWORK_LOCK = "agent/network/lock"
CHAIN = "HALF-FAILURE"


def data_directory(host: str) -> Path:
    return BED / "hosts" / host / "var/lib/quorate/node"


def node_pid(host: str) -> int:
    return int((BED / f"{host}.pid").read_text())


def boot(host: str, *variables: str) -> None:
    (BED / f"{host}.pid").write_text(str(spawn(host, host, *variables, "quorate", "node", "run")))


def power_off(host: str) -> None:
    """Kills the node and its network daemon. The containers keep running."""
    if not has_exited(node_pid(host)):
        kill(host)
    lock = data_directory(host) / NETWORK_LOCK
    daemon = int(lock.read_text() or 0) if lock.exists() else 0
    if daemon and not has_exited(daemon):
        os.kill(daemon, signal.SIGKILL)
        until(f"the network daemon of {host} to exit", lambda: has_exited(daemon))


@contextmanager
def paused(host: str) -> Iterator[None]:
    os.kill(node_pid(host), signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(node_pid(host), signal.SIGCONT)


def save_disk(host: str, name: str) -> Path:
    """Copies the data directory of a paused node, as the snapshot of a virtual machine would."""
    copy = BED / f"{name}.disk"
    shutil.rmtree(copy, ignore_errors=True)
    with paused(host):
        run("cp", "--archive", "--sparse=always", data_directory(host), copy)
    # Hosts share process IDs, so the copy must not name the original's daemon.
    (copy / NETWORK_LOCK).unlink(missing_ok=True)
    return copy


def boot_from(host: str, copy: Path) -> None:
    directory = data_directory(host)
    if directory.exists():
        shutil.rmtree(directory)
    directory.parent.mkdir(parents=True, exist_ok=True)
    run("cp", "--archive", copy, directory)
    boot(host)


@contextmanager
def clone_running(original: str, copy: Path) -> Iterator[None]:
    """The clone listens on its original's address and dials out from another. The network delivers to the original."""
    own_address = (f"{address(original)}/32", "dev", "lo")
    run("on", SPARE, "sysctl", "-qw", "net.ipv4.conf.all.arp_ignore=1", "net.ipv4.conf.all.arp_announce=2")
    run("on", SPARE, "ip", "address", "add", *own_address)
    boot_from(SPARE, copy)
    try:
        yield
    finally:
        power_off(SPARE)
        run("on", SPARE, "sh", "-c", "docker ps --all --quiet | xargs --no-run-if-empty docker rm --force")
        run("on", SPARE, "ip", "address", "delete", *own_address)


@contextmanager
def clock_a_year_ahead(host: str) -> Iterator[None]:
    """The node restarts with the wrong clock, and again with the right one."""
    libraries = list(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))
    expect(libraries, "libfaketime is not installed")
    kill(host)
    boot(host, f"LD_PRELOAD={libraries[0]}", "FAKETIME=+365d", "FAKETIME_DONT_FAKE_MONOTONIC=1")
    try:
        yield
    finally:
        kill(host)
        boot(host)


@contextmanager
def dropping(host: str, *matches: str) -> Iterator[None]:
    """Drops the packets that match on their way into or out of the host."""

    def change(*lines: str) -> None:
        run("on", host, "iptables-restore", "--noflush", stdin="\n".join(["*mangle", *lines, "COMMIT\n"]))

    jumps = [f"{hook} -j {CHAIN}" for hook in ("PREROUTING", "POSTROUTING")]
    rules = [f"-A {CHAIN} {match} -j DROP" for match in matches]
    change(f":{CHAIN} -", *rules, *(f"-I {jump}" for jump in jumps))
    try:
        yield
        counted = run("on", host, "iptables-save", "--counters", "--table", "mangle").splitlines()
        has_dropped = any(f"-A {CHAIN} " in line and not line.startswith("[0:") for line in counted)
        expect(has_dropped, f"{host} dropped no packet")
    finally:
        change(*(f"-D {jump}" for jump in jumps), f"-F {CHAIN}", f"-X {CHAIN}")
