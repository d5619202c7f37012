"""A file that takes the free space of a machine."""

from e2e.harness.checks import expect
from e2e.harness.kernels.bed import Bed
from e2e.harness.kernels.machine import Machine

FILE = "/var/filler"
# A machine with so much free space is not yet under disk pressure.
SCARCE_MEBIBYTES = 3072
# Files that are deleted meanwhile free a little.
NEARLY_NO_MEBIBYTES = 8


def free_mebibytes(machine: Machine) -> int:
    return int(machine.run("df --block-size 1M --output=avail / | tail -1"))


def leave_free(machine: Machine, mebibytes: int) -> None:
    machine.run(f"rm -f {FILE}")
    machine.run(f"fallocate --length {free_mebibytes(machine) - mebibytes}M {FILE}; sync {FILE}")


def fill(machine: Machine) -> None:
    # The allocation fails, and keeps all the space that it has found.
    machine.attempt(f"fallocate --length 1T {FILE}")
    free = free_mebibytes(machine)
    expect(free <= NEARLY_NO_MEBIBYTES, f"{machine} still has {free} MiB")


def release(machine: Machine, mebibytes: int) -> None:
    size = int(machine.run(f"stat --format %s {FILE}")) >> 20
    expect(size >= mebibytes, f"the filler of {machine} has only {size} MiB left: deploy the stack anew")
    machine.run(f"truncate --size {size - mebibytes}M {FILE}; sync {FILE}")


def remove(bed: Bed) -> None:
    for machine in bed.machines:
        machine.run(f"rm -f {FILE}")
