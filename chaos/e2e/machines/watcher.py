"""Records the command lines of the machines' processes, as any local user could read them."""

import contextlib
import threading
from pathlib import Path
from typing import Self

from e2e.machines.machine import Machine

INTERVAL = 0.25


class CommandLines(threading.Thread):
    """Samples for the duration of a `with` block."""

    def __init__(self, machines: list[Machine]) -> None:
        super().__init__(daemon=True)
        self.machines = machines
        self.stopping = threading.Event()
        self.seen: set[str] = set()

    def run(self) -> None:
        while not self.stopping.wait(INTERVAL):
            for machine in self.machines:
                for process in machine.processes():
                    with contextlib.suppress(OSError):
                        words = Path(f"/proc/{process}/cmdline").read_text(errors="replace")
                        self.seen.add(f"{machine.name}: {words.replace(chr(0), ' ')}")

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *exception: object) -> None:
        self.stopping.set()
        self.join()
