"""Takes synchronous volumes through their life. Each scenario has a new stack, and can run alone."""

import argparse
import time

from e2e.harness.checks import Failure, exit_on_failure, expect, passed
from e2e.harness.kernels.bed import Bed, add_bed_option, enter
from e2e.sync_volumes import by_hand, changes, failures, surroundings
from e2e.sync_volumes.stack import remove_leftovers

SCENARIOS = {
    "convert": changes.convert,
    "interrupted-conversion": changes.interrupted_conversion,
    "takeover": changes.takeover,
    "backup": changes.backup,
    "export": changes.export,
    "grow": changes.grow,
    "grow-unsized": changes.grow_unsized,
    "move": changes.move,
    "drain": changes.drain,
    "unsynced": failures.unsynced,
    "replace-standby": failures.replace_standby,
    "interrupted-catch-up": failures.interrupted_catch_up,
    "unseen-failure": failures.unseen_failure,
    "no-quorum": failures.no_quorum,
    "agent-restart": failures.agent_restart,
    "full-primary": failures.full_primary,
    "full-standby": failures.full_standby,
    "closed-port": surroundings.closed_port,
    "foreign-resource": surroundings.foreign_resource,
    "no-tools": surroundings.no_tools,
    "too-few-machines": surroundings.too_few_machines,
}


def reset(bed: Bed) -> None:
    """Undoes what any scenario may have left. It runs before each one, so that a kept bed shows a failure as it was."""
    bed.repair()
    failures.empty_disks(bed)
    surroundings.restore_tools(bed)
    remove_leftovers(bed)
    changes.remove_docker_project(bed)
    by_hand.remove(bed)
    changes.until_no_resources(bed)


def main() -> None:
    listing = "\n".join(f"  {name:24}{scenario.__doc__}" for name, scenario in SCENARIOS.items())
    parser = argparse.ArgumentParser(
        prog="chaos/drill.sh sync-volumes-lifecycle",
        description=__doc__,
        epilog=f"scenarios:\n{listing}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("scenarios", nargs="*", metavar="SCENARIO", help="the default is all")
    parser.add_argument("--keep-going", action="store_true", help="run the other scenarios after a failure")
    add_bed_option(parser)
    options = parser.parse_args()
    if unknown := set(options.scenarios).difference(SCENARIOS):
        parser.error(f"unknown scenarios: {', '.join(sorted(unknown))}")
    bed = enter(options.bed)
    failed = []
    for name in options.scenarios or SCENARIOS:
        reset(bed)
        bed.note(f"scenario {name}")
        print(f"{time.strftime('%T', time.gmtime())} {name}: {SCENARIOS[name].__doc__}", flush=True)
        began = time.monotonic()
        try:
            SCENARIOS[name](bed)
        except Failure as failure:
            if not options.keep_going:
                raise
            print(f"✗ {name}: {failure}", flush=True)
            failed.append(name)
        else:
            passed(f"{name} passed in {time.monotonic() - began:.0f} s")
    expect(not failed, f"these scenarios failed: {' '.join(failed)}")


if __name__ == "__main__":
    with exit_on_failure():
        main()
