"""A working copy of a Compose project, and what each backend must be able to do with it."""

import shutil
from abc import ABC, abstractmethod
from collections.abc import Collection
from contextlib import AbstractContextManager
from pathlib import Path

from e2e.harness.checks import Failure, expect
from e2e.stacks.checks import eventually, run
from e2e.stacks.engine import Container

SOURCES = Path(__file__).resolve().parent / "projects"


class Project(ABC):
    # Where published ports answer.
    ip_addresses: list[str]
    can_drain: bool
    # Whether the data in an image's own VOLUME returns after `down`.
    keeps_image_volumes: bool

    def __init__(self, stack: str, parent: Path) -> None:
        self.name = f"drill-{stack}"
        self.directory = parent / self.name
        self.variables: dict[str, str] = {}
        shutil.copytree(SOURCES / stack, self.directory)
        # The containers' users must be able to read the files, whatever the umask of the checkout.
        run("chmod", "-R", "u=rwX,go=rX", self.directory)

    @abstractmethod
    def compose(self, *words: str) -> str:
        """Runs a Compose subcommand on the project."""

    @abstractmethod
    def up(self) -> None:
        """Deploys the project, and waits until it is healthy."""

    @abstractmethod
    def apply_edit(self, services: Collection[str]) -> None:
        """Makes services start with a mounted file that has changed."""

    @abstractmethod
    def down(self) -> None: ...

    @abstractmethod
    def remove(self) -> None:
        """Removes the project with its data."""

    @abstractmethod
    def running(self) -> list[Container]: ...

    @abstractmethod
    def execute(self, container: Container, *command: str) -> str: ...

    def drained(self, host: str, blocked: Collection[Container]) -> AbstractContextManager[None]:
        """Keeps a host drained of all but the containers that block the drain."""
        raise NotImplementedError

    def containers(self, *services: str) -> list[Container]:
        """The running containers of these services or of all, in order."""
        found = [one for one in eventually(self.running) if not services or one.service in services]
        return sorted(found, key=lambda one: (one.service, one.slot))

    def first(self, service: str) -> Container:
        found = self.containers(service)
        expect(found, f"{service} does not run")
        return found[0]

    def addresses(self, port: int) -> list[str]:
        return [f"{ip_address}:{port}" for ip_address in self.ip_addresses]

    def set_variable(self, name: str, value: str) -> None:
        self.variables[name] = value
        (self.directory / ".env").write_text("".join(f"{key}={text}\n" for key, text in self.variables.items()))

    def diagnosis(self) -> str:
        """The state and the last output of the services."""
        return self.attempt("ps", "--all") + self.attempt("logs", "--tail", "30")

    def attempt(self, *words: str) -> str:
        """The output of a Compose subcommand, or why it failed."""
        try:
            return self.compose(*words)
        except Failure as failure:
            return f"{failure}\n"
