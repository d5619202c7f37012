"""Runs deployments, batches and faults for a long time, and checks that memory, disk and object counts stay level."""

import argparse
import json
import signal
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import FIRST_EXCEPTION, ThreadPoolExecutor, wait
from functools import partial
from pathlib import Path
from typing import TextIO

from e2e.harness.checks import passed
from e2e.harness.local_cluster import LocalCluster, local_cluster
from e2e.harness.paths import ROOT
from e2e.scheduling.soak_faults import inject
from e2e.scheduling.soak_load import Load
from e2e.scheduling.soak_rule import judge
from e2e.scheduling.soak_samples import sample
from e2e.scheduling.soak_warm_up import SNAPSHOT_EVERY, warm_up

AGENTS = ("n1", "n2", "n3")


def repeat(seconds: float, activities: list[tuple[float, Callable[[int], None]]]) -> None:
    """Runs each activity at its own interval, until the time is up or one of them fails."""
    stop = threading.Event()

    def loop(interval: float, activity: Callable[[int], None]) -> None:
        turn = 0
        while not stop.is_set():
            due = time.monotonic() + interval
            activity(turn)
            turn += 1
            stop.wait(due - time.monotonic())

    with ThreadPoolExecutor(len(activities)) as pool:
        loops = [pool.submit(loop, *activity) for activity in activities]
        try:
            failed, _ = wait(loops, seconds, FIRST_EXCEPTION)
        finally:
            stop.set()
    for finished in (*failed, *loops):
        finished.result()


def report(samples: list[dict[str, float]]) -> list[str]:
    """Prints each series, and returns those that grew."""
    growing = []
    print(f"\n{'SERIES':<20}{'EARLY':>8}{'LATE':>8}{'PEAK':>8}{'GROWTH':>8}{'ALLOWED':>9}")
    for series in sorted(samples[0]):
        values = [one[series] for one in samples]
        verdict = judge(series.split(".")[1], values)
        figures = f"{verdict.early:8.1f}{verdict.late:8.1f}{max(values):8.1f}{verdict.late - verdict.early:+8.1f}"
        print(f"{series:<20}{figures}{verdict.allowed:9.1f}  {'level' if verdict.level else 'GROWING'}")
        if not verdict.level:
            growing.append(series)
    return growing


def soak(cluster: LocalCluster, minutes: int, output: TextIO) -> None:
    for name in AGENTS:
        cluster.add_agent(name, runtime="docker,process", settings={"logs.max_size": "64KiB"})
    load = Load(cluster)
    load.start()
    start = time.monotonic()
    samples: list[dict[str, float]] = []
    faults: Counter[str] = Counter()

    def measure(turn: int) -> None:
        values, elapsed = sample(cluster, [*cluster.managers, *AGENTS]), time.monotonic() - start
        samples.append(values)
        print(json.dumps({"seconds": round(elapsed), **values}), file=output, flush=True)
        load.check_ticks()
        if turn % 6 == 0:
            shown = ("m1.memory_mib", "m1.disk_mib", "n1.memory_mib", "cluster.tasks")
            print(f"{elapsed / 60:3.0f} min", *(f"{key} {values[key]:.0f}" for key in shown), sep="  ", flush=True)

    # The intervals are coprime, so that faults meet the work at different stages.
    repeat(
        minutes * 60,
        [
            (10, measure),
            (13, load.deploy),
            (41, load.deploy_container),
            (11, load.run_batches),
            (37, partial(inject, cluster, faults)),
        ],
    )
    growing = report(samples)
    passed("faults: " + ", ".join(f"{name} {count}" for name, count in faults.items()))
    load.finish()
    cluster.run("raft verify --timeout 60s")
    passed("the managers have the same state")
    if growing:
        sys.exit(f"error: not level: {', '.join(growing)}")
    passed(f"every series is level over {minutes} minutes")


def main() -> None:
    parser = argparse.ArgumentParser(prog="chaos/drill.sh soak", description=__doc__)
    parser.add_argument("--minutes", type=int, default=30, help="duration after the warm-up (default: 30)")
    parser.add_argument(
        "--samples", type=Path, metavar="FILE", help="where to write the samples (default: target/soak.jsonl)"
    )
    parser.add_argument("--no-warm-up", action="store_true", help="start with empty buffers, and watch them grow")
    args = parser.parse_args()
    if args.minutes < 2:
        parser.error("--minutes must be at least 2")
    path = args.samples or ROOT / "target/soak.jsonl"
    try:
        path.parent.mkdir(exist_ok=True)
        output = path.open("w")
    except OSError as error:
        parser.error(f"cannot write {path}: {error.strerror}")
    # Unwind on SIGTERM, so that the cluster is removed.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    settings = {"raft.snapshot_every": SNAPSHOT_EVERY, "watches.history_size": "1MiB"}
    with output, local_cluster(3, settings) as cluster:
        print(f"the cluster is in {cluster.home}; samples go to {path}", flush=True)
        if not args.no_warm_up:
            start = time.monotonic()
            warm_up(cluster)
            passed(f"the bounded buffers are full after {time.monotonic() - start:.0f} s")
        soak(cluster, args.minutes, output)


if __name__ == "__main__":
    main()
