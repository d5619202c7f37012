"""Applies each fault to each of three managers in turn, behind the shipped HAProxy configuration and under grpcio.

Writes succeed again within 10 s, and none that was acknowledged is lost. No container restarts, and no sound store is
set aside.
"""

import argparse
import time

from e2e.harness.bed import BED, MANAGERS
from e2e.harness.checks import Failure, exit_on_failure, expect, passed
from e2e.harness.engines import containers
from e2e.harness.wait import Wait
from e2e.managers import cluster, hosts
from e2e.managers.clients import Clients, stored_jobs
from e2e.managers.faults import FAULTS, LIMIT, PATIENCE, SHARED, Step

ROLES = ("leader", "follower")


def plan(faults: list[str], managers: list[str], role: str | None) -> list[tuple[str, str, str]]:
    """The roles alternate, so every fault hits both."""
    return [
        (fault, manager, role or ROLES[(list(FAULTS).index(fault) + MANAGERS.index(manager)) % 2])
        for fault in faults
        for manager in (managers[:1] if fault in SHARED else managers)
    ]


def lost_writes(writes: set[str], selector: str = "") -> list[str]:
    lost = {manager: sorted(writes - stored_jobs(manager, selector)) for manager in MANAGERS}
    return [
        f"{manager} lacks {len(names)} acknowledged writes: {names[:5]}" for manager, names in lost.items() if names
    ]


def check_clients(step: Step) -> set[str]:
    """Returns the writes that must last."""
    step.check(step.clients.are_served(PATIENCE), "a client's writes do not succeed after the fault")
    anyone, worst = step.clients.gaps()
    step.remarks.insert(0, f"no write for {anyone:.1f} s, for one client {worst:.1f} s")
    step.check(worst <= LIMIT, f"a client could not write for more than {LIMIT} s")
    writes = step.clients.acknowledged() if step.preserved is None else step.preserved
    step.problems += lost_writes(writes, step.clients.selector)
    for manager, client in step.clients.clients.items():
        Wait(PATIENCE).comes_true(lambda: writes <= set(client.watched), PATIENCE)  # noqa: B023
        wrong = sorted(name for name in writes if client.watched[name] != 1)
        step.check(not wrong, f"the watch that began at {manager} missed or repeated {wrong[:5]}")
        step.check(client.reads, f"no read succeeded for the client that began at {manager}")
        step.check(not client.unread & writes, f"reads missed the writes {sorted(client.unread)[:5]}")
    return writes


def run_step(fault: str, manager: str, role: str) -> tuple[Step, set[str]]:
    running = containers()
    expect(running, "no container is running")
    set_aside = hosts.stores_set_aside()
    step = Step(manager, role == "leader", Clients(f"{fault}-{manager}"))
    try:
        step.begin()
        try:
            FAULTS[fault](step)
        except Failure as failure:
            step.problems.append(str(failure))
        cluster.until_whole()
        writes = check_clients(step)
    finally:
        step.clients.stop()
    changed = sorted(running ^ containers())
    step.check(not changed, f"containers stopped or started: {changed}")
    emptied = sorted(store.partition("/")[0] for store in hosts.stores_set_aside() - set_aside)
    step.check(emptied == step.rolled_back.split(), f"the managers that set a store aside are {emptied}")
    return step, writes


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--faults", nargs="+", choices=list(FAULTS), default=list(FAULTS))
    parser.add_argument("--managers", nargs="+", choices=MANAGERS, default=MANAGERS)
    parser.add_argument("--role", choices=ROLES, help="the manager's role when the fault hits [default: alternating]")
    parser.add_argument("--keep-going", action="store_true", help="continue after a failed step")
    options = parser.parse_args()
    cluster.set_up()
    kept: set[str] = set()
    failed = []
    for fault, manager, role in plan(options.faults, options.managers, options.role):
        title = fault if fault in SHARED else f"{fault} on the {role} {manager}"
        began = time.strftime("%T", time.gmtime())
        try:
            step, writes = run_step(fault, manager, role)
        except Failure as failure:
            raise Failure(f"{title}, from {began} UTC: {failure}\n{cluster.status()}the logs are in {BED}") from None
        kept |= writes
        summary = f"{title}: {'; '.join(step.remarks)}"
        if not step.problems:
            passed(summary)
            continue
        print(f"✗ {summary}; from {began} UTC", *step.problems, sep="\n  ")
        for origin, client in step.clients.clients.items():
            for error, times in client.errors.most_common(4):
                print(f"    the client that began at {origin}, {times} times: {error}")
        failed.append(title)
        if not options.keep_going:
            break
    failed += lost_writes(kept)
    expect(not failed, f"failed: {', '.join(failed)}; the logs are in {BED}")
    passed(f"every manager has all {len(kept)} acknowledged writes")


if __name__ == "__main__":
    with exit_on_failure():
        main()
