"""Scenarios in which a user changes a synchronous volume."""

import tarfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from typing import Any

from e2e.harness.checks import Failure, expect, expect_equal, passed
from e2e.harness.kernels.bed import Bed, slowly
from e2e.harness.wait import Wait
from e2e.sync_volumes import filler
from e2e.sync_volumes.databases import POSTGRES, SQLITE
from e2e.sync_volumes.engine_log import start_requests
from e2e.sync_volumes.stack import DIRECTORIES, SYNCHRONOUS, Stack

ASYNCHRONOUS = {"survive": "node-loss"}
UNPROTECTED: dict[str, Any] = {}
REPOSITORY = "/var/lib/backups"

# A conversion fails if its machine returns well before its engine, and is tried again after ten minutes.
with_one_retry = Wait(900, interval=2, tolerated=(Failure,))


def expect_on_drbd(stack: Stack, wanted: bool) -> None:
    mounts = [line.split() for line in stack.inside("cat /proc/mounts").checked().stdout.splitlines()]
    on_drbd = {target for source, target, *_ in mounts if source.startswith("/dev/drbd")}
    expect_equal("the directories on DRBD", on_drbd, set(DIRECTORIES) if wanted else set())
    expect_equal("whether the status shows a synchronous copy", stack.sync_state() is not None, wanted)


def until_no_resources(bed: Bed) -> None:
    def is_gone() -> bool:
        return not any("quorate-" in machine.run("drbdsetup show all") for machine in bed.machines)

    slowly.until("Quorate's DRBD resources to be removed", is_gone)


@contextmanager
def restarts_once(stack: Stack) -> Iterator[None]:
    began = time.monotonic()
    yield
    stack.until_steady()
    requests = [request for machine in stack.bed.machines for request in start_requests(machine, began)]
    expect_equal(f"the number of container starts, {requests}", len(requests), len(stack.clients))


def convert(bed: Bed) -> None:
    """Existing data of every kind becomes synchronous and asynchronous again, each time with one restart."""
    stack = Stack(bed, (POSTGRES, SQLITE))
    stack.mount_every_kind()
    stack.protect(ASYNCHRONOUS)
    stack.up()
    stack.write_notes("existing")
    with stack.under_writes():
        for word, settings in (("on", SYNCHRONOUS), ("off", ASYNCHRONOUS)):
            began = time.monotonic()
            with restarts_once(stack):
                stack.protect(settings)
                stack.up()
            expect_on_drbd(stack, settings is SYNCHRONOUS)
            stack.expect_notes("existing")
            stack.expect_nothing_lost()
            passed(f"turned {word} with one restart; writes stopped for {stack.longest_gap(began):.1f} s")
    until_no_resources(bed)


def takeover(bed: Bed) -> None:
    """A project of Docker Compose is taken over with `sync`, and its data then survives the loss of its machine."""
    stack = Stack(bed)
    [client] = stack.clients
    project = f"--label com.docker.compose.project={stack.name}"
    mount = f"{stack.volume}:/named"
    container = f"{stack.name}-{SQLITE.name}-1"
    machine = bed.machines[0]
    machine.run(f"docker volume create {project} --label com.docker.compose.volume={SQLITE.name} {stack.volume}")
    machine.run(
        f"docker run --detach --pull never --init --name {container} --volume {mount} {project}"
        f" --label com.docker.compose.service={SQLITE.name} --label com.docker.compose.oneoff=False"
        " quorate-test/sqlite:1 sleep infinity"
    )
    machine.run(f"docker exec {container} sqlite3 /named/ledger.db 'create table old as select 42'")
    stack.compose("up", "--yes")
    with stack.under_writes():
        with_one_retry.retry(stack.roles)
        stack.fail_over()
        expect_equal("the data from before the takeover", client.query("select * from old"), ["42"])


def remove_docker_project(bed: Bed) -> None:
    """A takeover keeps Docker's container and volume, and `up` refuses to start an empty volume of that name."""
    made_by_compose = "--quiet --filter label=com.docker.compose.project"
    machine = bed.machines[0]
    machine.run(f"docker ps --all {made_by_compose} | xargs --no-run-if-empty docker rm --force")
    machine.run(f"docker volume ls {made_by_compose} | xargs --no-run-if-empty docker volume rm")


def cut_power_during_up(stack: Stack) -> None:
    """The machine of the data loses power once the service has stopped for the conversion."""
    primary = stack.primary()
    # The machine waits, since asking it again and again could miss the moment.
    until_stopped = f"docker wait {stack.container(primary)}"
    with ThreadPoolExecutor() as pool:
        stopped = pool.submit(primary.attempt, until_stopped, 300)
        up = pool.submit(stack.attempt, "up")
        Wait(300, interval=0.02).until("the service to stop", stopped.done)
        primary.cut_power()
        primary.power_on()
    expect(stopped.result().succeeded, f"the service has not stopped:\n{up.result().output}")
    stack.bed.until_healthy()


def interrupted_conversion(bed: Bed) -> None:
    """A power cut interrupts the conversion in each direction. The service returns without a command."""
    stack = Stack(bed)
    stack.mount_every_kind()
    # An asynchronous copy might take over, and would lack writes by design.
    stack.protect(UNPROTECTED)
    stack.up()
    stack.write_notes("existing")
    with stack.under_writes():
        for word, settings in (("on", SYNCHRONOUS), ("off", UNPROTECTED)):
            stack.protect(settings)
            cut_power_during_up(stack)
            stack.expect_nothing_lost()
            # It ends with a warning, and without a copy, while a failed conversion waits for its retry.
            stack.compose("up")
            with_one_retry.retry(partial(expect_on_drbd, stack, settings is SYNCHRONOUS))
            if settings is SYNCHRONOUS:
                stack.until_protected()
            stack.expect_notes("existing")
            passed(f"turned {word} through a power cut")
    until_no_resources(bed)


def backup(bed: Bed) -> None:
    """A backup under writes is restored in place, and the restored data reaches the standby."""
    stack = Stack(bed, (POSTGRES, SQLITE))
    stack.mount_every_kind()
    stack.back_up_to(REPOSITORY)
    for machine in bed.machines:
        machine.run(f"rm -rf {REPOSITORY}; mkdir {REPOSITORY}")
    stack.up()
    stack.write_notes("saved")
    with stack.under_writes():
        saved = [client.writes.copy() for client in stack.clients]
        stack.compose("backup")
    stack.write_notes("damaged")
    stack.compose("restore", "--yes")
    stack.expect_notes("saved")
    stack.fail_over()
    stack.expect_notes("saved")
    for client, writes in zip(stack.clients, saved, strict=True):
        missing = {write.number for write in writes} - client.stored()
        expect_equal(f"writes that the restored {client.name} lacks", missing, set())


def export(bed: Bed) -> None:
    """An export has the volume's files, and nothing of the disk around them."""
    stack = Stack(bed)
    stack.up()
    stack.inside("echo exported >/named/note").checked()
    file = stack.file.with_name("export.tar")
    bed.quorate("volume", "export", stack.volume, "--file", file)
    with tarfile.open(file) as archive:
        members = {member.name.removeprefix("./"): member for member in archive if member.name.strip("./")}
        # The first connection creates the database, and that may be a readiness probe.
        expect_equal("the archive's files", set(members) - {"ledger.db"}, {"note"})
        note = archive.extractfile(members["note"])
        expect_equal("the exported note", note and note.read(), b"exported\n")


def expect_room(stack: Stack, mebibytes: int) -> None:
    """A file of this size can be written, and is intact on the standby."""
    checksum = stack.write_ballast(mebibytes).checked().stdout
    stack.fail_over()
    stack.expect_ballast(checksum)


def grow(bed: Bed) -> None:
    """A size is a limit, and can be raised."""
    stack = Stack(bed)
    volume = stack.project["volumes"][SQLITE.name]
    volume["x-quorate"] = {"size": "64MiB"}
    stack.up()
    # The journal is as large as this volume, and must not take its room.
    stack.write_ballast(40).checked()
    overflow = stack.write_ballast(128)
    expect("No space left" in overflow.output, f"128 MiB in a volume of 64 MiB: {overflow.output}")
    stack.inside("rm /named/ballast").checked()
    with stack.under_writes():
        volume["x-quorate"] = {"size": "256MiB"}
        stack.up()
        expect_room(stack, 128)


def grow_unsized(bed: Bed) -> None:
    """A volume without a size grows when its machines get more room, without a restart."""
    for machine in bed.machines:
        filler.leave_free(machine, filler.SCARCE_MEBIBYTES)
    stack = Stack(bed)
    stack.up()
    container = stack.container(stack.primary())
    with stack.under_writes():
        filler.remove(bed)
        slowly.until("the volume to grow", lambda: stack.free_mebibytes() > 2 * filler.SCARCE_MEBIBYTES)
        # Allocating takes the room without sending gigabytes to the standby.
        stack.inside(f"fallocate -l {filler.SCARCE_MEBIBYTES * 3 // 2}M /named/large").checked()
        expect_equal("the container", stack.container(stack.primary()), container)
        expect_room(stack, 32)


def move(bed: Bed) -> None:
    """The volume moves to the machine that had no copy."""
    stack = Stack(bed)
    stack.mount_every_kind()
    stack.up()
    stack.write_notes("moved")
    before = stack.until_protected()
    with stack.under_writes():
        bed.quorate("volume", "move", stack.volume, before.third.name)
        expect_equal("the primary", stack.until_protected().primary, before.third)
    expect_on_drbd(stack, True)
    stack.expect_notes("moved")


def drain(bed: Bed) -> None:
    """A drain of the primary's machine swaps the roles."""
    stack = Stack(bed)
    stack.up()
    before = stack.until_protected()
    with stack.under_writes():
        began = time.monotonic()
        bed.quorate("node", "drain", before.primary.name)
        stack.until_steady()
        gap = stack.longest_gap(began)
        bed.quorate("node", "undrain", before.primary.name)
        after = stack.until_protected()
        expect_equal("the primary and the standby", (after.primary, after.standby), (before.standby, before.primary))
    passed(f"writes stopped for {gap:.1f} s")
