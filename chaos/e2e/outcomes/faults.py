"""Each fault is a context: the drill judges it inside, and it is repaired on leaving."""

import os
import signal
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass

from e2e.harness.bed import BED, HOSTS, TIMEOUT, address, has_exited, run, spawn, start
from e2e.harness.checks import expect
from e2e.harness.commands import run_command
from e2e.harness.engines import containers, expect_untouched
from e2e.harness.power import plug_in, unplug
from e2e.outcomes import application
from e2e.outcomes.application import VICTIM, until

VOLUMES = "/var/lib/docker/volumes"
DISK = BED / "disk.img"
# Longer than the status may disagree, so that a status that never changes fails.
LASTING = 30
DEPLOYMENT_FAILED = 4


@dataclass(frozen=True)
class Fault:
    apply: Callable[[], AbstractContextManager[None]]
    # Whether no request may fail.
    is_harmless: bool = False


def give_victim_a_disk() -> None:
    """Puts the victim's volumes on a file system that can fail by itself."""
    run("truncate", "--size", "300M", DISK)
    run("mkfs.ext4", "-q", DISK)
    _mount_disk()


def _mount_disk() -> None:
    run("on", VICTIM, "mount", "-o", "loop,errors=remount-ro", DISK, VOLUMES)


def _engine() -> int:
    return int(run("on", VICTIM, "cat", "/var/run/docker.pid"))


def _stop_engine() -> None:
    pid = _engine()
    os.kill(pid, signal.SIGTERM)
    until("the engine to exit", lambda: has_exited(pid), interval=0.1)


def _start_engine() -> None:
    spawn(VICTIM, f"hosts/{VICTIM}/dockerd", "dockerd", "--config-file", BED / "hosts" / VICTIM / "daemon.json")
    until("the engine to respond", lambda: run_command(["on", VICTIM, "docker", "ps"], TIMEOUT).succeeded)


def _signal_servers(name: str, replicas: list[tuple[str, str]]) -> None:
    for host, container in replicas:
        run("on", host, "docker", "exec", container, "killall", f"-{name}", "httpd")


def _replicas() -> list[tuple[str, str]]:
    return [(host, container) for host in HOSTS for container in application.containers_of("web", host)]


@contextmanager
def outside_stop() -> Iterator[None]:
    run("on", VICTIM, "docker", "stop", *application.containers_of("db", VICTIM))
    yield


@contextmanager
def engine_restart() -> Iterator[None]:
    _stop_engine()
    _start_engine()
    yield


@contextmanager
def engine_hang() -> Iterator[None]:
    before = containers()
    pid = _engine()
    os.kill(pid, signal.SIGSTOP)
    time.sleep(LASTING)
    yield
    os.kill(pid, signal.SIGCONT)
    expect_untouched("a hung engine", before)


@contextmanager
def engine_death() -> Iterator[None]:
    _stop_engine()
    yield
    _start_engine()


@contextmanager
def power_cut() -> Iterator[None]:
    cut = unplug(VICTIM)
    yield
    plug_in(cut, starts_node=False)
    _stop_engine()
    _mount_disk()
    _start_engine()
    start(VICTIM)


@contextmanager
def hung_replica() -> Iterator[None]:
    hung = _replicas()[:1]
    _signal_servers("STOP", hung)
    time.sleep(LASTING)
    yield
    _signal_servers("CONT", hung)


@contextmanager
def hung_service() -> Iterator[None]:
    before = containers()
    hung = _replicas()
    _signal_servers("STOP", hung)
    time.sleep(LASTING)
    _signal_servers("CONT", hung)
    yield
    expect_untouched("a hung service", before)


@contextmanager
def deaf_release() -> Iterator[None]:
    output = application.up(command="httpd -f -p 127.0.0.1:80 -h /site", status=DEPLOYMENT_FAILED)
    expect("listens on 127.0.0.1:80" in output, f"the failure does not name its cause:\n{output}")
    yield
    application.up()


@contextmanager
def lossy_link() -> Iterator[None]:
    def change(action: str) -> None:
        for host in HOSTS:
            source = [] if host == VICTIM else ["--source", address(VICTIM)]
            share = ["-m", "statistic", "--mode", "random", "--probability", "0.3"]
            run("on", host, "iptables", "-t", "raw", action, "PREROUTING", "-i", "eth0", *source, *share, "-j", "DROP")

    change("--insert")
    time.sleep(2 * LASTING)
    change("--delete")
    yield


@contextmanager
def busy_machine() -> Iterator[None]:
    before = containers()
    hogs = [spawn(VICTIM, "hogs", "timeout", str(LASTING), "sh", "-c", "while :; do :; done") for _ in range(8)]
    until("the load to end", lambda: all(has_exited(pid) for pid in hogs))
    yield
    expect_untouched("a busy machine", before)


@contextmanager
def disk_failure() -> Iterator[None]:
    run("on", VICTIM, "mount", "-o", "remount,abort", VOLUMES)
    until("the database to leave its disk", lambda: application.nodes_of("db") not in ([], [VICTIM]))
    yield


# A failed disk is not repaired, so it comes last.
FAULTS = {
    "outside-stop": Fault(outside_stop),
    "engine-restart": Fault(engine_restart),
    "engine-hang": Fault(engine_hang, is_harmless=True),
    "engine-death": Fault(engine_death),
    "hung-replica": Fault(hung_replica),
    "hung-service": Fault(hung_service),
    "deaf-release": Fault(deaf_release, is_harmless=True),
    "lossy-link": Fault(lossy_link),
    "busy-machine": Fault(busy_machine, is_harmless=True),
    "power-cut": Fault(power_cut),
    "disk-failure": Fault(disk_failure),
}
