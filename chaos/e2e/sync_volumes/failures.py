"""Scenarios in which machines, nodes or disks fail under a synchronous volume."""

import re
import signal
import time
from concurrent.futures import ThreadPoolExecutor

from e2e.harness.checks import expect, expect_equal, passed
from e2e.harness.kernels.bed import Bed, slowly
from e2e.harness.kernels.machine import Machine
from e2e.harness.wait import Wait
from e2e.sync_volumes import filler
from e2e.sync_volumes.databases import POSTGRES, SQLITE
from e2e.sync_volumes.engine_log import start_requests
from e2e.sync_volumes.faults import BALLAST_MEBIBYTES, expect_unfinished_catch_up
from e2e.sync_volumes.stack import DIRECTORIES, Roles, Stack

# A write that the application has not synced is safe after this time, since the journal has it and is committed each second.
UNSYNCED_SECONDS = 3
# Six leases, by which every fence that depends on a manager has closed.
NO_QUORUM_SECONDS = 30
# A longer gap between acknowledgements is an outage, and not a busy machine.
HICCUP_SECONDS = 4
FULL_SECONDS = 30


def unsynced(bed: Bed) -> None:
    """Files of every kind of mount survive a power cut, although nothing has synced them."""
    stack = Stack(bed)
    stack.mount_every_kind()
    stack.up()
    roles = stack.until_protected()
    # No database runs, because its syncs would take these files along.
    stack.inside("; ".join(f"echo unsynced >{directory}/note" for directory in DIRECTORIES)).checked()
    # The age of the writes is what is tested.
    time.sleep(UNSYNCED_SECONDS)
    roles.primary.cut_power()
    stack.until_running_on(roles.standby)
    stack.expect_notes("unsynced")


def replace_standby(bed: Bed) -> None:
    """The third machine replaces a standby that stays away, and can then take over."""
    stack = Stack(bed)
    stack.up()
    before = stack.until_protected()
    with stack.under_writes():
        began = time.monotonic()
        before.standby.cut_power()
        stack.until_stale()
        slowly.until("the third machine to have the copy", lambda: stack.roles().standby == before.third)
        passed(f"{before.third} is in sync {time.monotonic() - began:.0f} s after the power cut")
        bed.heal()
        stack.until_protected()
        slowly.until("the old copy to be removed", lambda: "quorate-" not in before.standby.run("drbdsetup show all"))
        stack.fail_over()


def received_mebibytes(machine: Machine) -> int:
    """What its only DRBD device has got from the peer since it was attached."""
    return sum(int(kibibytes) for kibibytes in re.findall(r" nr:(\d+)", machine.run("cat /proc/drbd"))) // 1024


def until_partly_caught_up(standby: Machine) -> None:
    Wait(300, interval=0.1).until("the catch-up to begin", lambda: received_mebibytes(standby) > BALLAST_MEBIBYTES // 8)


def interrupted_catch_up(bed: Bed) -> None:
    """A standby that loses power while it catches up has every block in the end, also those that it had not flushed."""
    stack = Stack(bed)
    stack.up()
    roles = stack.until_protected()
    standby = roles.standby
    with bed.cordoned(roles.third):
        standby.cut_power()
        checksum = stack.write_ballast(BALLAST_MEBIBYTES).checked().stdout
        standby.power_on()
        standby.until_booted()
        until_partly_caught_up(standby)
        standby.cut_power()
        expect_unfinished_catch_up(roles.primary)
        bed.heal()
        stack.fail_over()
    stack.expect_ballast(checksum)


def until_drbd_shows(machine: Machine, state: str) -> None:
    slowly.until(f"DRBD on {machine} to show {state}", lambda: state in machine.run("cat /proc/drbd"))


def unseen_failure(bed: Bed) -> None:
    """A stale standby catches up and takes writes for a failed disk while no agent sees it, and those writes survive."""
    stack = Stack(bed)
    stack.mount_every_kind()
    stack.up()
    roles = stack.until_protected()
    primary = roles.primary
    both_ways = [(primary, roles.standby), (roles.standby, primary)]
    bed.make_leader(roles.third)
    bed.cut_links(both_ways)
    stack.until_stale()
    stack.write_notes("early")
    primary.stop_node(signal.SIGKILL)
    bed.heal()
    until_drbd_shows(primary, "ds:UpToDate/UpToDate")
    [minor] = re.findall(r"(\d+): cs:", primary.run("cat /proc/drbd"))
    primary.run(f"drbdsetup detach {minor} --force")
    stack.write_notes("late")
    bed.cut_links(both_ways)
    until_drbd_shows(primary, "cs:WFConnection")
    primary.start_node()
    slowly.until("the status to say what it waits for", lambda: "later writes" in stack.attempt("status").output)
    bed.heal()
    stack.until_protected()
    stack.expect_notes("late")


def expect_undisturbed(stack: Stack, roles: Roles, since: float, event: str) -> None:
    expect_equal(f"the roles after {event}", stack.until_protected(), roles)
    starts = [request for machine in stack.bed.machines for request in start_requests(machine, since)]
    expect_equal(f"container starts after {event}", starts, [])
    gap = stack.longest_gap(since)
    expect(gap <= HICCUP_SECONDS, f"writes stopped for {gap:.1f} s during {event}")
    passed(f"writes went on through {event}; the longest gap was {gap:.1f} s")


def no_quorum(bed: Bed) -> None:
    """Writes go on while two or all three nodes are dead, since the kernels keep both copies connected."""
    stack = Stack(bed)
    stack.up()
    roles = stack.until_protected()
    victims = {
        "all nodes but the primary's": [roles.third, roles.standby],
        "all nodes but the standby's": [roles.third, roles.primary],
        "all nodes": [roles.third, roles.standby, roles.primary],
    }
    with stack.under_writes():
        for name, machines in victims.items():
            began = time.monotonic()
            for machine in machines:
                machine.stop_node(signal.SIGKILL)
            expect_writes_for(stack, NO_QUORUM_SECONDS, f"after the death of {name}")
            for machine in machines:
                machine.start_node()
            expect_undisturbed(stack, roles, began, f"the death of {name}")


def expect_writes_for(stack: Stack, seconds: float, when: str) -> None:
    now = time.monotonic()
    has_stopped = Wait(seconds).comes_true(lambda: stack.longest_gap(now) > HICCUP_SECONDS, seconds)
    expect(not has_stopped, f"writes stopped {when}")


def agent_restart(bed: Bed) -> None:
    """Writes go on while the node of either copy is restarted or killed."""
    stack = Stack(bed)
    stack.up()
    roles = stack.until_protected()
    with stack.under_writes():
        for role, machine in (("primary", roles.primary), ("standby", roles.standby)):
            for how in (signal.SIGTERM, signal.SIGKILL):
                began = time.monotonic()
                machine.restart_node(how)
                event = f"a restart of the {role}'s node by {how.name}"
                expect_writes_for(stack, NO_QUORUM_SECONDS / 2, f"after {event}")
                expect_undisturbed(stack, roles, began, event)


def full_disk(bed: Bed, side: str) -> None:
    """Writes may fail meanwhile. Those that were acknowledged must be on both copies afterwards."""
    stack = Stack(bed, (POSTGRES, SQLITE))
    stack.up()
    roles = stack.until_protected()
    with stack.under_writes():
        began = time.monotonic()
        filler.fill(roles.primary if side == "primary" else roles.standby)
        with ThreadPoolExecutor() as pool:
            # A sparse image needs new blocks for this write, which is refused, or held until there is room.
            writing = pool.submit(stack.write_ballast, 64)
            time.sleep(FULL_SECONDS)
            filler.remove(bed)
        ballast = writing.result()
        stack.expect_nothing_lost()
        gap = stack.longest_gap(began)
        stack.fail_over()
        if ballast.succeeded:
            stack.expect_ballast(ballast.stdout)
    passed(f"a large write {'succeeded' if ballast.succeeded else 'failed'}; the longest gap was {gap:.1f} s")


def full_primary(bed: Bed) -> None:
    """The primary's disk fills up, and no synced write is lost."""
    full_disk(bed, "primary")


def full_standby(bed: Bed) -> None:
    """The standby's disk fills up, and no synced write is lost."""
    full_disk(bed, "standby")
