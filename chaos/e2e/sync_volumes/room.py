"""Scenarios about the room that a volume without a size offers."""

from itertools import count

from e2e.harness.checks import expect, expect_equal, passed
from e2e.harness.kernels.bed import Bed, slowly
from e2e.harness.wait import Wait
from e2e.sync_volumes import filler
from e2e.sync_volumes.damage import two_copies
from e2e.sync_volumes.disk_files import DiskFiles
from e2e.sync_volumes.stack import Stack

# The machines keep up to 512 MiB, and the file system needs some for itself.
WITHHELD_MEBIBYTES = 1024
PART_MEBIBYTES = 2560
# Enough for a disk to grow.
GROWTH_SECONDS = 20
LAST_MEBIBYTES = 100
FILES = 270_000
CREATE_FILES = f"""
import os
for number in range({FILES}):
    if number % 1000 == 0:
        os.mkdir(str(number // 1000))
    os.mknod(f"{{number // 1000}}/{{number}}")
"""


def until_offers(stack: Stack, mebibytes: int) -> None:
    def check() -> int:
        offered = stack.free_mebibytes()
        is_close = mebibytes - WITHHELD_MEBIBYTES <= offered <= mebibytes
        expect(is_close, f"the volume offers {offered} MiB, and the smaller machine has {mebibytes}")
        return offered

    passed(f"the volume offers {slowly.retry(check)} MiB of {mebibytes}")


def reserve_all(stack: Stack, limit_mebibytes: int) -> int:
    """Allocates parts until one fails although the disk had time to grow, or the limit is passed. Returns their sum."""

    def reserves(part: int) -> bool:
        command = f"fallocate -l {PART_MEBIBYTES}M /named/part{part}"
        return Wait(GROWTH_SECONDS, interval=2).comes_true(lambda: stack.inside(command).succeeded, GROWTH_SECONDS)

    parts = next(part for part in count() if part * PART_MEBIBYTES > limit_mebibytes or not reserves(part))
    return parts * PART_MEBIBYTES


def free_space(bed: Bed) -> None:
    """The volume offers what the smaller of its machines has, and no more can be reserved."""
    with two_copies(bed) as (stack, roles):
        free = min(filler.free_mebibytes(machine) for machine in (roles.primary, roles.standby))
        until_offers(stack, free)
        filler.leave_free(roles.standby, filler.SCARCE_MEBIBYTES)
        until_offers(stack, filler.SCARCE_MEBIBYTES)
        filler.remove(bed)
        until_offers(stack, free)
        stack.inside("fallocate -l 5G /named/large; rm /named/large").checked()
        reserved = reserve_all(stack, free)
        expect(free // 2 <= reserved <= free, f"{reserved} MiB could be reserved on machines with {free}")


def full_machines(bed: Bed) -> None:
    """The writer gets "No space left" before the machines are full, and deleting a file ends that."""
    with two_copies(bed) as (stack, roles), stack.under_writes():
        machines = (roles.primary, roles.standby)
        # The fillers stand for what the volume has written so far.
        for machine in machines:
            filler.leave_free(machine, LAST_MEBIBYTES)
        until_offers(stack, LAST_MEBIBYTES)
        overflow = stack.write_ballast(LAST_MEBIBYTES * 3 // 2)
        expect("No space left" in overflow.output, f"a file that is larger than the free space: {overflow.output}")
        for machine in machines:
            free = filler.free_mebibytes(machine)
            expect(free > filler.NEARLY_NO_MEBIBYTES, f"the volume has left {machine} only {free} MiB")
        stack.inside("rm /named/ballast; sync /named").checked()
        stack.expect_nothing_lost()
        expect_equal("the primary", stack.primary(), roles.primary)
        filler.remove(bed)
        stack.fail_over()


def many_files(bed: Bed) -> None:
    """A volume takes more files than a file system of its first size has inodes."""
    for machine in bed.machines:
        filler.leave_free(machine, filler.SCARCE_MEBIBYTES)
    stack = Stack(bed)
    stack.up()
    primary = stack.until_protected().primary

    def inodes() -> int:
        return int(stack.inside("stat -f -c %c /named").checked().stdout)

    before = inodes()
    # A container's programs would start a process for each file.
    primary.run(f"cd {DiskFiles.on(primary).volume()}; python3 -c '{CREATE_FILES}'", seconds=900)
    stack.inside("touch /named/one-more").checked()
    passed(f"the volume has taken {FILES} files; it had {before} inodes, and has {inodes()}")
