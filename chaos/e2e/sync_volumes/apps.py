"""PostgreSQL, Redis and RabbitMQ lose no acknowledged write, and return without a command. All scenarios share one stack."""

import shutil
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from e2e.harness.checks import exit_on_failure, expect, expect_equal, passed
from e2e.harness.kernels.bed import Bed, enter, slowly
from e2e.harness.kernels.machine import Machine
from e2e.sync_volumes import filler, scenarios
from e2e.sync_volumes.databases import POSTGRES, RABBITMQ, REDIS_ALWAYS, REDIS_DEFAULT
from e2e.sync_volumes.disk_files import DISKS, DiskFiles
from e2e.sync_volumes.faults import begin_catch_up
from e2e.sync_volumes.stack import RABBITMQ_IMAGE, Stack

DATABASES = (POSTGRES, RABBITMQ, REDIS_ALWAYS, REDIS_DEFAULT)
IMAGES = ("quorate-test/redis:1", RABBITMQ_IMAGE)
# A disk never shrinks, so the machines start with little room, and each growth gives them this much more.
FIRST_FREE_MEBIBYTES = 4096
GROWTH_MEBIBYTES = 2048
# The machines share this directory of the bed, so each reaches the same repository.
REPOSITORY = "backups"
UNTIL_UPLOAD = "until pgrep --exact --list-full restic | grep --word-regexp backup; do sleep 0.5; done"
LINK_MEGABITS = 20
# So much takes that link 13 s.
MISSED_MEBIBYTES = 32
# Enough for a machine to boot, and for all programs to start on it.
ALONE_SECONDS = 240
# Several times what a promotion takes.
NO_PROMOTION_SECONDS = 30


@contextmanager
def surviving(stack: Stack, event: str) -> Iterator[None]:
    """Afterwards all machines are on, every program serves and has all its writes, and the data is protected again."""
    stack.bed.note(event)
    began = time.monotonic()
    yield
    stack.bed.heal()
    stack.until_steady()
    stack.until_protected()
    gaps = ", ".join(f"{client.name} {client.longest_gap(began):.1f} s" for client in stack.clients)
    stack.expect_nothing_lost()
    passed(f"{event}: nothing lost; the longest gaps: {gaps}")


def lose(stack: Stack, machine: Machine) -> None:
    """Returns once the programs serve without that machine, which stays off."""
    machine.cut_power()
    stack.until_steady()


def rolling_reboots(stack: Stack) -> None:
    """Each machine in turn is shut down and booted."""
    roles = stack.roles()
    for role, machine in (("third machine", roles.third), ("standby", roles.standby), ("primary", roles.primary)):
        with surviving(stack, f"the {role} {machine} reboots"):
            machine.shut_down()


def two_failures(stack: Stack) -> None:
    """The primary loses power, and so does its successor as soon as a copy is in sync."""
    with surviving(stack, "two primaries lose power in turn"):
        lose(stack, stack.primary())
        stack.bed.heal()
        lose(stack, slowly.retry(stack.roles).primary)


def two_quick_failures(stack: Stack) -> None:
    """The successor loses power before the first machine is back. That one's stale copy must wait for it."""
    roles = stack.roles()
    with stack.bed.cordoned(roles.third), surviving(stack, "the successor loses power without a copy"):
        lose(stack, roles.primary)
        roles.standby.cut_power()
        began = time.monotonic()
        roles.primary.power_on()
        slowly.retry(stack.bed.leader)

        def takes_writes() -> bool:
            return any(client.writes_since(began) for client in stack.clients)

        expect(not slowly.comes_true(takes_writes, NO_PROMOTION_SECONDS), "the stale copy has taken writes")
        expect_equal("the node of the volume", slowly.retry(stack.primary), roles.standby)


def wiped_standby(stack: Stack) -> None:
    """The standby's machine returns without its disks. The new copy then takes over."""
    standby = stack.roles().standby
    with surviving(stack, f"the standby {standby} is wiped"):
        standby.cut_power()
        stack.until_stale()
        with standby.rescue_system():
            standby.run(f"rm -r {DISKS}")
    with surviving(stack, "the new copy takes over"):
        lose(stack, stack.primary())


def cut_during_growth(stack: Stack, role: str) -> None:
    roles = stack.roles()
    victim = roles.primary if role == "primary" else roles.standby
    files = DiskFiles.on(victim)
    free = stack.free_mebibytes()
    # The machine waits, since asking it again and again could miss the moment.
    is_small = f'os.stat("{files.image}").st_size <= {files.image_bytes()}'
    until_larger = f"python3 -c 'import os, time\nwhile {is_small}: time.sleep(0.01)\nos._exit(0)'"
    with surviving(stack, f"the {role} {victim} loses power while the disk grows"), ThreadPoolExecutor() as pool:
        grown = pool.submit(victim.run, until_larger, 300)
        for machine in (roles.third, roles.standby, roles.primary):
            filler.release(machine, GROWTH_MEBIBYTES)
        grown.result()
        lose(stack, victim)
    slowly.until("the growth to be completed", lambda: stack.free_mebibytes() > free + GROWTH_MEBIBYTES // 2)


def growing_primary(stack: Stack) -> None:
    """The primary loses power just as its image has grown."""
    cut_during_growth(stack, "primary")


def growing_standby(stack: Stack) -> None:
    """The standby loses power just as its image has grown, and later takes over."""
    cut_during_growth(stack, "standby")
    with surviving(stack, "the grown copy takes over"):
        lose(stack, stack.primary())


def cut_during_backup(stack: Stack, phase: str, until_phase: Callable[[Machine], object]) -> None:
    primary = stack.roles().primary
    # No earlier backup has this file, so the upload takes a while.
    stack.write_ballast(16).checked()
    with surviving(stack, f"the primary {primary} loses power while a backup {phase}"):
        stack.compose("backup", "--detach", "--limit-rate", "1MiB")
        until_phase(primary)
        lose(stack, primary)
    # The interrupted backup may fail or go on, but it must end.
    stack.bed.note(stack.bed.attempt("volume", "transfers", "--wait", stack.volume).output)
    stack.compose("backup", "--verify")


def starting_backup(stack: Stack) -> None:
    """The primary loses power at the start of a backup. The next backup succeeds."""
    cut_during_backup(stack, "starts", lambda _: None)


def uploading_backup(stack: Stack) -> None:
    """The primary loses power while restic uploads. The next backup succeeds."""
    cut_during_backup(stack, "uploads", lambda primary: primary.run(UNTIL_UPLOAD, seconds=300))


def slow_link(stack: Stack) -> None:
    """On links of 20 Mbit/s, the standby catches up and then takes over. Reports the longest wait of a write."""
    stack.bed.limit_links(LINK_MEGABITS)
    with surviving(stack, f"the standby catches up at {LINK_MEGABITS} Mbit/s"):
        checksum = begin_catch_up(stack, stack.roles(), MISSED_MEBIBYTES)
        began = time.monotonic()
        slowly.until("the copy to be in sync", stack.roles, seconds=900)
        waits = ", ".join(f"{client.name} {client.longest_wait(began):.1f} s" for client in stack.clients)
        passed(f"in sync after {time.monotonic() - began:.0f} s; the longest waits of a write meanwhile: {waits}")
    with surviving(stack, f"the standby takes over at {LINK_MEGABITS} Mbit/s"):
        lose(stack, stack.primary())
    stack.expect_ballast(checksum)


def both_lose_power(stack: Stack, first_back: str) -> None:
    roles = stack.roles()
    copies = (roles.primary, roles.standby)
    first = roles.primary if first_back == "primary" else roles.standby
    with surviving(stack, f"both lose power, and the {first_back} {first} returns first"):
        # Neither has time to notice the loss of the other, or to flush anything.
        for machine in copies:
            machine.freeze()
        for machine in copies:
            machine.cut_power()
        began = time.monotonic()
        first.power_on()
        serves_alone = slowly.comes_true(lambda: stack.is_steady(began), ALONE_SECONDS)
        print(f"  {first} {'serves alone' if serves_alone else 'still waits'} after {time.monotonic() - began:.0f} s")
        if serves_alone:
            stack.expect_nothing_lost()


def primary_returns_first(stack: Stack) -> None:
    """Both machines lose power at once, and the primary returns long before the standby."""
    both_lose_power(stack, "primary")


def standby_returns_first(stack: Stack) -> None:
    """Both machines lose power at once, and the standby returns long before the primary."""
    both_lose_power(stack, "standby")


SCENARIOS = {
    "rolling-reboots": rolling_reboots,
    "two-failures": two_failures,
    "two-quick-failures": two_quick_failures,
    "wiped-standby": wiped_standby,
    "growing-primary": growing_primary,
    "growing-standby": growing_standby,
    "starting-backup": starting_backup,
    "uploading-backup": uploading_backup,
    "slow-link": slow_link,
    "primary-returns-first": primary_returns_first,
    "standby-returns-first": standby_returns_first,
}


def clear(bed: Bed) -> None:
    scenarios.reset(bed)
    bed.load_images(IMAGES)
    shutil.rmtree(bed.directory / REPOSITORY, ignore_errors=True)
    (bed.directory / REPOSITORY).mkdir()
    for machine in bed.machines:
        filler.leave_free(machine, FIRST_FREE_MEBIBYTES)


def prepare(stack: Stack) -> Stack:
    stack.bed.repair()
    stack.bed.uncordon_all()
    stack.until_protected()
    stack.until_steady()
    return stack


def main() -> None:
    parser = scenarios.parser("sync-volumes-apps", __doc__, SCENARIOS)
    parser.add_argument("--reuse", action="store_true", help="go on with the stack that the last run has left in --bed")
    options = parser.parse_args()
    if options.reuse and not options.bed:
        parser.error("--reuse needs --bed")
    bed = enter(options.bed)
    stack = Stack(bed, DATABASES, "apps")
    stack.back_up_to(f"/bed/{REPOSITORY}")
    if not options.reuse:
        clear(bed)
        stack.up()
    with stack.under_writes():
        scenarios.run(bed, options, SCENARIOS, lambda: prepare(stack))
    for client in stack.clients:
        passed(f"{client.name} has lost {len(client.lost_writes())} of {len(client.writes)} acknowledged writes")


if __name__ == "__main__":
    with exit_on_failure():
        main()
