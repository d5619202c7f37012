"""The process tasks of the `upgrade-stack` drill, which come from job files."""

import json
import time
from contextlib import suppress
from pathlib import Path

from e2e.application.upgrade_data import Command
from e2e.harness.bed import BED, HOSTS, until
from e2e.harness.checks import expect, expect_equal, passed

NAME = "standing"
FILE = BED / f"{NAME}.json"
# The last argument identifies the processes, also for the bed's clean-up. Without `exit`, the shell may become `sleep`.
ARGUMENTS = ["-c", "sleep 1d; exit", str(BED / NAME)]


def job_file(name: str, **fields: object) -> str:
    return json.dumps({"apiVersion": "quorate/v1", "name": name, "runtime": "process", **fields})


def pids() -> set[int]:
    """The processes of the standing job, without asking Quorate. All hosts share a PID namespace."""
    found = set()
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            words = (process / "cmdline").read_text(errors="replace").split("\0")[:-1]
            if words[1:] == ARGUMENTS:
                found.add(int(process.name))
    return found


def deploy(old: Command) -> None:
    FILE.write_text(job_file(NAME, type="global", command=["/bin/sh", *ARGUMENTS], stop={"signal": "SIGKILL"}))
    old("run", FILE)
    until("a process on every host", lambda: len(pids()) == len(HOSTS))


def expect_unchanged(cli: Command) -> None:
    response = json.loads(cli("run", "-d", FILE, "-o", "json"))
    expect(response["unchanged"], f"the same job file changed the job: {response}")


def run_everywhere(cli: Command) -> None:
    """Runs a process to its end on every host."""
    name = f"roll-call-{time.monotonic_ns()}"
    cli("run", "-", "--format", "json", stdin=job_file(name, type="global-batch", command=["true"]))
    tasks = json.loads(cli("ps", "--all", name, "-o", "json"))["tasks"]
    expect_equal("the hosts that ran a new task", sorted({task["node"] for task in tasks}), HOSTS)


def stop(new: Command) -> None:
    new("stop", NAME, "--purge", "--yes")
    until("the processes to end", lambda: not pids())
    passed("The new agents stop the processes that the old ones started")
