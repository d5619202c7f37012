"""Follows the README's first commands and the tutorial on Debian machines, with default timers.

The tutorial is docs/start/getting-started.md and then docs/start/three-machines.md. Each section with instructions is a
step. A command must exit as the page says, and print the lines that it shows.
"""

import time
from dataclasses import dataclass
from functools import partial

from e2e.harness.checks import Failure, expect, passed
from e2e.harness.paths import ROOT
from e2e.machines import outside
from e2e.machines.fleet import Client
from e2e.machines.lab import Lab
from e2e.machines.machine import host, until
from e2e.machines.steps import run_steps
from e2e.machines.traffic import enter
from e2e.manual import surroundings
from e2e.manual.page import Action, Command, Edit, instructions, sections
from e2e.manual.readme import README

PAGES = [(ROOT / "docs/start" / name).read_text() for name in ("getting-started.md", "three-machines.md")]
# Each command has its own shell, so the working directory is kept in this file on the laptop.
DIRECTORY_FILE = "/root/directory"


def substituted(text: str) -> str:
    for public, local in surroundings.SUBSTITUTIONS.items():
        text = text.replace(public, local)
    return text


@dataclass(frozen=True)
class Reader(Client):
    lab: Lab

    def follow(self, markdown: str) -> None:
        for instruction in instructions(markdown):
            match instruction:
                case Command(starts_dev=True):
                    self.start_dev()
                case Command():
                    self.run(instruction)
                case Edit():
                    self.edit(instruction)
                case Action("stop dev"):
                    self.stop_dev()
                case Action("go to the checkout"):
                    self.go_to_checkout()
                case Action("point the name at the floating address"):
                    surroundings.point_site_at(self.client, surroundings.FLOATING)
                case Action("pull the plug"):
                    self.pull_plug()
                case Action("power on"):
                    self.power_on()
                case _:
                    raise Failure(f"the drill cannot follow {instruction}")

    def run(self, command: Command) -> None:
        variables = " ".join(f"{name}={value}" for name, value in surroundings.ENVIRONMENT.items())
        prelude = f"exec 2>&1; export {variables}; cd $(cat {DIRECTORY_FILE})"
        print(f"$ {command.line}", flush=True)
        began = time.monotonic()
        status, printed = self.client.attempt(f"{prelude}; {substituted(command.line)}\npwd >{DIRECTORY_FILE}", 600)
        print(f"{printed}\n({time.monotonic() - began:.0f} s)".lstrip(), flush=True)
        fault = Command(command.line, substituted(command.shown)).deviation(status, printed)
        expect(not fault, str(fault))

    def edit(self, edit: Edit) -> None:
        file = f"$(cat {DIRECTORY_FILE})/compose.yaml"
        text = self.client.run(f"cat {file}") + "\n"
        expect(text.count(edit.old) == 1, f"the Compose file should have these lines once:\n{edit.old}")
        self.client.run(f"cat >{file}", stdin=text.replace(edit.old, substituted(edit.new)).encode())

    def go_to_checkout(self) -> None:
        self.client.write(DIRECTORY_FILE, surroundings.CHECKOUT)

    def start_dev(self) -> None:
        """Runs it as a user who has only the group that the README names."""
        self.client.run(
            "systemd-run --unit dev --uid guest -p SupplementaryGroups=docker -p KillMode=mixed quorate dev"
        )
        until("the development cluster is ready", lambda: self.document("node ls").get("nodes"))

    def stop_dev(self) -> None:
        self.client.run("systemctl stop dev")

    def pull_plug(self) -> None:
        """Takes the database's machine, once its last write is older than the loss that `check` states."""
        report = self.document("compose -p counter check")
        time.sleep(float(report["maxLostWrites"].removesuffix("s")))
        [task] = self.running("counter-db")
        # The cable goes first, because the kernel would close the connections of killed processes.
        host("ip", "-n", self.lab.namespace, "link", "delete", task["node"])
        self.lab.machine(task["node"]).kill()
        passed(f"{task['node']} has lost power; `check` stated an interruption of {report['maxInterruption']}")

    def power_on(self) -> None:
        [machine] = [machine for machine in self.lab.machines() if not machine.processes()]
        machine.start()
        machine.await_boot()
        until(f"{machine.name} is ready", lambda: machine.name in self.quorate("node ls -q --filter status=ready"), 120)
        check = "compose -p counter check --strict"
        until(f"the stack is protected again with {machine.name}", lambda: self.quorate(check), 300, interval=3)


def set_up(lab: Lab) -> Reader:
    reader = Reader(lab.machine("laptop"), lab)
    if not lab.directory.exists():
        surroundings.create(lab)
        reader.go_to_checkout()
    enter(lab.namespace)
    outside.serve_s3(lab.directory / "s3")
    return reader


def readme(reader: Reader) -> None:
    """Runs its first commands. Those for a cluster must be the tutorial's, which the other steps run."""
    reader.follow(README["try-it"])
    reader.stop_dev()
    in_tutorial = [instruction for page in PAGES for instruction in instructions(page)]
    for instruction in instructions(README["pull-any-plug"]):
        expect(instruction in in_tutorial, f"the README differs from the tutorial in {instruction}")


if __name__ == "__main__":
    steps = {
        name: partial(Reader.follow, markdown=text)
        for page in PAGES
        for name, text in sections(page).items()
        if any(instructions(text))
    }
    run_steps("getting-started", "manual", set_up, {"readme": readme, **steps})
