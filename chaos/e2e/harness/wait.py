"""Waiting for a condition."""

import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import TypeVar

from e2e.harness.checks import Failure

T = TypeVar("T")


@dataclass(frozen=True)
class Wait:
    """How long and how often a drill asks. A single wait may override both."""

    seconds: float
    interval: float = 0.2
    # The errors that mean "not yet". Any other ends the wait.
    tolerated: tuple[type[Exception], ...] = ()

    def until(
        self, what: str, condition: Callable[[], T | None], seconds: float | None = None, interval: float | None = None
    ) -> T:
        """Returns the condition's first true value, or fails."""
        limit = self.seconds if seconds is None else seconds
        pause = self.interval if interval is None else interval
        value, error = self._poll(condition, limit, pause)
        if value:
            return value
        cause = f"; last error: {error}" if error else ""
        raise Failure(f"timed out after {limit:.0f} s of waiting: {what}{cause}")

    def comes_true(self, condition: Callable[[], object], seconds: float) -> bool:
        value, _ = self._poll(condition, seconds, self.interval)
        return bool(value)

    def retry(self, check: Callable[[], T]) -> T:
        """Repeats a check until it raises no tolerated error, and returns its result, even a false one."""
        [result] = self.until("a check", lambda: [check()])
        return result

    def _poll(
        self, condition: Callable[[], T | None], seconds: float, interval: float
    ) -> tuple[T | None, Exception | None]:
        """The first true value, or else the last tolerated error."""
        deadline = time.monotonic() + seconds
        last_error = None
        while True:
            try:
                if value := condition():
                    return value, None
            except self.tolerated as error:
                last_error = error
            if time.monotonic() > deadline:
                return None, last_error
            time.sleep(interval)
