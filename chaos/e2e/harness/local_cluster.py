"""Managers and agents on loopback with mutual TLS, driven through the CLI."""

import json
import os
import shlex
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from e2e.harness import leftovers
from e2e.harness.cluster import Cluster, until
from e2e.harness.mounts import remove_tree

# The job fields for a container that needs neither a registry nor a network.
DOCKER: dict[str, Any] = {
    "runtime": "docker",
    "image": "quorate-test/busybox:1",
    "imagePull": "never",
    "network": "none",
    "init": True,
}


def job_file(name: str, **fields: object) -> str:
    """A job that sleeps in a process, unless the fields say otherwise."""
    defaults = {} if "containers" in fields else {"runtime": "process", "command": ["sleep", "3600"]}
    return json.dumps({"apiVersion": "quorate/v1", "name": name, **defaults, **fields}, indent=2)


def set_flags(daemon: str, settings: Mapping[str, object] | None) -> str:
    return "".join(f" --set {daemon}.{key}={value}" for key, value in (settings or {}).items())


class LocalCluster(Cluster):
    def __init__(self, quorate: Path, home: Path) -> None:
        super().__init__(quorate, home)
        # These variables would override the settings of individual nodes.
        del self.env["QUORATE_AGENT_RUNTIMES"], self.env["QUORATE_MANAGER_NODES__LEASE"]
        inherited = ("QUORATE_MANAGER_", "QUORATE_AGENT_", "DOCKER_HOST")
        self.env.update({key: value for key, value in os.environ.items() if key.startswith(inherited)})
        self.managers: list[str] = []
        self.id = ""
        self.uses_docker = False

    def words(self, line: str) -> list[str]:
        return shlex.split(line)

    def attempt(self, line: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        done = super().attempt(line, stdin)
        if os.environ.get("VERBOSE") and "-o json" not in line and "token" not in line:
            print(f"$ quorate {line}\n{done.stderr}{done.stdout}[exit {done.returncode}]", flush=True)
        return done

    def refused(self, line: str, code: int, *words: str, stdin: str = "") -> str:
        """Checks that a command exits with `code` and prints all the words. Returns its output."""
        done = self.attempt(line, stdin)
        output = done.stderr + done.stdout
        assert done.returncode == code, f"quorate {line}: exit code {done.returncode}, expected {code}:\n{output}"
        assert all(word in output for word in words), f"quorate {line}: expected {words} in:\n{output}"
        return output

    def submit(self, name: str, flags: str = "", **fields: object) -> None:
        self.run(f"run - {flags}", job_file(name, **fields))

    def tasks(self, arguments: str = "") -> list[Any]:
        return list(self.json(f"ps {arguments}").get("tasks", []))

    def running(self, job: str = "") -> list[Any]:
        return [task for task in self.tasks(job) if task["state"] == "TASK_STATE_RUNNING"]

    def wait_running(self, job: str, count: int) -> list[Any]:
        tasks: list[Any] = []

        def reached() -> bool:
            tasks[:] = self.running(job)
            return len(tasks) == count

        until(f"{count} running tasks of {job}", reached, 120)
        return tasks

    def wait_node(self, name: str, status: str = "ready") -> None:
        def reached() -> bool:
            nodes = self.json("node ls").get("nodes", [])
            return any(node["name"] == name and node["status"].endswith(status.upper()) for node in nodes)

        until(f"{name} to be {status}", reached, 120)

    def join_address(self) -> str:
        return self.address(next(name for name in self.managers if name in self.processes), "agents")

    def start_managers(self, count: int, settings: Mapping[str, object] | None) -> None:
        flags = "--dedicated" + set_flags("manager", {"nodes.lease": "10s", **(settings or {})})
        for number in range(1, count + 1):
            self.add_node(f"m{number}", "manager", flags)
            self.managers.append(f"m{number}")
        until("the voters", lambda: self.run("cluster members -o json").count("MANAGER_ROLE_VOTER") == count)
        self.id = self.json("job ls")["meta"]["clusterId"]

    def add_agent(
        self,
        name: str,
        labels: Mapping[str, str] | None = None,
        *,
        runtime: str = "process",
        settings: Mapping[str, object] | None = None,
        flags: str = "",
        toml: str = "",
    ) -> None:
        """Joins an agent and waits until it is ready. `toml` is appended to its file, which takes a restart."""
        self.uses_docker |= "docker" in runtime
        flags += f" --runtime {runtime}" + set_flags("agent", settings)
        flags += "".join(f" --label {key}={value}" for key, value in (labels or {}).items())
        self.add_node(name, "agent", flags)
        self.wait_node(name)
        if toml:
            self.kill(name)
            with (self.home / name / "agent.toml").open("a") as file:
                print(f"\n{toml}", file=file)
            self.restart(name)

    def kill_leader(self) -> str:
        """Kills the leader, waits for its successor, and returns the name of the killed manager."""
        old = self.leader()
        self.kill(old)
        until("a new leader", lambda: self.attempt("job ls -o json").returncode == 0)
        return old

    def close(self) -> None:
        for name in list(self.processes):
            self.kill(name)
        leftovers.end_process_tasks(self.home)
        if self.uses_docker:
            leftovers.remove_containers(self.id)
            leftovers.remove_networks_and_volumes(self.id)
        for port in self.ports.values():
            port.close()


@contextmanager
def local_cluster(managers: int = 1, settings: Mapping[str, object] | None = None) -> Iterator[LocalCluster]:
    """Starts 1, 3 or 5 dedicated managers. A failed run keeps its directory."""
    home = Path(tempfile.mkdtemp(prefix="quorate-scheduling.")).resolve()
    cluster = LocalCluster(Path(os.environ["QUORATE"]), home)
    try:
        cluster.start_managers(managers, settings)
        yield cluster
    except BaseException:
        print(f"logs and data are kept in {home}", file=sys.stderr)
        raise
    finally:
        cluster.close()
    remove_tree(home)
