"""Keeps a bed of the sync-volumes drills up, for work by hand. The drills run in it with --bed."""

import argparse
import os
import shutil
import signal
import subprocess
from collections.abc import Callable
from itertools import permutations
from pathlib import Path

from e2e.harness.checks import exit_on_failure, expect
from e2e.harness.kernels import namespaces
from e2e.harness.kernels.bed import Bed
from e2e.harness.kernels.machine import Machine
from e2e.harness.wait import Wait

MACHINE_ACTIONS: dict[str, Callable[[Machine], None]] = {
    "off": Machine.cut_power,
    "shut-down": Machine.shut_down,
    "boot": Machine.power_on,
    "freeze": Machine.freeze,
    "thaw": Machine.thaw,
    "stop-node": Machine.stop_node,
    "kill-node": lambda machine: machine.stop_node(signal.SIGKILL),
    "start-node": Machine.start_node,
    "restart-node": Machine.restart_node,
}
USAGE = f"""
  up, down                 create the bed, or end it and delete its directory
  on MACHINE|all SCRIPT    run a script in k1, k2 or k3
  quorate ARGUMENT…        run the CLI
  outside COMMAND…         run a command in the bed's network, where the machines are 10.0.0.1 to 10.0.0.3
  swap EXECUTABLE          use another build, and restart the nodes that are on
  cut MACHINE MACHINE…     cut the links between these machines
  drop SENDER RECEIVER     cut one direction of a link
  heal                     restore all links, and thaw or boot all machines
  ACTION MACHINE…|all      {", ".join(MACHINE_ACTIONS)}

The logs are in DIRECTORY/logs.
"""


def select(bed: Bed, names: list[str]) -> list[Machine]:
    return bed.machines if names == ["all"] else [bed.machine(name) for name in names]


def run_script(machines: list[Machine], script: str) -> int:
    statuses = []
    for machine in machines:
        if len(machines) > 1:
            print(f"--- {machine}")
        done = machine.attempt(script, seconds=600)
        print(done.stdout, end="")
        statuses.append(done.status)
    return max(statuses)


def act(bed: Bed, words: list[str]) -> int:
    match words:
        case ["up"]:
            bed.set_up()
        case ["on", name, *script]:
            return run_script(select(bed, [name]), " ".join(script))
        case ["quorate", *arguments]:
            return subprocess.call([bed.directory / "quorate", *arguments], env=bed.environment)
        case ["outside", *command]:
            return subprocess.call(command)
        case ["swap", executable]:
            bed.provide(Path(executable))
            for machine in bed.machines:
                if machine.is_on:
                    machine.restart_node()
        case ["cut", *names] if len(select(bed, names)) > 1:
            bed.cut_links(permutations(select(bed, names), 2))
        case ["drop", sender, receiver]:
            bed.cut_links([(bed.machine(sender), bed.machine(receiver))])
        case ["heal"]:
            bed.unlimit_links()
            bed.heal()
        case [action, *names] if action in MACHINE_ACTIONS and names:
            for machine in select(bed, names):
                MACHINE_ACTIONS[action](machine)
        case _:
            raise SystemExit(f"use one of:{USAGE}")
    return 0


def take_down(directory: Path) -> None:
    expect((directory / "holder.pid").exists(), f"{directory} is not the directory of a bed")
    if pid := namespaces.holder(directory):
        os.kill(pid, signal.SIGKILL)
        Wait(30).until("the bed to end", lambda: namespaces.holder(directory) is None)
    shutil.rmtree(directory)


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, epilog=f"commands:{USAGE}", formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("directory", type=Path)
    parser.add_argument("command", nargs=argparse.REMAINDER)
    options = parser.parse_args()
    directory = options.directory.resolve()
    if namespaces.current():
        return act(Bed(directory), options.command)
    if options.command == ["down"]:
        take_down(directory)
        return 0
    if options.command == ["up"]:
        expect(not directory.exists(), f"{directory} exists: take that bed down first, or name another directory")
        namespaces.keep(directory)
    return namespaces.run_in_kept(directory)


if __name__ == "__main__":
    with exit_on_failure():
        raise SystemExit(main())
