"""What the drill must know about an application."""

import signal
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial

from e2e.harness.checks import expect
from e2e.stacks.checks import eventually
from e2e.stacks.engine import Container
from e2e.stacks.project import Project


@dataclass(frozen=True)
class Service:
    replicas: int = 1
    # It has data on its node, so it blocks a drain.
    has_data: bool = True
    # It has the variable REVISION, so the update replaces it. The others must keep running.
    is_updated: bool = True


@dataclass(frozen=True)
class Edit:
    """A change of one value in a mounted file."""

    file: str
    services: tuple[str, ...]
    old: str
    new: str


@dataclass(frozen=True)
class Scaling:
    """The counts that a service goes through, by the variable REPLICAS."""

    service: str
    counts: tuple[int, ...]


class Stack(ABC):
    """An application that stores one record after each step. Its methods raise `Failure` while it is not ready."""

    edit: Edit
    scaling: Scaling | None = None
    # The services whose first replica crashes, and those whose first replica's node is drained.
    crashed: tuple[str, ...]
    drained: tuple[str, ...]
    # The records are only in an image's own VOLUME.
    relies_on_image_volume = False

    def __init__(self, project: Project) -> None:
        self.project = project

    @abstractmethod
    def services(self) -> dict[str, Service]: ...

    def set_up(self) -> None:
        """Prepares an application that has no data yet."""

    @abstractmethod
    def check(self) -> None:
        """Checks that the parts of the application have found each other."""

    @abstractmethod
    def settings(self) -> set[str]:
        """The edited value, as the running programs report it."""

    @abstractmethod
    def write(self, record: str) -> None: ...

    @abstractmethod
    def read(self) -> dict[str, list[str]]:
        """The records, by each place that should have all of them."""

    def crashes(self) -> Iterator[tuple[str, Callable[[], None]]]:
        """The steps in which something crashes, with their names."""
        for service in self.crashed:
            yield f"crash-{service}", partial(self.crash, self.project.first(service))

    def crash(self, victim: Container) -> None:
        victim.send(signal.SIGKILL)
        eventually(lambda: expect(victim not in self.project.containers(), f"{victim} survived its crash"))
