"""Measures the daemons from outside, and counts the cluster's objects."""

import http.client
import os
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path

from e2e.harness import leftovers
from e2e.harness.local_cluster import LocalCluster

# The manager and the agent that are never restarted, so that their leaks would accumulate.
SURVIVORS = ("m1", "n1")
MIB = 1 << 20


def file_sizes(directory: Path) -> Iterator[int]:
    for parent, _, names in os.walk(directory):
        for name in names:
            with suppress(FileNotFoundError):
                yield Path(parent, name).lstat().st_blocks * 512


def async_tasks(address: str) -> float:
    with closing(http.client.HTTPConnection(address, timeout=60)) as connection:
        connection.request("GET", "/metrics")
        lines = connection.getresponse().read().decode().splitlines()
    counts = [float(line.split()[-1]) for line in lines if line.startswith("quorate_tokio_alive_tasks")]
    assert counts, f"{address} exports no task count"
    return sum(counts)


def sample(cluster: LocalCluster, nodes: list[str]) -> dict[str, float]:
    """The values by `SUBJECT.MEASURE`."""
    values: dict[str, float] = {}
    for name in SURVIVORS:
        assert cluster.processes[name].poll() is None, f"{name} exited"
        process = Path("/proc", str(cluster.processes[name].pid))
        status = dict(line.split(":", 1) for line in (process / "status").read_text().splitlines())
        values[f"{name}.memory_mib"] = sum(int(status[key].split()[0]) for key in ("RssAnon", "VmSwap")) / 1024
        values[f"{name}.threads"] = int(status["Threads"])
        values[f"{name}.descriptors"] = len(list((process / "fd").iterdir()))
        listener = "admin" if name in cluster.managers else "agent"
        values[f"{name}.async_tasks"] = async_tasks(cluster.address(name, listener))
    sizes = {name: list(file_sizes(cluster.home / name)) for name in nodes}
    # Tasks move between the agents, so only their sum is steady.
    sizes["agents"] = [size for name in nodes if name not in cluster.managers for size in sizes.pop(name)]
    for name, files in sizes.items():
        values[f"{name}.disk_mib"] = sum(files) / MIB
        values[f"{name}.files"] = len(files)
    for measure, command in (("jobs", "job ls"), ("tasks", "ps -a")):
        values[f"cluster.{measure}"] = len(cluster.json(f"{command} --timeout 60s")[measure])
    values["cluster.containers"] = len(leftovers.containers(cluster.id))
    values["cluster.processes"] = len(leftovers.task_processes(cluster.home))
    return values
