"""The reference backend: Docker Compose on this machine's engine."""

import json
import shutil
import tempfile
from collections.abc import Collection
from pathlib import Path

from e2e.stacks.checks import run
from e2e.stacks.engine import Container, inspect_running
from e2e.stacks.project import Project

LABEL = "com.docker.compose"
# The engine forwards unknown names, such as that of a stopped peer. This keeps them inside the container.
NO_UPSTREAM_DNS = {"dns": ["127.0.0.1"], "dns_opt": ["timeout:1", "attempts:1"]}


class ComposeProject(Project):
    can_drain = False
    keeps_image_volumes = False

    def __init__(self, stack: str) -> None:
        super().__init__(stack, Path(tempfile.mkdtemp(prefix="quorate-stacks.")))
        self.ip_addresses = ["127.0.0.1"]
        self.set_variable("LISTEN", "127.0.0.1:")
        services = self.compose("config", "--services").split()
        override = {"services": dict.fromkeys(services, NO_UPSTREAM_DNS)}
        (self.directory / "compose.override.yaml").write_text(json.dumps(override))
        # An interrupted run may have left its data.
        self.compose("down", "--volumes")

    def compose(self, *words: str) -> str:
        return run("env", f"--chdir={self.directory}", "docker-compose", *words)

    def up(self) -> None:
        self.compose("up", "--wait")

    def apply_edit(self, services: Collection[str]) -> None:
        # Compose does not notice that a mounted file has changed.
        self.compose("up", "--wait", "--force-recreate", "--no-deps", *services)

    def down(self) -> None:
        containers = inspect_running(["docker"], f"{LABEL}.project={self.name}")
        volumes = [mount["Name"] for one in containers for mount in one["Mounts"] if mount["Type"] == "volume"]
        self.compose("down")
        # Nothing would ever use or remove these again.
        anonymous = [volume for volume in volumes if not volume.startswith(self.name)]
        if anonymous:
            run("docker", "volume", "rm", *anonymous)

    def remove(self) -> None:
        self.compose("down", "--volumes", "--timeout", "0")
        shutil.rmtree(self.directory.parent)

    def running(self) -> list[Container]:
        return [
            Container(
                service=one["Config"]["Labels"][f"{LABEL}.service"],
                slot=int(one["Config"]["Labels"][f"{LABEL}.container-number"]) - 1,
                host="localhost",
                id=one["Id"],
                pid=one["State"]["Pid"],
            )
            for one in inspect_running(["docker"], f"{LABEL}.project={self.name}")
        ]

    def execute(self, container: Container, *command: str) -> str:
        return run("docker", "exec", container.id, *command)
