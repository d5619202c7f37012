"""Three managers and an agent that each run a web server, and a spare host for clones."""

import json
from collections.abc import Sequence

from e2e.harness.bed import BED, MANAGERS, TIMEOUT, address, enroll, run, until
from e2e.harness.cli import quorate
from e2e.harness.commands import Outcome, run_command
from e2e.harness.tasks import IMAGE

# No fault is applied to this host, so the clients run there and the HTTP traffic enters there.
AGENT = "n1"
SPARE = "n2"
NODES = [*MANAGERS, AGENT]
JOB = "drill-web"
PORT = 8000
# A response needs several full packets.
PAGE_BYTES = 8192
LOG_LINE = "serving"


def join_others() -> None:
    for host in NODES[1:]:
        role = "manager" if host in MANAGERS else "agent"
        token = quorate("cluster", "token", "create", "--role", role, "-q").strip()
        enroll(host, "join", address("m1"), "--token", token)
    context = run("on", "m1", "quorate", "context", "export")
    run("on", AGENT, "quorate", "context", "import", "drill", "-", stdin=context)


def deploy() -> None:
    """Each server's page begins with the name of its container, and fills several packets."""
    page = f"(hostname; head -c {PAGE_BYTES} /dev/zero) >/www/index.html"
    web = {
        "image": IMAGE,
        "pull_policy": "never",
        "command": ["sh", "-c", f"{page}; echo {LOG_LINE}; exec httpd -f -p 8080 -h /www"],
        "stop_signal": "SIGKILL",
        "restart": "always",
        "ports": [f"{PORT}:8080"],
        "deploy": {"mode": "global"},
    }
    file = BED / "compose.yaml"
    file.write_text(json.dumps({"name": "drill", "services": {"web": web}}))
    quorate("compose", "-f", file, "up")


def client(*words: str, managers: Sequence[str] = tuple(MANAGERS), stdin: str = "") -> Outcome:
    """Runs the CLI. If it is given only one manager, it talks to no other."""
    options = ["--context", "drill", "-m", ",".join(f"{address(host)}:7420" for host in managers)]
    if len(managers) == 1:
        options.append("--balanced")
    return run_command(["on", AGENT, "quorate", *options, *words], TIMEOUT, stdin=stdin)


def leader_known_to(manager: str) -> str:
    """Empty if it knows none."""
    done = client("node", "ls", "--consistency", "stale", "-o", "json", managers=[manager])
    return str(json.loads(done.stdout)["meta"].get("leader", "")) if done.succeeded else ""


def make_leader(manager: str) -> None:
    def leads() -> bool:
        return leader_known_to(manager) == manager or client("cluster", "transfer-leader", manager).succeeded

    until(f"{manager} to lead", leads)


def ready_nodes() -> set[str]:
    done = client("node", "ls", "-o", "json")
    nodes = json.loads(done.stdout)["nodes"] if done.succeeded else []
    return {node["name"] for node in nodes if node["status"].endswith("_READY")}


def is_whole() -> bool:
    """Whether all managers are voters under one leader, and all nodes are ready."""
    status = client("cluster", "status").stdout
    is_tolerant = "tolerates 1 failure" in status and status.count(" follower ") == len(MANAGERS) - 1
    return is_tolerant and ready_nodes() == set(NODES)


def agents_task() -> str:
    tasks = json.loads(client("ps", JOB, "-o", "json").checked().stdout)["tasks"]
    [task] = [task for task in tasks if task["node"] == AGENT and task["state"].endswith("RUNNING")]
    return str(task["id"])
