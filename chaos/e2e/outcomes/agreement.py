"""Compares the stack's status with what a visitor gets, every second."""

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from e2e.harness.visitor import Visitor
from e2e.outcomes import application

INTERVAL = 1.0
# A status is compared with the requests that began in this time before it.
WINDOW = 2.0


@dataclass(frozen=True)
class Disagreement:
    seconds: float = 0
    what: str = "nothing"


def contradiction(health: str, failed: int, total: int) -> str:
    """Empty if the status fits the requests."""
    if health == "unknown":
        return "there is no status"
    if health == "healthy" and failed:
        return "the stack is healthy while requests fail"
    if health != "down" and 0 < total == failed:
        return f"the stack is {health} while every request fails"
    if health == "down" and total and not failed:
        return "the stack is down while every request succeeds"
    return ""


class Comparison:
    def __init__(self, visitor: Visitor) -> None:
        self.visitor = visitor
        self.statuses: list[tuple[float, str]] = []

    @contextmanager
    def running(self) -> Iterator[None]:
        stopped = threading.Event()

        def ask() -> None:
            due = time.monotonic()
            while not stopped.wait(due - time.monotonic()):
                due = time.monotonic() + INTERVAL
                health = application.health()
                self.statuses.append((time.monotonic(), health))

        asking = threading.Thread(target=ask)
        asking.start()
        try:
            yield
        finally:
            stopped.set()
            asking.join()

    def longest_disagreement(self) -> Disagreement:
        """Counts from the last status that agreed."""
        longest = Disagreement()
        agreed_at = self.statuses[0][0]
        for at, health in self.statuses:
            requests = [one for one in self.visitor.done if at - WINDOW <= one.began <= at]
            what = contradiction(health, sum(bool(one.error) for one in requests), len(requests))
            if not what:
                agreed_at = at
            elif at - agreed_at > longest.seconds:
                longest = Disagreement(at - agreed_at, what)
        return longest
