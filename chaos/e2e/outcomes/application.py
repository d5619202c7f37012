"""The README's application on three machines, behind a floating address. m1 suffers no fault."""

import json

from e2e.harness.bed import BED, run
from e2e.harness.checks import Failure, expect
from e2e.harness.cli import attempt, cli, document, quorate, until_healthy
from e2e.harness.commands import run_command
from e2e.harness.paths import ROOT
from e2e.harness.visitor import fetch
from e2e.harness.wait import Wait

ADDRESS = "10.0.0.50"
SITE = "counter.test"
FILE = ROOT / "config/compose/counter/compose.yaml"
VOLUME = "counter_data"
# The host of the database when a fault begins.
VICTIM = "m2"
PATIENCE_OF_VISITOR = 3

until = Wait(180, interval=1, tolerated=(Failure,)).until


def visit() -> int:
    """Returns the visitor's number."""
    return int(fetch(ADDRESS, 80, "/", SITE, seconds=PATIENCE_OF_VISITOR).split()[-1])


def up(*, status: int = 0, **web: object) -> str:
    """Deploys the file with local images and a route, and with the keys of `web` replaced."""
    routes = {"routes": [{"host": SITE}]}
    services = {
        "web": {"image": "quorate-test/busybox:1", "pull_policy": "never", "x-quorate": routes, **web},
        "db": {"image": "quorate-test/redis:1", "pull_policy": "never"},
    }
    override = BED / "override.json"
    override.write_text(json.dumps({"services": services, "x-quorate": {"survive": "node-loss"}}))
    done = run_command([*cli(), "compose", "-f", FILE, "-f", override, "up"], 300)
    expect(done.status == status, f"{done.command} exited with {done.status}:\n{done.output}")
    return done.output


def health() -> str:
    """The stack's health in lower case, or `unknown` without a response."""
    done = run_command([*cli(), "--timeout", "3s", "status", "--stack", "counter", "-o", "json"], 30)
    if not done.stdout.strip():
        return "unknown"
    found = json.loads(done.stdout).get("stack", {}).get("health", "unknown")
    return str(found).removeprefix("STACK_HEALTH_").lower()


def nodes_of(service: str) -> list[str]:
    tasks = document("ps", f"counter-{service}").get("tasks", [])
    return [task["node"] for task in tasks if task.get("ready")]


def containers_of(service: str, host: str) -> list[str]:
    return run("on", host, "docker", "ps", "--quiet", "--filter", f"label=quorate.job=counter-{service}").split()


def settle() -> None:
    """Waits until the stack is healthy and protected, with its database on the victim."""

    def is_protected() -> bool:
        return health() == "healthy" and attempt("compose", "-p", "counter", "check") is not None

    until_healthy()
    until("the stack to be protected", is_protected)
    if nodes_of("db") != [VICTIM]:
        quorate("volume", "move", VOLUME, VICTIM)
        until("the stack to be protected after the move", is_protected)
