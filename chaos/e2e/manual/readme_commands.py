"""Types the `console` commands under "Try it" in the README on an empty host of the test bed.

Each must exit as the README says, and print the lines that it shows, at the first attempt.
"""

import shlex
import signal
import subprocess

from e2e.harness.bed import BED, HOSTS, TIMEOUT, run, until
from e2e.harness.checks import Failure, exit_on_failure, expect, expect_equal, passed
from e2e.harness.commands import run_command
from e2e.harness.paths import ROOT
from e2e.manual.page import Command, instructions
from e2e.manual.readme import IMAGES, README

[HOST] = HOSTS


def in_checkout(line: str) -> list[str]:
    """A shell on the host that runs the line, and prints its errors with its output."""
    return ["on", HOST, "sh", "-ec", f"exec 2>&1; cd {shlex.quote(str(ROOT))}; {line}"]


def start_dev(command: Command) -> subprocess.Popen[bytes]:
    """Returns once it has told the reader to go on."""
    log = BED / "dev.log"
    with log.open("w") as file:
        dev = subprocess.Popen(in_checkout(f"exec {command.line}"), stdin=subprocess.DEVNULL, stdout=file)

    def is_ready() -> bool:
        expect(dev.poll() is None, f"`{command.line}` exited with {dev.returncode}:\n{log.read_text()}")
        return "Press Ctrl-C" in log.read_text()

    until("the development cluster to be ready", is_ready)
    return dev


def stop_dev(dev: subprocess.Popen[bytes]) -> None:
    dev.send_signal(signal.SIGINT)
    until("the development cluster to exit", lambda: dev.poll() is not None)
    expect_equal("the exit status after Ctrl-C", dev.returncode, 0)
    expect_equal("the containers after Ctrl-C", run("on", HOST, "docker", "ps", "--all", "--quiet").split(), [])


def type_in(command: Command) -> None:
    done = run_command(in_checkout(command.line), TIMEOUT)
    print(done.output, end="", flush=True)
    if deviation := command.deviation(done.status, done.output):
        raise Failure(deviation)


def main() -> None:
    for public, local in IMAGES.items():
        run("on", HOST, "docker", "tag", local, public)
    started = []
    for instruction in instructions(README["try-it"]):
        if not isinstance(instruction, Command):
            raise Failure(f"the drill cannot follow {instruction}")
        print(f"$ {instruction.line}", flush=True)
        if instruction.starts_dev:
            started.append(start_dev(instruction))
        else:
            type_in(instruction)
    expect(started, 'the README starts no development cluster under "Try it"')
    for dev in started:
        stop_dev(dev)
    passed("the README's commands work as shown")


if __name__ == "__main__":
    with exit_on_failure():
        main()
