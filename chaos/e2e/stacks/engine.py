"""The running containers of a Docker engine."""

import json
import os
import signal
from dataclasses import dataclass
from typing import Any

from e2e.stacks.checks import run


@dataclass(frozen=True)
class Container:
    """One run of a replica's container. After a restart it compares as different."""

    service: str
    # From 0.
    slot: int
    host: str
    id: str
    pid: int

    def __str__(self) -> str:
        return f"{self.service}[{self.slot}]"

    def send(self, how: signal.Signals) -> None:
        """Signals the main process directly, because `docker kill` suspends the restart policy."""
        os.kill(self.pid, how)


def inspect_running(docker: list[str], label: str) -> list[Any]:
    """What `docker inspect` says about the running containers that have a label."""
    ids = run(*docker, "ps", "--quiet", "--filter", f"label={label}").split()
    found = json.loads(run(*docker, "inspect", *ids)) if ids else []
    return [container for container in found if container["State"]["Status"] == "running"]
