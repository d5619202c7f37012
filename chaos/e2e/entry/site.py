"""A site with a task on every host, and its floating address as the hosts' kernels have it."""

import json
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from e2e.harness.bed import HOSTS, run, until
from e2e.harness.cli import attempt, quorate
from e2e.harness.tasks import IMAGE

ZONE = "example.test"
NAME = f"shop.{ZONE}"
FLOATING = "10.0.0.100"
PUBLISHED_PORT = 8000
# The seconds after the loss of a machine within which new connections must succeed.
MAX_OUTAGE = 2


def deploy(**route: object) -> None:
    job = {
        "apiVersion": "quorate/v1",
        "name": "shop",
        "type": "global",
        "image": IMAGE,
        "imagePull": "never",
        "command": ["httpd", "-f", "-p", "8080", "-h", "/www"],
        "stop": {"signal": "SIGKILL"},
        "ports": {"http": {"container": 8080, "publish": {"mode": "ingress", "port": PUBLISHED_PORT}}},
        "routes": [{"host": NAME, **route}],
        "update": {"minHealthy": "1s"},
    }
    quorate("run", "-", stdin=json.dumps(job))


def holders(address: str = FLOATING) -> list[str]:
    return [host for host in HOSTS if run("on", host, "ip", "-oneline", "address", "show", "to", address)]


def reported(address: str = FLOATING) -> Any:
    """The address in `gateway address ls`. Empty while there is no leader."""
    listed = json.loads(attempt("gateway", "address", "ls", "-o", "json") or "{}")
    return next((one for one in listed.get("addresses", []) if one["address"] == address), {})


def until_settled(address: str = FLOATING, members: int = len(HOSTS)) -> str:
    """Waits until one host has the address, the cluster names it, and the others stand by. Returns that host."""

    def holder() -> str | None:
        status = reported(address)
        is_whole = len(status.get("standbys", [])) == members - 1 and not status.get("problem")
        return status["holder"] if is_whole and holders(address) == [status.get("holder")] else None

    return until(f"{address} to have one holder and {members - 1} standbys", holder)


def until_all_tasks_serve() -> None:
    def ready_tasks() -> int:
        listed = json.loads(attempt("gateway", "routes", "-o", "json") or "{}")
        return sum(route.get("readyTasks", 0) for route in listed.get("routes", []))

    until("a ready task on every host", lambda: ready_tasks() == len(HOSTS))


def move_to(host: str) -> None:
    """Drains each holder until the address arrives."""
    drained: list[str] = []
    while (holder := until_settled(members=len(HOSTS) - len(drained))) != host:
        quorate("node", "drain", holder, "--ignore-global", "--yes")
        drained.append(holder)
    for other in drained:
        quorate("node", "undrain", other)
    until_settled()


@contextmanager
def unplugged(host: str, keeps_carrier: bool = False) -> Iterator[float]:
    """Yields the time of the cut. With `keeps_carrier`, the cut is behind the switch, where the host cannot see it."""
    run("ip", "link", "set", f"to-{host}", "nomaster" if keeps_carrier else "down")
    try:
        yield time.monotonic()
    finally:
        run("ip", "link", "set", f"to-{host}", "master", "bed", "up")
