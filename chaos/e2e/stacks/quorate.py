"""The backend under test: Quorate on the hosts of `chaos bed`."""

import json
import os
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from pathlib import Path

from e2e.harness.checks import expect_equal
from e2e.stacks.checks import COMMAND_SECONDS, eventually, run
from e2e.stacks.engine import Container, inspect_running
from e2e.stacks.project import Project

HOSTS = {"m1": "10.0.0.1", "n1": "10.0.0.2", "n2": "10.0.0.3"}
# Each host has its own /var/lib, so only m1 has the project at the path that the CLI sees.
PROJECTS = "var/lib/stacks"
# The CLI gives up before it would be killed, so that it says what it was waiting for.
WAIT_SECONDS = COMMAND_SECONDS - 30


class QuorateProject(Project):
    can_drain = True
    keeps_image_volumes = True

    def __init__(self, stack: str) -> None:
        self.hosts = Path(os.environ["BED"]) / "hosts"
        super().__init__(stack, self.hosts / "m1" / PROJECTS)
        self.ip_addresses = list(HOSTS.values())

    def quorate(self, *words: str) -> str:
        in_project = ["on", "m1", "env", f"--chdir=/{PROJECTS}/{self.name}"]
        return run(*in_project, "quorate", "--manager", f"{HOSTS['m1']}:7420", *words)

    def job(self, container: Container) -> str:
        return f"{self.name}-{container.service}"

    def compose(self, *words: str) -> str:
        return self.quorate("compose", *words)

    def up(self) -> None:
        self.compose("up", "--wait-timeout", str(WAIT_SECONDS))

    def apply_edit(self, services: Collection[str]) -> None:
        self.up()

    def down(self) -> None:
        self.compose("down")

    def remove(self) -> None:
        self.compose("down", "--volumes", "--directories")

    def running(self) -> list[Container]:
        return [container for host in HOSTS for container in self.running_on(host)]

    def running_on(self, host: str) -> list[Container]:
        docker = ["docker", "--host", f"unix://{self.hosts / host}/docker.sock"]
        prefix = f"{self.name}-"
        return [
            Container(
                service=one["Config"]["Labels"]["quorate.job"].removeprefix(prefix),
                slot=int(one["Config"]["Labels"]["quorate.slot"]),
                host=host,
                id=one["Id"],
                pid=one["State"]["Pid"],
            )
            for one in inspect_running(docker, "quorate.job")
            if one["Config"]["Labels"]["quorate.job"].startswith(prefix)
        ]

    def execute(self, container: Container, *command: str) -> str:
        return self.quorate("exec", f"{self.job(container)}[{container.slot}]", "--", *command)

    @contextmanager
    def drained(self, host: str, blocked: Collection[Container]) -> Iterator[None]:
        wanted = sorted((self.job(one), one.slot, "DRAIN_ACTION_BLOCKED") for one in blocked)

        def check_only_blocked_remain() -> None:
            plan = json.loads(self.quorate("node", "drain", host, "--dry-run", "--output", "json"))
            tasks = [task for task in plan.get("tasks", []) if task["job"].startswith(f"{self.name}-")]
            found = sorted((task["job"], task.get("slot", 0), task["action"]) for task in tasks)
            expect_equal(f"the tasks left on {host}", found, wanted)

        self.quorate("node", "drain", host, "--no-deadline", "--detach")
        try:
            eventually(check_only_blocked_remain)
            yield
        finally:
            self.quorate("node", "undrain", host)
