"""Measures how long a standby update and a backup pause a task that writes lightly to one large file."""

from collections.abc import Callable
from functools import partial
from itertools import pairwise
from statistics import median

from e2e.harness.bed import BED, kill, run, start, until
from e2e.harness.cli import attempt, cli, quorate, until_healthy
from e2e.harness.commands import run_command
from e2e.harness.tasks import job
from e2e.protection.database import WORKERS, inspect

# Each becomes a storage class. XFS has reflinks, and ext4 has none.
FILE_SYSTEMS = ("xfs", "ext4")
LONG = 1800
# Long enough that a slow pause is measured instead of refused.
MAX_PAUSE = "5m"
TICKS = "/tmp/ticks"
BLOCKS_PER_MEBIBYTE = 256
# Overwrites a random block about 20 times a second, and notes the time outside the volume.
WRITER = """
head -c {mebibytes}m /dev/urandom >/data/file; sync /data/file
while :; do
    dd if=/dev/urandom of=/data/file bs=4k count=1 seek=$(((RANDOM * 32768 + RANDOM) % {blocks})) conv=notrunc status=none
    read now _ </proc/uptime; echo $now >>{ticks}
    sleep 0.05
done
"""


def add_storage_classes(mebibytes: int) -> None:
    """Each file system has room for the volume, its staging copy and the changes."""
    for host in WORKERS:
        for name in FILE_SYSTEMS:
            image = BED / f"{host}-{name}.img"
            run("truncate", f"--size={4 * mebibytes + 1024}M", image)
            run(f"mkfs.{name}", "-q", image)
            run("on", host, "mount", "--mkdir", "-o", "loop,discard", image, f"/var/lib/{name}")
            with (BED / "hosts" / host / "var/lib/quorate/node/agent.toml").open("a") as config:
                config.write(f'\n[storage.{name}]\npath = "/var/lib/{name}/volumes"\n')
        kill(host)
        start(host)
    until_healthy()


def ticks(name: str) -> list[float]:
    return [float(line) for line in (attempt("exec", f"{name}[0]", "--", "cat", TICKS) or "").split()]


def longest_gap(name: str, action: Callable[[], int]) -> tuple[float, float]:
    """The writer's longest gap during an action, and the pause that the action returns, in seconds."""
    first = len(ticks(name)) - 1
    reported_ms = action()
    written = len(ticks(name))
    until("the writer to go on", lambda: len(ticks(name)) > written)
    gap = max(later - earlier for earlier, later in pairwise(ticks(name)[first:]))
    return gap, reported_ms / 1000


def await_update(name: str) -> int:
    """Waits for the next update of the standby copy, and returns its pause in milliseconds."""

    def copy_time() -> str:
        return str(inspect(name).get("standby", {}).get("copyTime", ""))

    before = copy_time()
    until("an update of the standby copy", lambda: copy_time() != before, LONG, interval=1)
    return int(inspect(name)["standby"]["pauseMs"])


def back_up(name: str) -> int:
    """Returns the backup's pause in milliseconds."""
    run_command([*cli(), "volume", "backup", name], LONG).checked()
    return int(inspect(name)["backup"]["pauseMs"])


def report(what: str, name: str, rounds: int, action: Callable[[], int]) -> None:
    # The first copy is a full one, and is shown apart.
    first, *pairs = (longest_gap(name, action) for _ in range(1 + rounds))
    seen, reported = (median(times) for times in zip(*pairs, strict=True))
    each = ", ".join(f"{seen:.2f}/{reported:.2f}" for seen, reported in pairs)
    details = f"rounds: {each}; first copy: {first[0]:.2f}/{first[1]:.2f}"
    print(f"pause for {what}: the writer saw {seen:.2f} s; reported: {reported:.2f} s ({details})", flush=True)


def measure_on(file_system: str, mebibytes: int, rounds: int) -> None:
    name = f"large-{file_system}"
    script = WRITER.format(mebibytes=mebibytes, blocks=mebibytes * BLOCKS_PER_MEBIBYTE, ticks=TICKS)
    fields = {"volumes": {name: {"class": file_system}}, "mounts": [f"{name}:/data"]}
    quorate("run", job(name, "", ["sh", "-c", script], **fields))
    until("the file to be written", lambda: ticks(name), LONG, interval=1)
    policy = ("volume", "policy", "set", "--volume", name)

    quorate(*policy, "--standby-every", "15s", "--standby-max-pause", MAX_PAUSE)
    report(f"a standby update on {file_system}", name, rounds, partial(await_update, name))
    quorate(*policy, "--no-standby=true", "--max-pause", MAX_PAUSE)
    report(f"a backup on {file_system}", name, rounds, partial(back_up, name))

    quorate("stop", name, "--purge", "--yes")
    quorate("volume", "rm", name, "--yes")


def measure_pauses(mebibytes: int, rounds: int) -> None:
    """The namespace must have a backup target."""
    add_storage_classes(mebibytes)
    for file_system in FILE_SYSTEMS:
        measure_on(file_system, mebibytes, rounds)
