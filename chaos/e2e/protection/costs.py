"""Measures what a standby copy costs the application and both nodes, with many idle files or one large, busy one."""

import time
from bisect import bisect_left
from pathlib import Path
from typing import NamedTuple

from e2e.harness.bed import BED, until
from e2e.harness.cli import quorate
from e2e.harness.tasks import job
from e2e.protection.database import inspect
from e2e.protection.pauses import BLOCKS_PER_MEBIBYTE, LONG, MAX_PAUSE, TICKS, await_update, ticks

IDLE_FILES = 200_000
FILES_PER_DIRECTORY = 200
INTERVAL = "10s"
OBSERVED_SECONDS = 60
PAGE_BYTES = 4096
# Each writes about 100 times a second, and notes the time outside the volume.
LOOP = "while :; do read now _ </proc/uptime; {write}; echo $now >>" + TICKS + "; sleep 0.01; done"
APPEND = "echo $now >>/data/ledger"
FILL = "head -c {mebibytes}m /dev/urandom >/data/file; sync /data/file; "
RANDOM_PAGE = "$(((RANDOM * 32768 + RANDOM) % {blocks}))"
OVERWRITE = f"dd if=/dev/urandom of=/data/file bs=4k count=1 seek={RANDOM_PAGE} conv=notrunc status=none"


class Usage(NamedTuple):
    cpu_seconds: float
    written_bytes: float


class Observation(NamedTuple):
    """Rates are per second."""

    p99_seconds: float
    writes: float
    nodes: dict[str, Usage]


def usage(host: str) -> Usage:
    process = Path(f"/proc/{(BED / f'{host}.pid').read_text().strip()}")
    user, system = (process / "stat").read_text().rsplit(")", 1)[1].split()[11:13]
    counters = dict(line.split(": ") for line in (process / "io").read_text().splitlines())
    return Usage((int(user) + int(system)) / 100, int(counters["write_bytes"]) - int(counters["cancelled_write_bytes"]))


def p99_wait(times: list[float]) -> float:
    """The wait for the writer's next round, among requests that arrive every millisecond."""
    arrivals = (times[0] + step / 1000 for step in range(int((times[-1] - times[0]) * 1000)))
    waits = sorted(times[bisect_left(times, arrival)] - arrival for arrival in arrivals)
    return waits[len(waits) * 99 // 100]


def observe(name: str, hosts: list[str]) -> Observation:
    first = len(ticks(name))
    before = {host: usage(host) for host in hosts}
    time.sleep(OBSERVED_SECONDS)
    nodes = {
        host: Usage(*((now - then) / OBSERVED_SECONDS for now, then in zip(usage(host), before[host], strict=True)))
        for host in hosts
    }
    times = ticks(name)[first:]
    return Observation(p99_wait(times), len(times) / (times[-1] - times[0]), nodes)


def start_writer(name: str, script: str) -> None:
    quorate("run", job(name, "", ["sh", "-c", script], volumes={name: {"class": "local"}}, mounts=[f"{name}:/data"]))
    until("the writer to start", lambda: ticks(name), LONG, interval=1)


def compare(what: str, name: str, *, counts_writes: bool) -> None:
    """Observes the writer with a standby copy and then without one, and removes it."""
    policy = ("volume", "policy", "set", "--volume", name)
    quorate(*policy, "--standby-every", INTERVAL, "--standby-max-pause", MAX_PAUSE)
    # The first updates read what the first copy has written.
    pauses_ms = [await_update(name) for _ in range(4)]
    volume = inspect(name)
    source, standby = hosts = [volume["node"], volume["standby"]["node"]]
    protected = observe(name, hosts)
    quorate(*policy, "--no-standby=true")
    until("the copy to be deleted", lambda: not inspect(name).get("standby", {}).get("node"), LONG, interval=1)
    plain = observe(name, hosts)

    def more(host: str) -> Usage:
        return Usage(*(one - other for one, other in zip(protected.nodes[host], plain.nodes[host], strict=True)))

    figures = [
        f"p99 {protected.p99_seconds:.3f} s ({plain.p99_seconds:.3f} s without a copy)",
        f"reported pauses {pauses_ms} ms",
        f"{more(source).cpu_seconds:.1%} of a core more on the source",
        f"{more(standby).cpu_seconds:.1%} more on the standby",
    ]
    if counts_writes:
        factor = more(standby).written_bytes / (protected.writes * PAGE_BYTES)
        figures.append(f"the standby writes {factor:.1f} times the writer's {protected.writes:.0f} pages a second")
    print(f"{what}: {'; '.join(figures)}", flush=True)
    quorate("stop", name, "--purge", "--yes")
    quorate("volume", "rm", name, "--yes")


def measure_costs(mebibytes: int) -> None:
    """The volumes are on the file system of the test bed."""
    start_writer("many", LOOP.format(write=APPEND))
    volume = inspect("many")
    root = BED / "hosts" / volume["node"] / volume["path"].lstrip("/")
    for number in range(IDLE_FILES):
        directory = root / str(number // FILES_PER_DIRECTORY)
        if number % FILES_PER_DIRECTORY == 0:
            directory.mkdir()
        (directory / f"picture-{number}.jpeg").touch()
    compare(f"{IDLE_FILES} idle files", "many", counts_writes=False)

    write = OVERWRITE.format(blocks=mebibytes * BLOCKS_PER_MEBIBYTE)
    start_writer("busy", FILL.format(mebibytes=mebibytes) + LOOP.format(write=write))
    compare(f"a busy file of {mebibytes} MiB", "busy", counts_writes=True)
