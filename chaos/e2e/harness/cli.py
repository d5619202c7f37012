"""The Quorate CLI in the test bed."""

import json
from pathlib import Path
from typing import Any

from e2e.harness.bed import MANAGERS, TIMEOUT, address, run, until
from e2e.harness.commands import run_command


def cli(executable: str | Path = "quorate") -> list[str | Path]:
    """The command prefix of the CLI on m1, which knows all managers."""
    managers = ",".join(f"{address(host)}:7420" for host in MANAGERS)
    return ["on", "m1", executable, "-m", managers]


def quorate(*words: str | Path, stdin: str = "", fails: bool = False, executable: str | Path = "quorate") -> str:
    return run(*cli(executable), *words, stdin=stdin, fails=fails)


def attempt(*words: str, stdin: str = "") -> str | None:
    """The output of a CLI command, or None if it fails."""
    done = run_command([*cli(), *words], TIMEOUT, stdin=stdin)
    return done.stdout if done.succeeded else None


def document(*words: str) -> Any:
    return json.loads(quorate(*words, "-o", "json"))


def leader() -> str:
    return str(document("node", "ls")["meta"]["leader"])


def until_healthy() -> None:
    """Waits until every manager follows the leader and every node is ready."""

    def healthy() -> bool:
        status = attempt("cluster", "status") or ""
        if status.count(" follower ") != len(MANAGERS) - 1:
            return False
        nodes = attempt("node", "ls", "-o", "json")
        return nodes is not None and all(node["status"].endswith("_READY") for node in json.loads(nodes)["nodes"])

    until("the cluster to be healthy", healthy)
