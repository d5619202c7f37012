"""The stack of the drill."""

import json
from pathlib import Path

from e2e.harness.bed import BED
from e2e.harness.cli import cli, quorate

NAME = "shop"
FILE = BED / "compose.json"
NODE = "n1"


def deploy() -> None:
    server = Path(__file__).with_name("server.py").read_text()
    common = {"pull_policy": "never", "init": True, "stop_grace_period": "1s"}
    idle = {**common, "image": "quorate-test/busybox:1", "command": ["sleep", "1d"]}
    services = {
        "db": {**common, "image": "quorate-test/web:1", "command": ["python3", "-c", server]},
        "app": {**idle, "volumes": ["data:/data"]},
        "host": {**idle, "network_mode": "host"},
    }
    settings = {"update": {"minHealthy": "1s"}}
    FILE.write_text(json.dumps({"name": NAME, "services": services, "volumes": {"data": {}}, "x-quorate": settings}))
    quorate("--timeout=150s", "compose", "-f", FILE, "up")


def command(*words: str, token: str = "") -> list[str | Path]:
    """The CLI's command line, as an admin or with a token."""
    on, host, *program = cli()
    return [on, host, *([f"QUORATE_TOKEN={token}"] if token else []), *program, "--timeout=150s", *words]


def compose(*words: str, token: str = "") -> list[str | Path]:
    return command("compose", "-f", str(FILE), *words, token=token)
