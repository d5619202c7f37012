"""Remembers which stages passed when they last ran, so that a run can be resumed."""

import subprocess
from collections.abc import Iterable
from datetime import UTC, datetime
from pathlib import Path


def describe_checkout(root: Path) -> str:
    """The commit, marked if files have changed since."""
    command = ["git", "describe", "--always", "--dirty", "--exclude=*"]
    try:
        return subprocess.run(command, cwd=root, capture_output=True, text=True, check=True).stdout.strip()
    except (FileNotFoundError, subprocess.CalledProcessError):
        return "an unknown commit"


class Passes:
    """A file for each stage, so that runs side by side do not overwrite each other's results.

    >>> import tempfile
    >>> with tempfile.TemporaryDirectory() as directory:
    ...     first = Passes(Path(directory, "passed"), "abc")
    ...     first.record("a", 3)
    ...     first.record("b", 4)
    ...     second = Passes(Path(directory, "passed"), "def")
    ...     second.forget(["b", "c"])
    ...     second.earlier(["a", "b", "c"])  # doctest: +ELLIPSIS
    {'a': 'passed on ... UTC at abc (3 s)'}
    """

    def __init__(self, directory: Path, checkout: str) -> None:
        self.directory = directory
        self.checkout = checkout
        directory.mkdir(parents=True, exist_ok=True)

    def earlier(self, names: Iterable[str]) -> dict[str, str]:
        """When and at which commit those of the stages passed that did."""
        files = (self.directory / name for name in names)
        return {file.name: file.read_text().strip() for file in files if file.exists()}

    def record(self, name: str, seconds: int) -> None:
        now = datetime.now(UTC)
        (self.directory / name).write_text(f"passed on {now:%Y-%m-%d %H:%M} UTC at {self.checkout} ({seconds} s)\n")

    def forget(self, names: Iterable[str]) -> None:
        for name in names:
            (self.directory / name).unlink(missing_ok=True)
