"""A DRBD resource that an administrator has set up without Quorate: protocol C and ext4, on loops over sparse files."""

import re
from itertools import count

from e2e.harness.kernels.bed import Bed
from e2e.harness.kernels.machine import Machine, patiently

NAME = "by-hand"
PORT = 7788
FILE = f"/etc/drbd.d/{NAME}.res"
FILES = f"/var/lib/{NAME}"
MOUNT_POINT = f"/mnt/{NAME}"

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


def create_disks(machine: Machine) -> str:
    """Returns the machine's section of the resource file."""
    machine.run(f"mkdir {FILES}; truncate --size 2G {FILES}/data; truncate --size 4M {FILES}/meta")
    data, meta = (machine.run(f"losetup --find --show {FILES}/{file}").strip() for file in ("data", "meta"))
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
    primary.run(f"mkfs.ext4 -q -E nodiscard {device}; mkdir -p {MOUNT_POINT}; mount {device} {MOUNT_POINT}")


def describe(machine: Machine) -> str:
    """Its state and settings, and those that all resources share."""
    state = f"drbdadm role {NAME}; drbdadm cstate {NAME}; drbdadm dstate {NAME}; drbdsetup show {NAME}"
    files = f"{FILE} /etc/drbd.conf /etc/drbd.d/global_common.conf /sys/module/drbd/parameters/usermode_helper"
    return machine.run(f"{state}; md5sum {files}")


def remove(bed: Bed) -> None:
    for machine in bed.machines:
        machine.run(REMOVE)
