"""A stack of web servers, as its owner and its visitors see it."""

import itertools
import json
import threading
import time
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any

from e2e.harness.bed import BED, TIMEOUT, address, kill, run, until
from e2e.harness.cli import cli, document, quorate
from e2e.harness.commands import Outcome, run_command
from e2e.images.registry import client_setting

Service = dict[str, Any]


def service(image: str, port: int, **settings: Any) -> Service:
    return {"image": image, "ports": [f"{port}:8080"], "restart": "always", "stop_signal": "SIGKILL", **settings}


def write(stack: str, services: dict[str, Service]) -> str:
    file = BED / f"{stack}.yaml"
    quick = {"x-quorate": {"update": {"minHealthy": "1s"}}}
    content = {name: quick | one for name, one in services.items()}
    file.write_text(json.dumps({"name": stack, "services": content, "volumes": {"data": {}}}))
    return str(file)


def up(stack: str, services: dict[str, Service], *flags: str) -> Outcome:
    on, host, *program = cli()
    words = [on, host, client_setting(), *program, "compose", "-f", write(stack, services), "up", *flags]
    return run_command(words, 2 * TIMEOUT)


def down(stack: str) -> None:
    quorate("compose", "-f", BED / f"{stack}.yaml", "down", "--yes")


def page(port: int, host: str = "m1") -> str:
    """Empty if nothing responds."""
    try:
        with urllib.request.urlopen(f"http://{address(host)}:{port}/", timeout=0.5) as response:
            return str(response.read().decode().strip())
    except OSError:
        return ""


def until_serves(port: int, text: str, host: str = "m1") -> None:
    until(f"port {port} to serve {text}", lambda: page(port, host) == text, interval=0.05)


@dataclass
class Visits:
    """The times of the responses to a visitor."""

    times: list[float] = field(default_factory=list)

    def longest_gap(self) -> float:
        return max(later - earlier for earlier, later in itertools.pairwise(self.times))


@contextmanager
def visited(port: int, host: str = "m1") -> Iterator[Visits]:
    visits = Visits([time.monotonic()])
    is_over = threading.Event()

    def visit() -> None:
        while not is_over.wait(0.02):
            if page(port, host):
                visits.times.append(time.monotonic())

    visitor = threading.Thread(target=visit)
    visitor.start()
    try:
        yield visits
    finally:
        is_over.set()
        visitor.join()
        visits.times.append(time.monotonic())


def nodes_of(job: str) -> list[str]:
    tasks = document("ps", job).get("tasks", [])
    # The task of a dead node is last known to run.
    wanted = [task for task in tasks if task["desiredState"].endswith("RUNNING")]
    return sorted(task["node"] for task in wanted if task["state"].endswith("RUNNING"))


def keepers(image: str) -> set[str]:
    """The nodes that can provide an image."""
    copies = document("image", "ls").get("copies", [])
    return {copy["node"] for copy in copies if copy["image"].startswith(f"{image}@") and not copy.get("problem")}


def until_kept(*images: str) -> None:
    until(f"two copies of each of {images}", lambda: all(len(keepers(image)) >= 2 for image in images), TIMEOUT)


def destroy(host: str) -> None:
    """Ends a host's node and its containers."""
    running = run("on", host, "docker", "ps", "--quiet").split()
    kill(host)
    if running:
        run("on", host, "docker", "kill", *running)
