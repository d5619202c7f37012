"""Scenarios in which something happens to the files below DRBD."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from e2e.harness.checks import expect_equal, passed
from e2e.harness.kernels.bed import Bed, slowly
from e2e.harness.kernels.machine import Machine
from e2e.sync_volumes.disk_files import DiskFiles
from e2e.sync_volumes.stack import Roles, Stack

FILE_MEBIBYTES = 8
# Three times the interval at which the cluster records the stamp of a disk that is written.
STAMPED_SECONDS = 15


@contextmanager
def two_copies(bed: Bed) -> Iterator[tuple[Stack, Roles]]:
    """The third machine leads and takes no data, so a damaged copy must be rebuilt where it is."""
    stack = Stack(bed)
    stack.up()
    roles = stack.until_protected()
    bed.make_leader(roles.third)
    with bed.cordoned(roles.third):
        yield stack, roles


@contextmanager
def alerting(stack: Stack) -> Iterator[None]:
    """Afterwards waits for a new alert about the volume."""
    earlier = stack.alerts()
    yield
    began = time.monotonic()
    fired = slowly.until("an alert about the volume", lambda: stack.alerts() - earlier)
    passed(f"{' and '.join(sorted({kind for kind, _ in fired}))} fired within {time.monotonic() - began:.0f} s")


def expect_whole(stack: Stack, checksum: str) -> None:
    [client] = stack.clients
    stack.expect_ballast(checksum)
    client.expect_nothing_lost()
    expect_equal("SQLite's integrity", client.query("pragma integrity_check"), ["ok"])


def expect_rebuilt(stack: Stack, damaged: Machine, checksum: str) -> None:
    """As soon as the cluster calls the copy in sync, it has to take over with all the data."""
    expect_equal("the standby", stack.until_protected().standby, damaged)
    stack.fail_over()
    expect_whole(stack, checksum)


def damage_standby(bed: Bed, command: Callable[[str], str]) -> None:
    with two_copies(bed) as (stack, roles), stack.under_writes():
        checksum = stack.write_ballast(FILE_MEBIBYTES).checked().stdout
        with alerting(stack):
            roles.standby.run(command(DiskFiles.on(roles.standby).image))
        expect_rebuilt(stack, roles.standby, checksum)


def damage_primary(bed: Bed, command: Callable[[str], str]) -> None:
    with two_copies(bed) as (stack, roles), stack.under_writes():
        checksum = stack.write_ballast(FILE_MEBIBYTES).checked().stdout
        with alerting(stack):
            roles.primary.run(command(DiskFiles.on(roles.primary).image))
        stack.until_running_on(roles.standby)
        expect_whole(stack, checksum)
        expect_rebuilt(stack, roles.primary, checksum)


def truncate(image: str) -> str:
    return f"truncate --size 0 {image}"


def remove(image: str) -> str:
    return f"rm {image}"


def replace(image: str) -> str:
    return f"truncate --reference {image} {image}.new; mv {image}.new {image}"


def truncated_standby(bed: Bed) -> None:
    """The standby's image is emptied. An alert fires, and the copy is rebuilt."""
    damage_standby(bed, truncate)


def removed_standby(bed: Bed) -> None:
    """The standby's image is deleted. An alert fires, and the copy is rebuilt."""
    damage_standby(bed, remove)


def replaced_standby(bed: Bed) -> None:
    """An empty file of the same size replaces the standby's image. An alert fires, and the copy is rebuilt."""
    damage_standby(bed, replace)


def truncated_primary(bed: Bed) -> None:
    """The primary's image is emptied. The standby takes over, and the image is rebuilt."""
    damage_primary(bed, truncate)


def removed_primary(bed: Bed) -> None:
    """The primary's image is deleted. The standby takes over, and the image is rebuilt."""
    damage_primary(bed, remove)


@contextmanager
def overwriting(bed: Bed) -> Iterator[tuple[Stack, Machine, Callable[[], None]]]:
    """Gives the standby, and a function that overwrites a file's blocks in its image. No later write repairs those."""
    with two_copies(bed) as (stack, roles), stack.under_writes():
        checksum = stack.write_ballast(FILE_MEBIBYTES).checked().stdout
        extent = DiskFiles.on(roles.primary).settled_extent("ballast")
        files = DiskFiles.on(roles.standby)
        yield stack, roles.standby, lambda: files.overwrite(*extent)
        expect_rebuilt(stack, roles.standby, checksum)


def overwritten(bed: Bed) -> None:
    """A program writes into the standby's image. An alert fires, and the copy is rebuilt."""
    with overwriting(bed) as (stack, _, overwrite), alerting(stack):
        overwrite()


def overwritten_unwatched(bed: Bed) -> None:
    """The same while the standby's node is stopped, and its kernel still takes the primary's writes."""
    with overwriting(bed) as (stack, standby, overwrite), alerting(stack):
        standby.stop_node()
        overwrite()
        standby.start_node()


def overwritten_offline(bed: Bed) -> None:
    """The same from a rescue system, after a clean shutdown of the standby's machine."""
    with overwriting(bed) as (stack, standby, overwrite):
        standby.shut_down()
        stack.until_stale()
        with standby.rescue_system():
            overwrite()


@contextmanager
def rolled_back(stack: Stack, roles: Roles) -> Iterator[None]:
    """The standby's machine loses what is written meanwhile. The volume must be idle at first, since the snapshot
    holds its writes up. DRBD would begin a new generation if it lost the standby, and then notice the rollback itself."""

    def generations() -> int:
        return roles.primary.log("console").read_text(errors="replace").count("new current UUID")

    before = generations()
    roles.standby.take_snapshot()
    yield
    expect_equal("DRBD's generations since the snapshot", generations() - before, 0)
    roles.standby.roll_back()
    stack.until_stale()


def restored_machine(bed: Bed) -> None:
    """The standby's machine returns to an earlier snapshot. Its copy is in sync only once it has every write."""
    with two_copies(bed) as (stack, roles):
        with rolled_back(stack, roles), stack.under_writes():
            checksum = stack.write_ballast(FILE_MEBIBYTES).checked().stdout
            # The age of the snapshot is what is tested.
            time.sleep(STAMPED_SECONDS)
        expect_rebuilt(stack, roles.standby, checksum)


def briefly_restored(bed: Bed) -> None:
    """The same with a snapshot that lacks only the last second, which no recorded stamp shows."""
    with two_copies(bed) as (stack, roles):
        with stack.under_writes():
            stack.write_ballast(1).checked()
        files = DiskFiles.on(roles.primary)
        ballast = f"{files.volume()}/ballast"
        # The last writes reach their place, and their stamp the cluster.
        files.settled_extent("ballast")
        time.sleep(STAMPED_SECONDS)
        with rolled_back(stack, roles):
            # A command in the container would take seconds.
            roles.primary.run(f"dd if=/dev/urandom of={ballast} bs=1M count=1 conv=notrunc,fsync")
        checksum = stack.inside("md5sum /named/ballast").checked().stdout
        expect_rebuilt(stack, roles.standby, checksum)


def unmountable_standby(bed: Bed) -> None:
    """A standby with damage that nothing can see is promoted and cannot mount. The former primary takes over again."""
    with two_copies(bed) as (stack, roles), stack.under_writes():
        checksum = stack.write_ballast(FILE_MEBIBYTES).checked().stdout
        primary, standby = DiskFiles.on(roles.primary), DiskFiles.on(roles.standby)
        loop = roles.standby.run(f"losetup --noheadings --output NAME --associated {standby.image}").strip()
        # Neither the journal nor a later write may repair the damage.
        roles.primary.run(f"fsfreeze --freeze {primary.mount_point}")
        try:
            # Like DRBD's own writes, these go through the loop device. They hit the superblock and the first inodes.
            roles.standby.run(f"dd if=/dev/urandom of={loop} bs=1M count=16 iflag=fullblock oflag=direct conv=fsync")
        finally:
            roles.primary.cut_power()
        slowly.until("the standby to be promoted", lambda: stack.primary() == roles.standby)
        slowly.until("the status to say that the stack is down", lambda: stack.health() == "down")
        bed.heal()
        stack.until_steady()
        expect_equal("the primary", stack.primary(), roles.primary)
        expect_whole(stack, checksum)
        expect_rebuilt(stack, roles.standby, checksum)
