"""Scenarios in which a machine cannot serve a volume, or is lost at the worst moment."""

import signal
import time

from e2e.harness.checks import expect, expect_equal, passed
from e2e.harness.kernels.bed import Bed, slowly
from e2e.harness.kernels.machine import patiently
from e2e.sync_volumes import filler
from e2e.sync_volumes.damage import FILE_MEBIBYTES, alerting, expect_whole, two_copies
from e2e.sync_volumes.disk_files import DiskFiles
from e2e.sync_volumes.failures import until_partly_caught_up
from e2e.sync_volumes.faults import STALL_SECONDS, begin_catch_up, expect_unfinished_catch_up
from e2e.sync_volumes.stack import SYNCHRONOUS, Stack
from e2e.sync_volumes.surroundings import hide_tools, restore_tools

DRBDSETUP = "/usr/sbin/drbdsetup"
STALL_ROUNDS = 3


def file_system_error(bed: Bed) -> None:
    """After an error of its ext4, the volume is reported, repaired and writable without a command, and still grows."""
    for machine in bed.machines:
        filler.leave_free(machine, filler.SCARCE_MEBIBYTES)
    with two_copies(bed) as (stack, roles), stack.under_writes():
        checksum = stack.write_ballast(FILE_MEBIBYTES).checked().stdout
        name = DiskFiles.on(roles.primary).device().removeprefix("/dev/")
        with alerting(stack):
            roles.primary.run(f"echo drill >/sys/fs/ext4/{name}/trigger_fs_error")
        stack.until_steady()
        primary = stack.until_protected().primary
        state = primary.run(f"dumpe2fs -h {DiskFiles.on(primary).device()} | grep '^Filesystem state'")
        expect("error" not in state, f"the file system has not been repaired: {state}")
        expect_whole(stack, checksum)
        filler.remove(bed)
        slowly.until("the volume to grow", lambda: stack.free_mebibytes() > 2 * filler.SCARCE_MEBIBYTES)


def hung_disk(bed: Bed) -> None:
    """The disk of the primary's machine stops responding, and the standby takes over."""
    with two_copies(bed) as (stack, roles), stack.under_writes():
        began = time.monotonic()
        with roles.primary.hung_disk():
            stack.until_running_on(roles.standby)
            stack.expect_nothing_lost()
        passed(f"writes stopped for {stack.longest_gap(began):.1f} s")
        stack.until_protected()


def cannot_attach(bed: Bed) -> None:
    """The primary boots without drbdsetup, and the standby takes over."""
    with two_copies(bed) as (stack, roles), stack.under_writes():
        # Without a quorum during the boot, no leader promotes the standby merely because the machine is away.
        others = bed.others(roles.primary)
        for machine in others:
            machine.stop_node(signal.SIGKILL)
        hide_tools(roles.primary, DRBDSETUP)
        roles.primary.cut_power()
        roles.primary.power_on()
        roles.primary.until_booted()
        patiently.retry(lambda: roles.primary.run("docker version"))
        for machine in others:
            machine.start_node()
        bed.until_healthy()
        stack.until_running_on(roles.standby)
        stack.expect_nothing_lost()
        restore_tools(bed)
        stack.until_protected()


def cannot_attach_alone(bed: Bed) -> None:
    """The same beside a stale copy. The stack is down with the cause, and returns with the program."""
    with two_copies(bed) as (stack, roles), stack.under_writes():
        roles.standby.cut_power()
        stack.until_stale()
        stack.until_steady()
        hide_tools(roles.primary, DRBDSETUP)
        roles.primary.cut_power()
        bed.repair()
        slowly.until("the status to say that the stack is down", lambda: stack.health() == "down")
        slowly.until("the status to name the cause", lambda: "drbdsetup" in stack.attempt("status").output)
        expect_equal("the primary", stack.primary(), roles.primary)
        restore_tools(bed)
        stack.until_protected()


def older_state(bed: Bed) -> None:
    """The primary is lost for good during a catch-up. `volume promote` gives the standby's whole earlier state."""
    stack = Stack(bed)
    stack.protect(SYNCHRONOUS | {"standby": {"sync": True, "limitRate": "4MiB"}})
    stack.up()
    roles = stack.until_protected()
    [client] = stack.clients
    with client.running():
        checksum = stack.write_ballast(FILE_MEBIBYTES).checked().stdout
        earlier = {write.number for write in client.writes}
        begin_catch_up(stack, roles)
        until_partly_caught_up(roles.standby)
        roles.primary.cut_power()
        expect_unfinished_catch_up(roles.standby)
        # It is refused until the machine has been marked down.
        slowly.retry(lambda: bed.quorate("volume", "promote", stack.volume, "--yes"))
        client.until_steady()
        expect_equal("the primary", stack.primary(), roles.standby)
        stack.expect_ballast(checksum)
        expect_equal("the lost writes from before the standby's absence", earlier - client.stored(), set())
        expect_equal("SQLite's integrity", client.query("pragma integrity_check"), ["ok"])


def busy_deletion(bed: Bed) -> None:
    """A volume without a standby is deleted under a busy writer, and its machine keeps running."""
    with two_copies(bed) as (stack, roles):
        primary = roles.primary

        def panics() -> int:
            return primary.log("console").read_text(errors="replace").count("Kernel panic")

        before = panics()
        roles.standby.cut_power()
        stack.until_stale()
        # Unlike a container, this writer is not stopped before the deletion.
        file = f"{DiskFiles.on(primary).volume()}/busy"
        writer = f"while dd if=/dev/zero of={file} bs=1M count=32 conv=notrunc,fsync; do :; done"
        primary.run(f"setsid --fork sh -c '{writer}' </dev/null >/dev/null 2>&1")
        patiently.retry(lambda: primary.run(f"test -s {file}"))
        try:
            stack.down()
            slowly.until("the disk to be removed", lambda: "quorate-" not in primary.run("drbdsetup show all"))
        finally:
            expect_equal(f"kernel panics of {primary}", panics() - before, 0)
        primary.run("touch /var/tmp/alive; sync")


def measure_stall(stack: Stack) -> float:
    roles = stack.until_protected()
    begin_catch_up(stack, roles)
    began = time.monotonic()
    roles.standby.cut_power()
    expect_unfinished_catch_up(roles.primary)
    # Writes may go on at first, so they count as steady only once DRBD has given the standby up.
    patiently.until("DRBD to notice", lambda: "cs:Sync" not in roles.primary.run("cat /proc/drbd"))
    stack.until_steady()
    stall = stack.longest_gap(began)
    stack.bed.heal()
    return stall


def stall_in_catch_up(bed: Bed) -> None:
    """The standby loses power while it catches up at full speed. Reports how long writes wait."""
    stack = Stack(bed)
    stack.up()
    with stack.under_writes():
        stalls = [f"{measure_stall(stack):.1f}" for _ in range(STALL_ROUNDS)]
        passed(f"writes stalled for {', '.join(stalls)} s; the target is {STALL_SECONDS} s")
        stack.fail_over()
