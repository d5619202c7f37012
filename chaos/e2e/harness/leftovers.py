"""Removes the tasks of a cluster, which outlive their agents."""

import json
import os
import signal
import subprocess
from contextlib import suppress
from functools import partial
from pathlib import Path

from e2e.harness.cluster import until


def task_processes(home: Path) -> set[int]:
    """The supervisors of the process tasks under `home`, and their descendants."""
    parents: dict[int, int] = {}
    found: set[int] = set()
    for entry in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            parents[int(entry.name)] = int((entry / "stat").read_bytes().rpartition(b")")[2].split()[1])
            words = (entry / "cmdline").read_bytes().split(b"\0")[1:-1]
            if len(words) == 2 and words[0].endswith(b"shim") and words[1].startswith(bytes(home) + b"/"):
                found.add(int(entry.name))
    while children := {pid for pid, parent in parents.items() if parent in found} - found:
        found |= children
    return found


def kill(pids: set[int]) -> None:
    for pid in pids - {0}:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


def remove_cgroup(cgroup: Path) -> bool:
    with suppress(OSError):
        kill({int(pid) for pid in (cgroup / "cgroup.procs").read_text().split()})
        cgroup.rmdir()
    return not cgroup.exists()


def end_process_tasks(home: Path) -> None:
    kill(task_processes(home))
    for record in home.rglob("cgroup.json"):
        for cgroup in json.loads(record.read_text() or "[]"):
            until(f"the removal of {cgroup}", partial(remove_cgroup, Path(cgroup)))


def containers(cluster_id: str) -> list[str]:
    command = ["docker", "ps", "--all", "--quiet", "--filter", f"label=quorate.cluster={cluster_id}"]
    return subprocess.check_output(command, text=True, timeout=120).split()


def remove_containers(cluster_id: str) -> None:
    if ids := containers(cluster_id):
        subprocess.run(["docker", "rm", "--force", "--volumes", *ids], capture_output=True, timeout=120, check=False)


def remove_networks_and_volumes(cluster_id: str) -> None:
    for kind in ("network", "volume"):
        listing = ["docker", kind, "ls", "--quiet", "--filter", f"label=quorate.cluster={cluster_id}"]
        if names := subprocess.check_output(listing, text=True, timeout=120).split():
            subprocess.run(["docker", kind, "rm", *names], capture_output=True, timeout=120, check=False)
