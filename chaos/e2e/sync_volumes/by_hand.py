"""A DRBD resource that an administrator has set up without Quorate: protocol C and ext4, on loops over sparse files.

It is as durable as a synchronous volume: the loops have direct I/O, and all data goes through the journal.
"""

import re
from itertools import count

from e2e.harness.checks import expect_equal
from e2e.harness.kernels.bed import Bed
from e2e.harness.kernels.machine import Machine, patiently

NAME = "by-hand"
PORT = 7788
FILE = f"/etc/drbd.d/{NAME}.res"
FILES = f"/var/lib/{NAME}"
MOUNT_POINT = f"/mnt/{NAME}"
JOURNAL_MEBIBYTES = 64
MOUNT_OPTIONS = "data=journal,commit=1,noinit_itable"

REMOVE = f"""
! mountpoint -q {MOUNT_POINT} || umount {MOUNT_POINT}
[ ! -e {FILE} ] || drbdsetup down {NAME}
losetup --list --noheadings --output NAME,BACK-FILE | awk '$2 ~ "^{FILES}/" {{ print $1 }}' | xargs -r losetup --detach
rm -rf {FILE} {FILES}
"""


def lowest_free_minor(machines: list[Machine]) -> int:
    status = "".join(machine.run("cat /proc/drbd") for machine in machines)
    taken = {int(minor) for minor in re.findall(r"^ *(\d+): cs:", status, re.MULTILINE)}
    return next(minor for minor in count() if minor not in taken)


def create_loop(machine: Machine, file: str) -> str:
    device = machine.run(f"losetup --find --show --direct-io=on {file}").strip()
    # The kernel falls back to buffered I/O without an error.
    expect_equal(f"direct I/O on {device}", machine.run(f"losetup --noheadings --output DIO {device}").strip(), "1")
    return device


def create_disks(machine: Machine) -> str:
    """Returns the machine's section of the resource file."""
    machine.run(f"mkdir {FILES}; truncate --size 2G {FILES}/data; truncate --size 4M {FILES}/meta")
    data, meta = (create_loop(machine, f"{FILES}/{file}") for file in ("data", "meta"))
    return f"on {machine} {{ disk {data}; meta-disk {meta}; address {machine.address}:{PORT}; }}"


def set_up(primary: Machine, secondary: Machine) -> None:
    """Mounts it on the primary. It takes the lowest minor, as an administrator would."""
    machines = [primary, secondary]
    device = f"/dev/drbd{lowest_free_minor(machines)}"
    sections = " ".join(create_disks(machine) for machine in machines)
    resource = f"resource {NAME} {{ device {device}; net {{ protocol C; }} {sections} }}"
    for machine in machines:
        machine.run(f"echo '{resource}' >{FILE}; drbdadm create-md --force {NAME}; drbdadm up {NAME}")
    patiently.until("the resource to connect", lambda: primary.run(f"drbdadm cstate {NAME}").strip() == "Connected")
    # Both disks are empty, so the first copy is skipped.
    primary.run(f"drbdadm new-current-uuid --clear-bitmap {NAME}/0; drbdadm primary {NAME}")
    primary.run(f"mkfs.ext4 -q -E nodiscard -J size={JOURNAL_MEBIBYTES} {device}")
    primary.run(f"mkdir -p {MOUNT_POINT}; mount -o {MOUNT_OPTIONS} {device} {MOUNT_POINT}")


def describe(machine: Machine) -> str:
    """Its state and settings, and those that all resources share."""
    state = f"drbdadm role {NAME}; drbdadm cstate {NAME}; drbdadm dstate {NAME}; drbdsetup show {NAME}"
    files = f"{FILE} /etc/drbd.conf /etc/drbd.d/global_common.conf /sys/module/drbd/parameters/usermode_helper"
    return machine.run(f"{state}; md5sum {files}")


def remove(bed: Bed) -> None:
    for machine in bed.machines:
        machine.run(REMOVE)
