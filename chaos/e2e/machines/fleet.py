"""The cluster of the machine drill: three managers, and the machine whose CLI controls them."""

import json
import shlex
from dataclasses import dataclass
from typing import Any

from e2e.harness.checks import expect
from e2e.machines.lab import Lab
from e2e.machines.machine import Machine, until
from e2e.machines.traffic import GATEWAY, INGRESS, probe

REPLICAS = 3
STOP_RECORD = "/var/lib/stopped-with-grace"
# On every node, a process that needs its own stop signal and three seconds of grace to leave a record.
PROCESS_JOB = f"""
apiVersion: quorate/v1
name: graceful
type: global
runtime: process
command: [sh, -c, "trap 'sleep 3; touch {STOP_RECORD}; exit' INT; while :; do sleep 5; done", graceful-task]
stop: {{signal: SIGINT, grace: 20s}}
"""


@dataclass(frozen=True)
class Client:
    """The CLI on a machine with a context."""

    client: Machine

    def quorate(self, command: str, stdin: str = "", seconds: float = 360) -> str:
        return self.client.run(f"quorate {command}", seconds, stdin.encode())

    def document(self, command: str) -> Any:
        return json.loads(self.quorate(f"{command} --timeout 30s -o json"))

    def node(self, name: str) -> Any:
        return next((node for node in self.document("node ls")["nodes"] if node["name"] == name), None)

    def leader(self) -> str:
        return str(self.document("node ls")["meta"]["leader"])

    def lead_from(self, name: str) -> None:
        def leads() -> bool:
            if self.leader() != name:
                self.quorate(f"cluster transfer-leader --timeout 2m {name}")
            return self.leader() == name

        until(f"{name} leads", leads, seconds=600, interval=1)

    def running(self, job: str) -> list[Any]:
        """The job's tasks that run and are meant to."""
        tasks = self.document(f"ps {job}").get("tasks", [])
        wanted = [task for task in tasks if task["desiredState"].endswith("_RUNNING") and not task.get("nodeDown")]
        return [task for task in wanted if task["state"].endswith("_RUNNING")]

    def execute(self, job: str, script: str) -> str:
        """Runs a shell script in the job's running task."""
        tasks = self.running(job)
        expect(tasks, f"{job} has no running task")
        return self.quorate(f"exec --timeout 3m {tasks[0]['id']} -- sh -c {shlex.quote(script)}")


@dataclass(frozen=True)
class Fleet(Client):
    lab: Lab
    nodes: list[Machine]
    ports: tuple[int, ...] = (GATEWAY, INGRESS)

    def expect_served(self, machine: Machine) -> bool:
        for port in self.ports:
            error = probe(machine, port)
            expect(not error, f"{machine.name}:{port} does not serve the application: {error}")
        return True

    def expect_healthy(self) -> bool:
        status = self.quorate("cluster status")
        expect(status.count(" follower ") == len(self.nodes) - 1, f"a manager does not follow:\n{status}")
        for node in self.document("node ls")["nodes"]:
            expect(node["status"].endswith("_READY") and not node.get("conditions"), f"a node is not ready: {node}")
        web = self.running("hello-web")
        expect(len(web) == REPLICAS and all(task.get("ready") for task in web), f"the application's tasks are {web}")
        expect(len(self.running("graceful")) == len(self.nodes), "a node does not run the process task")
        return all(self.expect_served(machine) for machine in self.nodes)

    def await_healthy(self) -> None:
        until("the cluster is healthy", self.expect_healthy, seconds=180, interval=1)

    def spread(self) -> None:
        """Gives each node a replica again, after earlier steps have moved them."""
        self.await_healthy()
        if not self.is_spread():
            # A node takes no replica until its tunnels are reported to work, which follows an opened firewall by seconds.
            until("a replica can move", lambda: self.document("rebalance plan hello-web").get("moves"))
            self.quorate("rebalance start hello-web")
            until("each node has a replica", self.is_spread, seconds=180, interval=1)
            self.await_healthy()

    def is_spread(self) -> bool:
        return sorted(task["node"] for task in self.running("hello-web")) == [node.name for node in self.nodes]

    def instances(self) -> list[str]:
        """Every container and process task with its start time, according to the machines instead of Quorate."""
        script = (
            "docker ps -q | xargs -r docker inspect -f '{{.Id}} {{.State.StartedAt}}';"
            "ps -o pid=,lstart= -p $(pgrep --oldest --full '^(/bin/)?sh -c .* graceful-tas[k]$')"
        )
        lines = ((machine.name, line) for machine in self.nodes for line in machine.run(script).splitlines())
        return sorted(f"{name} {line.strip()}" for name, line in lines)

    def expect_instances(self, before: list[str]) -> None:
        after = self.instances()
        expect(after == before, f"tasks were restarted: {sorted(set(before) ^ set(after))}")


def main_pid(machine: Machine) -> str:
    return machine.run("systemctl show --property MainPID --value quorate")
