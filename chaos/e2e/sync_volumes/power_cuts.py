"""Cuts the power of PostgreSQL's machine, and measures the outage and the lost writes with each kind of standby copy."""

import argparse
import random
import time
from dataclasses import dataclass
from statistics import median
from typing import Any

from e2e.harness.checks import exit_on_failure
from e2e.harness.kernels.bed import Bed, add_bed_option, enter, slowly
from e2e.sync_volumes.clients import Client
from e2e.sync_volumes.databases import POSTGRES
from e2e.sync_volumes.stack import SYNCHRONOUS, Stack, remove_leftovers

COPIES: dict[str, dict[str, Any]] = {"asynchronous": {"survive": "node-loss"}, "synchronous": SYNCHRONOUS}
# The default interval of an asynchronous copy's updates.
UPDATE_SECONDS = 10


@dataclass(frozen=True)
class Result:
    outage: float
    lost_writes: int
    # The age, at the cut, of the oldest write that is lost.
    lost_seconds: float

    def __str__(self) -> str:
        return f"next write after {self.outage:.1f} s, {self.lost_writes} writes of {self.lost_seconds:.1f} s lost"


def cut_power(stack: Stack) -> Result:
    """The machine holds the leader too."""
    bed = stack.bed
    bed.until_healthy()
    slowly.retry(stack.report)
    primary = stack.primary()
    bed.make_leader(primary)
    client = Client(bed, POSTGRES)
    with client.running():
        # The client has written for a whole interval, and the cut is not in step with the updates.
        time.sleep(random.uniform(UPDATE_SECONDS, 2 * UPDATE_SECONDS))
        cut = time.monotonic()
        primary.cut_power()
        client.until_steady()
        outage = client.longest_gap(cut)
        lost = client.lost_writes()
    bed.heal()
    oldest = min((write.acknowledged for write in lost), default=cut)
    return Result(outage, len(lost), cut - oldest)


def measure(bed: Bed, copy: str, rounds: int) -> None:
    remove_leftovers(bed)
    stack = Stack(bed, (POSTGRES,), copy)
    stack.protect(COPIES[copy])
    stack.up()
    results = []
    for _ in range(rounds):
        results.append(cut_power(stack))
        print(f"  {copy}: {results[-1]}", flush=True)
    outage = median(result.outage for result in results)
    lost = median(result.lost_seconds for result in results)
    print(f"{copy} copy, medians: next write after {outage:.1f} s, writes of {lost:.1f} s lost", flush=True)
    bed.until_healthy()


def main() -> None:
    parser = argparse.ArgumentParser(prog="chaos/drill.sh data-bench", description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--copies", nargs="+", choices=COPIES, default=list(COPIES))
    add_bed_option(parser)
    options = parser.parse_args()
    bed = enter(options.bed)
    for copy in options.copies:
        measure(bed, copy, options.rounds)


if __name__ == "__main__":
    with exit_on_failure():
        main()
