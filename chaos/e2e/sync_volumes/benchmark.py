"""Measures synchronous volumes: their speed, the time until a new one is protected, and their cost while idle."""

import argparse
import re
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from statistics import median
from typing import Any

from e2e.harness.checks import exit_on_failure, expect_equal
from e2e.harness.commands import run_command
from e2e.harness.kernels.bed import Bed, enter, slowly
from e2e.harness.kernels.machine import Machine, patiently
from e2e.sync_volumes import by_hand, scenarios
from e2e.sync_volumes.databases import POSTGRES, SQLITE
from e2e.sync_volumes.stack import IN_SYNC, PGDATA, SYNCHRONOUS, Roles, Stack

PORTS = {"synchronous": 5441, "by-hand": 5442, "local": 5443}
TARGET_RATIO = 0.9
SIZES = (None, "1GiB", "10GiB")
TARGET_PROTECTION_SECONDS = 5
IDLE_WINDOWS = 3
TARGET_IDLE_RATIO = 1.1
# Enough for twenty containers and their disks.
DEPLOYMENT_SECONDS = 1800
# After its last write, a disk is still flushed and stamped.
SETTLING_SECONDS = 30
# One program reads the counter twice, so that the measurement itself adds nothing to it.
COUNT_FORKS = """
import re, sys, time
def forks():
    return int(re.search(r"processes (\\d+)", open("/proc/stat").read())[1])
before = forks()
time.sleep(int(sys.argv[1]))
print(forks() - before)
"""


@dataclass(frozen=True)
class Bench:
    bed: Bed
    options: argparse.Namespace


def postgres(bed: Bed, name: str) -> Stack:
    stack = Stack(bed, (POSTGRES,), name)
    stack.project["services"][POSTGRES.name]["ports"] = [f"{PORTS[name]}:{POSTGRES.port}"]
    return stack


def deploy_local(bed: Bed, machine: Machine) -> Stack:
    stack = postgres(bed, "local")
    stack.protect({"placement": {"constraints": [f"node.name == {machine}"]}})
    stack.up()
    return stack


def deploy_by_hand(bed: Bed, roles: Roles) -> Stack:
    """Quorate runs the container and publishes its port, but knows nothing about its disk."""
    by_hand.set_up(roles.primary, roles.standby)
    stack = postgres(bed, "by-hand")
    stack.project["services"][POSTGRES.name]["volumes"] = [f"{by_hand.MOUNT_POINT}:{PGDATA}"]
    del stack.project["volumes"]
    placement = {"constraints": [f"node.name == {roles.primary}"]}
    stack.protect({"placement": placement, "scratchPaths": [by_hand.MOUNT_POINT]})
    stack.up()
    return stack


def until_ready(machine: Machine, name: str) -> None:
    def ask() -> None:
        with POSTGRES.connector(machine.address, PORTS[name]) as query:
            # Otherwise the next measurement would pay for these writes.
            query("checkpoint")

    patiently.retry(ask)


def pgbench(machine: Machine, name: str, *options: str) -> str:
    server = ["--host", machine.address, "--port", str(PORTS[name]), "--username", "postgres"]
    output = run_command(["pgbench", *server, *options, "postgres"], 900).checked().stdout
    until_ready(machine, name)
    return output


def compare(machine: Machine, clients: int, rounds: int, seconds: int) -> None:
    rates: dict[str, list[float]] = {name: [] for name in PORTS}
    order = list(PORTS)
    for _ in range(rounds):
        for name in order:
            output = pgbench(machine, name, f"--client={clients}", f"--time={seconds}", "--protocol=prepared")
            [rate] = re.findall(r"^tps = ([\d.]+)", output, re.MULTILINE)
            rates[name].append(float(rate))
        # Each takes each place in turn.
        order.append(order.pop(0))
    print(f"pgbench --client={clients}, median transactions per second:", end="")
    print(",".join(f" {name} {median(values):.0f}" for name, values in rates.items()))
    for peer, remark in (("by-hand", f"; the target is {TARGET_RATIO}"), ("local", "")):
        ratios = [ours / theirs for ours, theirs in zip(rates["synchronous"], rates[peer], strict=True)]
        print(f"  ratio to {peer}: {median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f}){remark}", flush=True)


def speed(bench: Bench) -> None:
    """pgbench on a synchronous volume, on DRBD set up by hand with the same durability, and on a local volume."""
    bed, options = bench.bed, bench.options
    synchronous = postgres(bed, "synchronous")
    synchronous.up()
    roles = synchronous.until_protected()
    bed.make_leader(roles.third)
    deploy_by_hand(bed, roles)
    deploy_local(bed, roles.primary)
    for name in PORTS:
        until_ready(roles.primary, name)
        pgbench(roles.primary, name, "--initialize", f"--scale={max(options.clients)}")
    for clients in options.clients:
        compare(roles.primary, clients, options.rounds, options.seconds)
    # Writes to a stale copy would have been local, and fast.
    expect_equal("the roles after pgbench", synchronous.roles(), roles)


def time_to_protection(bed: Bed, size: str | None) -> float:
    """From the creation that the cluster has recorded until the CLI shows the copy in sync."""
    stack = Stack(bed)
    if size:
        stack.project["volumes"][SQLITE.name]["x-quorate"] = {"size": size}
    clock_offset = float(bed.leader().run("echo $EPOCHREALTIME")) - time.time()
    with ThreadPoolExecutor() as pool:
        up = pool.submit(stack.up)
        slowly.until("the copy to be in sync", lambda: stack.sync_state() == IN_SYNC, interval=0.25)
        protected = time.time() + clock_offset
        up.result()
    return protected - datetime.fromisoformat(stack.inspect()["createTime"]).timestamp()


def protection(bench: Bench) -> None:
    """The time until a new, empty volume of each size has a copy that is in sync."""
    for size in SIZES:
        times = []
        for _ in range(bench.options.creations):
            times.append(time_to_protection(bench.bed, size))
            scenarios.reset(bench.bed)
        figures = f"median {median(times):.1f} s, worst {max(times):.1f} s"
        print(
            f"protected with size {size or 'unset'}: {figures}; the target is {TARGET_PROTECTION_SECONDS}", flush=True
        )


def deploy_idle(bed: Bed, volumes: int, settings: dict[str, Any]) -> Stack:
    """Without a data group, each service's volume has a disk of its own."""
    stack = Stack(bed, name="idle")
    names = [f"idle{number}" for number in range(volumes)]
    sleeper = {"image": "quorate-test/sqlite:1", "pull_policy": "never", "init": True, "command": "sleep infinity"}
    stack.project["services"] = {name: sleeper | {"volumes": [f"{name}:/named"]} for name in names}
    stack.project["volumes"] = {name: {} for name in names}
    stack.protect({"placement": {}} | settings)
    stack.attempt("up", "--wait-timeout", str(DEPLOYMENT_SECONDS), seconds=2 * DEPLOYMENT_SECONDS).checked()
    return stack


def count_forks(machine: Machine, seconds: int) -> int:
    return int(machine.run(f"python3 -c '{COUNT_FORKS}' {seconds}", seconds + 120))


def measure_idle(bed: Bed, what: str, seconds: int) -> float:
    """Returns what all machines together cost, in percent of a host's core."""
    bed.make_leader(bed.machines[0])
    for machine in bed.machines:
        machine.run("sync")
    time.sleep(SETTLING_SECONDS)
    percents = []
    for _ in range(IDLE_WINDOWS):
        before = sum(machine.cpu_seconds() for machine in bed.machines)
        time.sleep(seconds)
        percents.append(100 * (sum(machine.cpu_seconds() for machine in bed.machines) - before) / seconds)
    with ThreadPoolExecutor() as pool:
        forks = sum(pool.map(partial(count_forks, seconds=seconds), bed.machines))
    cpu = f"{median(percents):.1f}% of a host's core ({min(percents):.1f} to {max(percents):.1f})"
    print(f"idle with {what}: {cpu}; {forks} processes and threads started in {seconds} s", flush=True)
    return median(percents)


def idle(bench: Bench) -> None:
    """The CPU and the new processes of all machines, with idle synchronous volumes and with as many local ones."""
    bed, volumes, seconds = bench.bed, bench.options.volumes, bench.options.idle_seconds
    deploy_idle(bed, volumes, {})
    local = measure_idle(bed, f"{volumes} local volumes", seconds)
    scenarios.reset(bed)
    stack = deploy_idle(bed, volumes, SYNCHRONOUS)
    slowly.until("all volumes to be protected", stack.report, DEPLOYMENT_SECONDS)
    synchronous = measure_idle(bed, f"{volumes} synchronous volumes", seconds)
    current = sum(machine.run("cat /proc/drbd").count("ds:UpToDate/UpToDate") for machine in bed.machines)
    expect_equal("the disks that are in sync", current, 2 * volumes)
    print(f"  ratio to local: {synchronous / local:.2f}; the target is {TARGET_IDLE_RATIO}", flush=True)


PARTS = {"speed": speed, "protection": protection, "idle": idle}


def main() -> None:
    parser = scenarios.parser("sync-volumes-bench", __doc__, PARTS)
    parser.add_argument("--rounds", type=int, default=6, help="of pgbench")
    parser.add_argument("--seconds", type=int, default=10, help="of each run of pgbench")
    parser.add_argument("--clients", type=int, nargs="+", default=[1, 4])
    parser.add_argument("--creations", type=int, default=3, help="of a new volume of each size")
    parser.add_argument("--volumes", type=int, default=20, help="the number of idle ones")
    parser.add_argument("--idle-seconds", type=int, default=20, help=f"of each of {IDLE_WINDOWS} idle windows")
    options = parser.parse_args()
    bed = enter(options.bed)
    scenarios.run(bed, options, PARTS, lambda: Bench(scenarios.reset(bed), options))


if __name__ == "__main__":
    with exit_on_failure():
        main()
