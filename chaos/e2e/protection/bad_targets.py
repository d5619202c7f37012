"""Each failure of a target or a destination gets a clear error, and harms neither the volume nor its older backups."""

import os
from collections.abc import Iterator

from e2e.harness.bed import BED, address, run, until
from e2e.harness.checks import expect, expect_equal
from e2e.harness.cli import document, quorate
from e2e.protection import database, target
from e2e.protection.database import inspect
from e2e.protection.hosts import engine_volumes
from e2e.protection.target import BUCKET, SECRET_FLAGS
from e2e.transfers.round_trip import refused
from e2e.transfers.tree import MIB

VOLUME = "files"
CONTENT = os.urandom(12 * MIB)
SMALL_DISK = "/var/lib/small"


def use(repository: str) -> None:
    quorate("volume", "policy", "set", "--volume", VOLUME, "--target", repository, *SECRET_FLAGS)


def write(name: str, content: bytes) -> None:
    (BED / name).write_bytes(content)
    quorate("cp", BED / name, f"volume:{VOLUME}:/")


def expect_content(volume: str = VOLUME) -> None:
    quorate("cp", f"volume:{volume}:/content", BED / "fetched")
    expect((BED / "fetched").read_bytes() == CONTENT, f"volume {volume} has changed")


def expect_restorable() -> None:
    quorate("volume", "restore", VOLUME, "--to", "restored")
    expect_content("restored")
    quorate("volume", "rm", "restored", "--yes")


def expect_failed_backup(reason: str, *flags: str) -> None:
    refused(reason, "volume", "backup", VOLUME, *flags)
    expect(reason in inspect(VOLUME)["backup"]["error"], "the volume does not show why its backup failed")


def check_access_to_target() -> str:
    quorate("secret", "create", "wrong", "-", stdin="AWS_ACCESS_KEY_ID=drill\nAWS_SECRET_ACCESS_KEY=wrong\n")
    for flag, reason in (("--password-secret", "password does not open"), ("--credentials-secret", "credentials")):
        quorate("volume", "policy", "set", "--volume", VOLUME, flag, "wrong")
        expect_failed_backup(reason)
        refused(reason, "volume", "restore", VOLUME, "--yes")
        use(BUCKET)
    use(f"s3:http://{address(target.HOST)}:1/backups")
    expect_failed_backup("can reach the target")
    refused("can reach the target", "volume", "backups", VOLUME)
    use(BUCKET)
    expect_restorable()
    return "a wrong password, wrong credentials and an unreachable target are reported"


def check_full_target() -> str:
    host = inspect(VOLUME)["node"]
    run("on", host, "mount", "--mkdir", "-t", "tmpfs", "-o", "size=20m", "tmpfs", SMALL_DISK)
    use(f"{SMALL_DISK}/repository")
    quorate("volume", "backup", VOLUME)
    write("more", os.urandom(12 * MIB))
    expect_failed_backup("free some space")
    expect_equal("the number of backups", len(document("volume", "backups", VOLUME)["backups"]), 1)
    expect_restorable()

    run("on", host, "umount", SMALL_DISK)
    expect_failed_backup("there is no repository")
    return "a full target keeps its older backup, and a vanished one is not replaced unasked"


def check_damaged_repository() -> str:
    use(str(BED / "damaged"))
    quorate("volume", "backup", VOLUME)
    largest = max((BED / "damaged/data").glob("*/*"), key=lambda pack: pack.stat().st_size)
    with largest.open("r+b") as pack:
        pack.seek(MIB)
        pack.write(bytes(64))
    refused("may be damaged", "volume", "restore", VOLUME, "--yes")
    expect_failed_backup("may be damaged", "--verify")
    return "a damaged repository fails a restore and a verification"


def check_small_destination() -> str:
    other = database.other_worker(inspect(VOLUME)["node"])
    directory = run("on", other, "docker", "info", "--format", "{{.DockerRootDir}}").strip() + "/volumes"
    run("on", other, "mount", "-t", "tmpfs", "-o", "size=8m", "tmpfs", directory)
    use(BUCKET)
    refused("space", "volume", "move", VOLUME, other)
    refused("does not fit", "volume", "restore", VOLUME, "--to", "restored", "--node", other)
    until("the copies to be deleted", lambda: not engine_volumes(other))
    run("on", other, "umount", directory)
    return "a destination that is too small fails a move and a restore"


def check_all() -> Iterator[str]:
    # The other worker has no volumes, so its disk can be replaced.
    quorate("volume", "create", VOLUME, "--node", inspect()["node"])
    write("content", CONTENT)
    use(BUCKET)
    quorate("volume", "backup", VOLUME)
    for check in (check_access_to_target, check_full_target, check_damaged_repository, check_small_destination):
        result = check()
        expect_content()
        names = {volume["name"] for volume in database.volumes()}
        expect_equal("the volumes", names, {VOLUME, database.VOLUME})
        yield result
    quorate("volume", "rm", VOLUME, "--yes")
    quorate("volume", "policy", "rm", "--volume", VOLUME)
