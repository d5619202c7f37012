"""PostgreSQL and SQLite on a synchronous volume lose no acknowledged write in seeded faults, and return by themselves."""

import argparse
import time
from collections import defaultdict
from collections.abc import Iterator
from itertools import islice
from random import Random
from statistics import median
from typing import Any

from e2e.harness.checks import exit_on_failure, expect, expect_equal, passed
from e2e.harness.kernels.bed import add_bed_option, enter, slowly
from e2e.harness.kernels.machine import Machine
from e2e.harness.wait import Wait
from e2e.sync_volumes.clients import INTERVAL
from e2e.sync_volumes.databases import POSTGRES, SQLITE
from e2e.sync_volumes.engine_log import starts_of
from e2e.sync_volumes.faults import KINDS, STALL_SECONDS, Fault, Scene
from e2e.sync_volumes.stack import IN_SYNC, Roles, Stack, remove_leftovers

# Even a fault that seems harmless lasts for two leases, so that its late effects show.
SHORTEST_FAULT_SECONDS = 10
# A fault ends after this time even if the databases have not returned.
LONGEST_FAULT_SECONDS = 90
# Several times what a promotion takes.
NO_PROMOTION_SECONDS = 25

START = "from the primary's power cut to the start request"
START_WITH_LEADER = f"{START}, when it held the leader"
OUTAGE = "whole outage after the primary's power cut"
STALL = "stall after the standby's power cut"
STALL_WITH_LEADER = f"{STALL}, when it held the leader"
STALL_IN_CATCH_UP = f"{STALL}, while it caught up"
TARGET_SECONDS = {START: 8, START_WITH_LEADER: 8} | dict.fromkeys(
    (STALL, STALL_WITH_LEADER, STALL_IN_CATCH_UP), STALL_SECONDS
)
START_FIGURES = {"primary": START, "leading-primary": START_WITH_LEADER}
GAP_FIGURES = {
    "primary": OUTAGE,
    "leading-primary": OUTAGE,
    "standby": STALL,
    "catch-up-standby": STALL_IN_CATCH_UP,
    "leading-standby": STALL_WITH_LEADER,
}

wait = Wait(LONGEST_FAULT_SECONDS)


def shuffled_rounds(kinds: list[str], random: Random) -> Iterator[str]:
    """Each kind comes once before any comes again."""
    while True:
        yield from random.sample(kinds, k=len(kinds))


def stated_outages(report: Any, lost: Machine | None) -> dict[str, float]:
    """The seconds that `check` has stated for the loss of that machine, by service."""
    scenarios = [scenario for scenario in report["scenarios"] if lost and scenario["name"] == lost.name]
    impacts = [impact for scenario in scenarios for impact in scenario.get("impacts", [])]
    seconds = {impact["service"]: float(impact.get("interruption", "0s").removesuffix("s")) for impact in impacts}
    return {service: stated for service, stated in seconds.items() if stated}


class Drill:
    """A lost write, a stale read or a database that stays down ends it. A late return fails it at its end."""

    def __init__(self, stack: Stack, random: Random) -> None:
        self.stack = stack
        self.random = random
        self.figures: dict[str, list[float]] = defaultdict(list)
        self.late: list[str] = []

    def run(self, number: int, kind: str) -> None:
        stack = self.stack
        roles = stack.until_protected()
        report = slowly.retry(stack.report)
        stack.bed.note(f"fault {number}, {kind}; check states: {report['summary']}")
        fault = KINDS[kind](Scene(stack, roles, self.random))
        stack.bed.note(f"{time.monotonic() - fault.began:.1f} s ago: {fault.description}")
        print(f"{time.strftime('%T', time.gmtime())} {number:2} {kind}: {fault.description}", end="", flush=True)
        try:
            if fault.forbids_writes:
                findings = self.watch_outage(fault, roles)
            else:
                findings = self.watch_recovery(kind, fault, roles, report)
            stack.bed.note("the fault ends")
            healed = time.monotonic()
            stack.bed.heal()
            stack.until_steady()
            stack.until_protected()
            findings.append(f"protected again after {time.monotonic() - healed:.0f} s")
            findings.append(f"longest gap meanwhile {stack.longest_gap(healed):.1f} s")
            stack.expect_nothing_lost()
            print(f"; {'; '.join(findings)}; nothing lost", end="")
        finally:
            print(flush=True)

    def watch_recovery(self, kind: str, fault: Fault, roles: Roles, report: Any) -> list[str]:
        """Lets the fault last until both databases serve again."""
        stack = self.stack

        def is_over() -> bool:
            return time.monotonic() > fault.began + SHORTEST_FAULT_SECONDS and stack.is_steady(fault.began)

        if not wait.comes_true(is_over, LONGEST_FAULT_SECONDS):
            errors = [client.last_error for client in stack.clients]
            expect(fault.lost is None, f"the databases did not return while {fault.lost} was lost: {errors}")
            return [f"down for all {LONGEST_FAULT_SECONDS} s of the fault, about which check states nothing"]

        stated = stated_outages(report, fault.lost)
        if fault.lost == roles.primary:
            expect_equal("the services with a stated outage", set(stated), {client.name for client in stack.clients})
        findings = []
        for client in stack.clients:
            gap = client.longest_gap(fault.began)
            finding = f"{client.name} away {gap:.1f} s"
            if client.name in stated:
                finding += f" (stated {stated[client.name]:.0f})"
                # The database may have been back for one interval before the client asked.
                if gap - INTERVAL > stated[client.name]:
                    finding += " LATE"
                    self.late.append(f"{fault.description}: {finding}")
            findings.append(finding)
        if kind in GAP_FIGURES:
            self.figures[GAP_FIGURES[kind]].append(stack.longest_gap(fault.began))
        if fault.lost == roles.primary:
            delay = self.start_delay(roles.standby, fault)
            findings.append(f"asked to start after {delay:.1f} s")
            if kind in START_FIGURES:
                self.figures[START_FIGURES[kind]].append(delay)
        return findings

    def start_delay(self, successor: Machine, fault: Fault) -> float:
        """The time until the engine had been asked to start both databases."""
        delays = []
        for client in self.stack.clients:
            starts = starts_of(successor, f"{self.stack.name}-{client.name}", fault.began)
            expect(starts, f"{client.name} serves, but the engine of {successor} has logged no request to start it")
            delays.append(min(starts) - fault.began)
        return max(delays)

    def watch_outage(self, fault: Fault, roles: Roles) -> list[str]:
        """While the only complete copy is off, the other must not take over, and the cluster must say so."""
        stack = self.stack
        if not any(machine.is_on for machine in stack.bed.machines):
            return []
        now = time.monotonic()

        def takes_writes() -> bool:
            return any(client.writes_since(now) for client in stack.clients)

        expect(not wait.comes_true(takes_writes, NO_PROMOTION_SECONDS), "a copy that was catching up has taken writes")
        expect_equal("the node of the volume", slowly.retry(stack.primary), roles.primary)
        expect(stack.sync_state() != IN_SYNC, "the status calls an incomplete copy in sync")
        expect(not stack.attempt("check").succeeded, "check passes although the only complete copy is lost")
        return [f"not promoted in {time.monotonic() - fault.began:.0f} s"]

    def print_figures(self) -> None:
        for name, values in sorted(self.figures.items()):
            line = f"{name}: median {median(values):.1f} s, worst {max(values):.1f} s of {len(values)}"
            if target := TARGET_SECONDS.get(name):
                line += f"; the target of {target} s is {'met' if max(values) <= target else 'missed'}"
            print(line)


def main() -> None:
    parser = argparse.ArgumentParser(prog="chaos/drill.sh sync-volumes", description=__doc__)
    parser.add_argument("--faults", type=int, default=30, help="their number")
    parser.add_argument("--seed", type=int, default=1, help="decides their order and victims")
    parser.add_argument("--kinds", nargs="+", choices=KINDS, default=list(KINDS), metavar="KIND", help=", ".join(KINDS))
    add_bed_option(parser)
    options = parser.parse_args()
    bed = enter(options.bed)
    remove_leftovers(bed)
    stack = Stack(bed, (POSTGRES, SQLITE))
    stack.up()
    kinds = islice(shuffled_rounds(options.kinds, Random(options.seed)), options.faults)
    drill = Drill(stack, Random(options.seed))
    try:
        with stack.under_writes():
            for number, kind in enumerate(kinds, start=1):
                drill.run(number, kind)
    finally:
        drill.print_figures()
    [_, sqlite] = stack.clients
    expect_equal("SQLite's integrity", sqlite.query("pragma integrity_check"), ["ok"])
    counts = " and ".join(f"{len(client.writes)} of {client.name}" for client in stack.clients)
    passed(f"after {options.faults} faults with seed {options.seed}, all acknowledged writes are there: {counts}")
    expect(not drill.late, "\n  ".join(["a database returned later than check stated:", *drill.late]))


if __name__ == "__main__":
    with exit_on_failure():
        main()
