"""The systems that run a Compose project: Docker Compose, `quorate dev` and a cluster in the test bed."""

import json
import os
import random
import signal
import socket
import subprocess
import tempfile
from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from e2e.harness.checks import Failure
from e2e.harness.commands import Outcome, run_command
from e2e.harness.wait import Wait

BUSYBOX = "quorate-test/busybox:1"
PYTHON = "quorate-test/web:1"
COMMAND_TIMEOUT = 300
WAIT_TIMEOUT = 120
# Below the kernel's ephemeral ports and Quorate's dynamic ports.
PORTS = range(20000, 30000)
# The user's settings must not select another project or cluster.
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(("COMPOSE_", "QUORATE_"))}


WAIT = Wait(WAIT_TIMEOUT)
until = WAIT.until


def execute(words: Sequence[str], stdin: str | None = None) -> Outcome:
    return run_command(words, COMMAND_TIMEOUT, stdin=stdin, environment=ENVIRONMENT)


def free_port() -> int:
    for port in random.sample(PORTS, 100):
        with socket.socket() as listener:
            try:
                listener.bind(("127.0.0.1", port))
            except OSError:
                continue
            return port
    raise Failure("found no free port")


@dataclass(frozen=True)
class Host:
    """A machine with a Docker engine."""

    prefix: tuple[str, ...] = ()

    def run(self, *words: str, stdin: str | None = None) -> Outcome:
        return execute([*self.prefix, *words], stdin)

    def docker(self, *words: str) -> str:
        return self.run("docker", *words).checked().stdout.strip()


class Backend(ABC):
    """Runs projects. A project is named after its directory, which is in `root` on the first host."""

    name: str
    # The address on which scenarios publish ports.
    publish_address = "127.0.0.1"
    # The flags with which `down` deletes all data.
    purge_flags: tuple[str, ...]
    # The command that prints the interpolated project.
    config_command: tuple[str, ...]

    def __init__(self, root: Path, hosts: Sequence[Host] = (Host(),)) -> None:
        self.root = root
        self.hosts = hosts

    def local_path(self, path: Path) -> Path:
        """Where this process finds a path of the first host."""
        return path

    def in_directory(self, project: str, *words: str) -> list[str]:
        """The command line that runs a program in the project's directory."""
        return [*self.hosts[0].prefix, "env", f"--chdir={self.root / project}", *words]

    def run_in(self, project: str, *words: str) -> Outcome:
        return execute(self.in_directory(project, *words))

    @abstractmethod
    def command(self, project: str, *words: str) -> list[str]:
        """The command line of a Compose command."""

    def compose(self, project: str, *words: str) -> Outcome:
        """Runs a Compose command."""
        return execute(self.command(project, *words))

    @abstractmethod
    def shell(self, project: str, service: str, replica: int, script: str) -> Outcome:
        """Runs a script in a container. Replicas count from 1."""

    @abstractmethod
    def has_ended(self, project: str, service: str) -> bool:
        """Whether all containers of the service have exited and will not be restarted."""

    @abstractmethod
    def manage(self, *words: str) -> Outcome:
        """Runs a `network` or `volume` command."""

    def drain(self, project: str, stateful: str, stateless: str) -> bool:
        """Drains the node of the stateful service, by force if need be, and returns it to service.

        Returns whether the drain waited for that service. A single machine is not drained.
        """
        return False


class DockerCompose(Backend):
    """The reference."""

    name = "compose"
    purge_flags = ("--volumes", "--remove-orphans")
    config_command = ("config",)

    def __init__(self, root: Path) -> None:
        super().__init__(root)
        # `down` without `--volumes` abandons anonymous volumes, and nothing then links them to their project.
        self.mounted_volumes: set[str] = set()

    def command(self, project: str, *words: str) -> list[str]:
        return self.in_directory(project, "docker-compose", "--progress=quiet", *words)

    def compose(self, project: str, *words: str) -> Outcome:
        outcome = super().compose(project, *words)
        if words[0] == "up":
            selector = f"--filter=label=com.docker.compose.project={project}"
            mounts = self.hosts[0].docker("ps", "--all", "--no-trunc", selector, "--format={{.Mounts}}")
            self.mounted_volumes.update(mounts.replace(",", " ").split())
        return outcome

    def shell(self, project: str, service: str, replica: int, script: str) -> Outcome:
        return self.compose(project, "exec", "-T", f"--index={replica}", service, "sh", "-ec", script)

    def has_ended(self, project: str, service: str) -> bool:
        containers = self.compose(project, "ps", "--all", "--quiet", service).checked().stdout.split()
        states = self.hosts[0].docker("inspect", "--format={{.State.Status}}", *containers)
        return set(states.split()) == {"exited"}

    def manage(self, *words: str) -> Outcome:
        return self.hosts[0].run("docker", *words)


class Quorate(Backend):
    """What `quorate dev` and a cluster have in common."""

    purge_flags = ("--volumes", "--directories")
    config_command = ("convert", "--resolved")
    FINAL_STATES = ("_COMPLETE", "_FAILED")

    def __init__(self, root: Path, cli: Sequence[str], hosts: Sequence[Host] = (Host(),)) -> None:
        super().__init__(root, hosts)
        self.cli = cli

    def command(self, project: str, *words: str) -> list[str]:
        return self.in_directory(project, *self.cli, "compose", *words)

    def shell(self, project: str, service: str, replica: int, script: str) -> Outcome:
        return self.manage("exec", "-T", f"{project}-{service}[{replica - 1}]", "--", "sh", "-ec", script)

    def tasks(self, project: str, service: str) -> list[dict[str, Any]]:
        listed = self.manage("ps", "--all", "--output=json", f"{project}-{service}").checked()
        return list(json.loads(listed.stdout).get("tasks", []))

    def has_ended(self, project: str, service: str) -> bool:
        tasks = self.tasks(project, service)
        return bool(tasks) and all(task["state"].endswith(self.FINAL_STATES) for task in tasks)

    def manage(self, *words: str) -> Outcome:
        return self.hosts[0].run(*self.cli, "--yes", *words)


class Dev(Quorate):
    """One node with bridge networking, on the local engine."""

    name = "dev"


class Cluster(Quorate):
    """The hosts of `chaos bed`, for a process that runs as its command."""

    name = "cluster"
    publish_address = "0.0.0.0"

    def __init__(self, bed: Path) -> None:
        hosts = [Host(("on", name)) for name in ("m1", "n1", "n2")]
        # Each host has its own /var/lib. In a directory that they share, a bind mount would pass for a delivery.
        super().__init__(Path("/var/lib/projects"), ["quorate"], hosts)
        self.bed = bed

    def local_path(self, path: Path) -> Path:
        return self.bed / "hosts/m1" / path.relative_to("/")

    def nodes(self, project: str, service: str) -> list[str]:
        """The nodes on which the service is running."""
        return [task["node"] for task in self.tasks(project, service) if task["state"].endswith("_RUNNING")]

    def drain(self, project: str, stateful: str, stateless: str) -> bool:
        (node,) = self.nodes(project, stateful)
        command = ("node", "drain", node, "--detach")
        try:
            plan = self.manage(*command, "--dry-run").checked()
            self.manage(*command, "--no-deadline").checked()
            until(f"{stateless} to leave {node}", lambda: node not in self.nodes(project, stateless))
            waited = "blocked" in plan.output and self.nodes(project, stateful) == [node]
            self.manage(*command, "--force").checked()
            until(f"{stateful} to stop", lambda: node not in self.nodes(project, stateful))
        finally:
            self.manage("node", "undrain", node).checked()
        return waited


@contextmanager
def local_root(run_id: str) -> Iterator[Path]:
    """A directory for projects. Afterwards, removes it and the volumes and images that are named after this run."""
    host = Host()
    root = Path(tempfile.mkdtemp(prefix="quorate-compose-")).resolve()
    try:
        yield root
    finally:
        remove_volumes({name for name in host.docker("volume", "ls", "--quiet").split() if f"-{run_id}" in name})
        for tag in host.docker("image", "ls", "--format={{.Repository}}:{{.Tag}}").split():
            if f"-{run_id}" in tag and not tag.endswith(":<none>"):
                host.docker("image", "rm", tag)
        # Containers leave files that only root can delete.
        container = ("--rm", "--pull=never", "--network=none", f"--volume={root}:/projects", BUSYBOX)
        host.docker(
            "run", *container, "find", "/projects", "-mindepth", "1", "-maxdepth", "1", "-exec", "rm", "-rf", "{}", "+"
        )
        root.rmdir()


def remove_volumes(names: set[str]) -> None:
    host = Host()
    existing = names.intersection(host.docker("volume", "ls", "--quiet").split())
    if existing:
        host.docker("volume", "rm", *existing)


@contextmanager
def docker_compose(run_id: str) -> Iterator[Backend]:
    with local_root(run_id) as root:
        backend = DockerCompose(root)
        try:
            yield backend
        finally:
            remove_volumes(backend.mounted_volumes)


@contextmanager
def quorate_dev(run_id: str, executable: str) -> Iterator[Backend]:
    with local_root(run_id) as root:
        address = f"127.0.0.1:{free_port()}"
        log = root / "dev.log"
        with log.open("w") as file:
            # In its own session, it outlives Ctrl-C until the projects are removed.
            process = subprocess.Popen(
                [executable, "dev", f"--listen={address}"],
                stdin=subprocess.DEVNULL,
                stdout=file,
                stderr=file,
                env={**ENVIRONMENT, "TMPDIR": str(root)},
                start_new_session=True,
            )

        def is_ready() -> bool:
            if process.poll() is not None:
                raise Failure(f"quorate dev exited with {process.returncode}:\n{log.read_text()}")
            return "Press Ctrl-C" in log.read_text()

        try:
            until("quorate dev", is_ready)
            yield Dev(root, [executable, f"--manager={address}"])
        finally:
            process.send_signal(signal.SIGTERM)
            if not WAIT.comes_true(lambda: process.poll() is not None, WAIT_TIMEOUT):
                process.kill()
                raise Failure(f"quorate dev did not stop:\n{log.read_text()}")
