"""A stack of the `upgrade-stack` drill with two `singleInstance` tasks on each host: one with data, and one without."""

import json

from e2e.application.upgrade_data import Command
from e2e.harness.bed import BED, HOSTS, run
from e2e.harness.checks import expect_equal, passed
from e2e.harness.engines import containers

KINDS = ("stateful", "stateless")
STOP_GRACE = 1
# How much later than the agent a watchdog kills.
WATCHDOG_LAG = 3


def time_to_kill(node_lease: int) -> int:
    """The seconds after which a task whose lease is not renewed is gone."""
    return 3 * node_lease + STOP_GRACE + WATCHDOG_LAG


def service(kind: str, host: str) -> dict[str, object]:
    return {
        "image": "quorate-test/busybox:1",
        "pull_policy": "never",
        "command": "httpd -f -p 8000 -h /etc",
        "stop_grace_period": f"{STOP_GRACE}s",
        "volumes": [f"{host}:/data"] if kind == "stateful" else [],
        "deploy": {"placement": {"constraints": [f"node.hostname == {host}"]}},
        "x-quorate": {"onNodeLoss": {"singleInstance": True}},
    }


def deploy(old: Command) -> None:
    services = {f"{kind}-{host}": service(kind, host) for kind in KINDS for host in HOSTS}
    file = BED / "fenced.json"
    file.write_text(json.dumps({"name": "fenced", "services": services, "volumes": {host: {} for host in HOSTS}}))
    old("compose", "-f", file, "up")
    running = containers()
    missing = [name for name in services if not any(name in container for container in running)]
    expect_equal("the single instances without a container", missing, [])


def expect_enforced_and_reachable(new: Command) -> None:
    for host in HOSTS:
        watchdogs = run("on", host, "sh", "-c", "cat /run/quorate-fencing/*/*.watchdog").split()
        expect_equal(f"the number of watchdogs on {host}", len(watchdogs), len(KINDS))
        new("exec", f"fenced-stateful-{host}[0]", "--", "wget", "-qO-", f"stateless-{host}:8000/hosts")
    passed("The single instances from before the upgrade keep their watchdogs, and still receive packets")
