"""Debian 13 machines for work by hand. m1 has the address 192.168.77.11, m2 has .12, and so on."""

import argparse
import os
import sys
from pathlib import Path

from e2e.harness.checks import Failure
from e2e.machines.lab import Lab
from e2e.machines.machine import Machine


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="chaos/drill.sh lab", description=__doc__)
    parser.add_argument("lab", help="a name; labs are independent of each other")
    commands = parser.add_subparsers(dest="command", required=True)
    up = commands.add_parser("up", help="start a machine of each given kind")
    up.add_argument("kinds", nargs="+", choices=["bare", "docker26", "docker28"])
    up.add_argument("--laptop", action="store_true", help="add a machine named laptop, with an SSH key for the others")
    up.add_argument("--bind", action="append", type=Path, default=[], help="show a host directory, read-only")
    ssh = commands.add_parser("ssh", help="run a command, or a shell, as root")
    ssh.add_argument("machine")
    ssh.add_argument("words", nargs=argparse.REMAINDER)
    copy = commands.add_parser("copy", help="copy a file to the same path on every machine")
    copy.add_argument("source", type=Path)
    copy.add_argument("path")
    commands.add_parser("reboot", help="reboot a machine and wait for it").add_argument("machine")
    outside = commands.add_parser("exec", help="run a program of the host on the lab's network")
    outside.add_argument("words", nargs=argparse.REMAINDER)
    commands.add_parser("down", help="delete the lab")
    return parser.parse_args()


def existing(lab: Lab, name: str) -> Machine:
    names = [machine.name for machine in lab.machines()]
    if name not in names:
        raise Failure(f"no machine is named {name}; this lab has: {', '.join(names) or 'none'}")
    return lab.machine(name)


def main() -> None:
    arguments = parse()
    lab = Lab(arguments.lab)
    match arguments.command:
        case "up":
            lab.up(arguments.kinds, arguments.laptop, [path.resolve() for path in arguments.bind])
            for machine in lab.machines():
                print(machine.name, machine.address, machine.root)
        case "ssh":
            os.execvp("nsenter", [*existing(lab, arguments.machine).ssh(), *arguments.words])
        case "copy":
            for machine in lab.machines():
                machine.copy(arguments.source, arguments.path)
        case "reboot":
            existing(lab, arguments.machine).reboot()
        case "exec":
            os.execvp("nsenter", [*lab.enter(), *arguments.words])
        case "down":
            lab.down()


if __name__ == "__main__":
    try:
        main()
    except Failure as failure:
        sys.exit(f"error: {failure}")
