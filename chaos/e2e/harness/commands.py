"""Running a command to its end."""

import shlex
import subprocess
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from e2e.harness.checks import Failure


@dataclass(frozen=True)
class Outcome:
    """A finished command."""

    command: str
    status: int
    stdout: str
    stderr: str

    @property
    def succeeded(self) -> bool:
        return self.status == 0

    @property
    def output(self) -> str:
        return self.stdout + self.stderr

    def checked(self) -> "Outcome":
        if not self.succeeded:
            raise Failure(f"{self.command} exited with {self.status}:\n{self.output.strip()}")
        return self

    def warns(self, *words: str) -> bool:
        """Whether the output has a warning, and all these words."""
        output = self.output.lower()
        return all(word.lower() in output for word in ("warning", *words))


def run_command(
    words: Sequence[str | Path],
    seconds: float | None,
    *,
    stdin: str | None = None,
    environment: Mapping[str, str] | None = None,
    directory: Path | None = None,
) -> Outcome:
    """Fails if the command takes longer than `seconds`. The caller judges its status."""
    command = shlex.join(map(str, words))
    try:
        done = subprocess.run(
            words,
            input=stdin,
            stdin=subprocess.DEVNULL if stdin is None else None,
            capture_output=True,
            encoding="utf-8",
            errors="replace",
            env=environment,
            cwd=directory,
            timeout=seconds,
            check=False,
        )
    except subprocess.TimeoutExpired as expired:
        printed = (expired.stderr or b"").decode(errors="replace")
        raise Failure(f"{command} did not finish within {seconds} s:\n{printed}") from expired
    return Outcome(command, done.returncode, done.stdout, done.stderr)
