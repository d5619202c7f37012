"""What the machine drill and the VM drill share: options, packages, and running named steps."""

import argparse
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TypeVar

from e2e.harness.checks import Failure, expect
from e2e.harness.paths import ROOT
from e2e.machines.lab import HOME, Lab
from e2e.machines.machine import HERE

T = TypeVar("T")
INSTALL_PAGE = ROOT / "docs/start/install.md"


def packages(which: str) -> Path:
    """The directory with the `current` or the `released` packages."""
    directory = HOME / "packages" / which
    built = subprocess.run([HERE / "packages.sh", directory, which], check=False)
    expect(built.returncode == 0, f"the {which} packages could not be built")
    return directory


def test_image() -> bytes:
    """quorate-test/busybox:1, which chaos/drill.sh has saved."""
    return (HOME / "busybox.tar").read_bytes()


def parse(name: str, default_lab: str, steps: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog=f"chaos/drill.sh {name}")
    parser.add_argument("steps", nargs="*", metavar="STEP", help=f"by default all of: {', '.join(steps)}")
    parser.add_argument("--lab", default=default_lab, help="the lab's name, for `chaos/drill.sh lab NAME`")
    parser.add_argument("--keep", action="store_true", help="leave the machines running, and use them if they are")
    parser.add_argument("--keep-going", action="store_true", help="continue after a failed step")
    arguments = parser.parse_args()
    if unknown := set(arguments.steps) - set(steps):
        parser.error(f"unknown steps: {', '.join(sorted(unknown))}; use any of: {', '.join(steps)}")
    return arguments


def save_journals(lab: Lab) -> Path:
    directory = HOME / "failures" / lab.directory.name
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    for machine in lab.machines():
        shutil.copy(machine.directory / "console", directory / f"{machine.name}.console")
        try:
            journal = machine.run("journalctl --output short-precise --lines 20000", seconds=120)
        except Failure as failure:
            journal = str(failure)
        (directory / f"{machine.name}.journal").write_text(journal)
    return directory


def run_steps(
    name: str, default_lab: str, prepare: Callable[[Lab], T], steps: Mapping[str, Callable[[T], None]]
) -> None:
    """Runs the steps that the command line selects, in the order of `steps`, on what `prepare` returns."""
    arguments = parse(name, default_lab, list(steps))
    lab = Lab(arguments.lab)
    failed = []
    try:
        if not arguments.keep:
            lab.down()
        subject = prepare(lab)
        for step in (step for step in steps if step in arguments.steps or not arguments.steps):
            print(f"── {step}", flush=True)
            began = time.monotonic()
            try:
                steps[step](subject)
            except Failure as failure:
                failed.append(step)
                print(f"✗ {failure}\nlogs: {save_journals(lab)}", flush=True)
                if not arguments.keep_going:
                    break
            print(f"   {time.monotonic() - began:.0f} s", flush=True)
    except Failure as failure:
        sys.exit(f"error: {failure}\nlogs: {save_journals(lab)}")
    finally:
        if not arguments.keep:
            lab.down()
    if failed:
        sys.exit(f"error: these steps failed: {' '.join(failed)}")
