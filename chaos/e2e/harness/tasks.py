"""Containers that borrow the machine's programs, and commands inside them."""

import json
from dataclasses import dataclass
from pathlib import Path

from e2e.harness.bed import BED, run
from e2e.harness.cli import document

IMAGE = "quorate-test/busybox:1"
BORROWED = [path for path in ("/usr", "/lib", "/lib64") if Path(path).exists()]


@dataclass(frozen=True)
class Task:
    host: str
    address: str
    # The command prefix that runs a program with the task's network and files.
    enter: tuple[str, ...]


def job(name: str, host: str, command: list[str], /, **fields: object) -> Path:
    """Writes a job file, for any node if `host` is empty. The bed's bin directory appears at the same path."""
    spec = {
        "apiVersion": "quorate/v1",
        "name": name,
        "image": IMAGE,
        "imagePull": "never",
        "command": command,
        "volumes": [f"{path}:{path}:ro" for path in (*BORROWED, BED / "bin")],
        "placement": {"constraints": [f"node.name == {host}"] if host else []},
        "update": {"minHealthy": "0s"},
        "stop": {"signal": "SIGKILL"},
    }
    file = BED / f"{name}.json"
    file.write_text(json.dumps(spec | fields))
    return file


def enter(host: str, container_filter: str) -> tuple[str, ...]:
    container = run("on", host, "docker", "ps", "-qf", container_filter).strip()
    pid = run("on", host, "docker", "inspect", "--format", "{{.State.Pid}}", container).strip()
    return ("nsenter", "--target", pid, "--net", "--mount", "--")


def tasks(name: str) -> list[Task]:
    """The running tasks of a job that has at most one per host, by slot. `name` may be NAMESPACE/NAME."""
    running = [task for task in document("ps", name)["tasks"] if task["state"].endswith("RUNNING")]
    running.sort(key=lambda task: task.get("slot", 0))
    label = f"label=quorate.job={name.rpartition('/')[2]}"
    return [Task(one["node"], one["address"], enter(one["node"], label)) for one in running]
