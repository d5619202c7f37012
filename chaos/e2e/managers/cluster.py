"""Three managers that advertise names and run containers, as their operator and HAProxy see them."""

import json
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException

from e2e.harness.bed import BED, MANAGERS, TIMEOUT, address, run, spawn_outside, until
from e2e.harness.cli import quorate
from e2e.harness.commands import Outcome, run_command
from e2e.harness.paths import ROOT
from e2e.harness.tasks import IMAGE
from e2e.managers import hosts

ADMIN_PORT = 7480
CA = BED / "ca.pem"
TOKEN = BED / "token"


def set_up() -> None:
    hosts.set_up()
    for host in MANAGERS:
        verb = ["init"]
        if host != "m1":
            token = quorate("cluster", "token", "create", "--role", "manager", "-q").strip()
            verb = ["join", hosts.name("m1"), "--token", token]
        options = f"--foreground --advertise {hosts.name(host)} --admin-listen 0.0.0.0"
        hosts.boot(host, "cluster", *verb, *options.split(), "--set", "manager.node.disk_reserve=16MiB")
        hosts.until_logged(host, " is ready as ")
    context = run("on", "m1", "quorate", "context", "export")
    for host in (hosts.OPERATOR, hosts.SPARES["m1"]):
        run("on", host, "quorate", "context", "import", "drill", "-", stdin=context)
    CA.write_text(hosts.shell("m1", f"cat {hosts.NODE}/tls/ca.pem"))
    TOKEN.write_text(quorate("auth", "token", "create", "client", "--policy", "admin", "-q").strip())
    spawn_outside("haproxy", "/usr/sbin/haproxy", "-db", "-f", ROOT / "config/haproxy.cfg")
    until_whole()
    # Unlike a global service's tasks, replicas are replaced if their node is wrongly marked down.
    service = {
        "image": IMAGE,
        "pull_policy": "never",
        "command": ["sleep", "1d"],
        "stop_signal": "SIGKILL",
        "deploy": {"replicas": len(MANAGERS)},
    }
    file = BED / "compose.yaml"
    file.write_text(json.dumps({"name": "drill", "services": {"sleeper": service}}))
    cli("compose", "-f", str(file), "up", "--detach").checked()


def cli(*words: str, host: str = hosts.OPERATOR) -> Outcome:
    managers = ",".join(f"{address(manager)}:7420" for manager in MANAGERS)
    return run_command(["on", host, "quorate", "--context", "drill", "-m", managers, *words], TIMEOUT)


def status(host: str = hosts.OPERATOR) -> str:
    """It waits only briefly for a frozen manager, whose lease would otherwise expire."""
    return cli("--timeout", "3s", "cluster", "status", host=host).output


def term(host: str = hosts.OPERATOR) -> int:
    return int(json.loads(cli("node", "ls", "-o", "json", host=host).checked().stdout)["meta"]["term"])


def probe(manager: str, path: str) -> int | None:
    """The status of a health check, if the manager responds."""
    connection = HTTPConnection(address(manager), ADMIN_PORT, timeout=1)
    try:
        connection.request("GET", path)
        return connection.getresponse().status
    except (OSError, HTTPException):
        return None
    finally:
        connection.close()


def is_ready(manager: str) -> bool:
    return probe(manager, "/readyz") == HTTPStatus.OK


def leads(manager: str) -> bool:
    return probe(manager, "/leader") == HTTPStatus.OK


def make_leader(manager: str) -> None:
    until(f"{manager} to lead", lambda: leads(manager) or cli("cluster", "transfer-leader", manager).succeeded)


def until_whole() -> None:
    def is_whole() -> bool:
        if not all(map(is_ready, MANAGERS)) or "tolerates 1 failure" not in status():
            return False
        nodes = cli("node", "ls", "-o", "json")
        return nodes.succeeded and all(node["status"].endswith("_READY") for node in json.loads(nodes.stdout)["nodes"])

    until("the cluster to tolerate a failure, with all managers and nodes ready", is_whole, interval=0.5)
