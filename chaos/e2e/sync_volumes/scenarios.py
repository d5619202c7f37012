"""Runs the scenarios of a drill, all or by name."""

import argparse
import time
from collections.abc import Callable, Mapping
from typing import TypeVar

from e2e.harness.checks import Failure, expect, passed
from e2e.harness.kernels.bed import Bed, add_bed_option
from e2e.sync_volumes import by_hand, changes, filler, surroundings
from e2e.sync_volumes.stack import remove_leftovers

# What a scenario works on.
Subject = TypeVar("Subject")
Scenarios = Mapping[str, Callable[[Subject], None]]


def parser(stage: str, description: str, scenarios: Scenarios[Subject]) -> argparse.ArgumentParser:
    def known(name: str) -> str:
        if name not in scenarios:
            raise argparse.ArgumentTypeError(f"unknown scenario '{name}'")
        return name

    listing = "\n".join(f"  {name:24}{scenario.__doc__}" for name, scenario in scenarios.items())
    parser = argparse.ArgumentParser(
        prog=f"chaos/drill.sh {stage}",
        description=description,
        epilog=f"scenarios:\n{listing}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("scenarios", nargs="*", type=known, metavar="SCENARIO", help="the default is all")
    parser.add_argument("--keep-going", action="store_true", help="run the other scenarios after a failure")
    add_bed_option(parser)
    return parser


def reset(bed: Bed) -> Bed:
    """Undoes what any scenario may have left."""
    bed.repair()
    filler.remove(bed)
    surroundings.restore_tools(bed)
    remove_leftovers(bed)
    changes.remove_docker_project(bed)
    by_hand.remove(bed)
    changes.until_no_resources(bed)
    return bed


def run(bed: Bed, options: argparse.Namespace, scenarios: Scenarios[Subject], prepare: Callable[[], Subject]) -> None:
    """Nothing cleans up after the last scenario, so that a kept bed shows a failure as it was."""
    failed = []
    for name in options.scenarios or scenarios:
        subject = prepare()
        bed.note(f"scenario {name}")
        print(f"{time.strftime('%T', time.gmtime())} {name}: {scenarios[name].__doc__}", flush=True)
        began = time.monotonic()
        try:
            scenarios[name](subject)
        except Failure as failure:
            if not options.keep_going:
                raise
            print(f"✗ {name}: {failure}", flush=True)
            failed.append(name)
        else:
            passed(f"{name} passed in {time.monotonic() - began:.0f} s")
    expect(not failed, f"these scenarios failed: {' '.join(failed)}")
