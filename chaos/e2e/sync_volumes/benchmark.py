"""Compares pgbench on a synchronous volume with DRBD set up by hand and with a local volume, and measures idle CPU."""

import argparse
import re
import time
from statistics import median

from e2e.harness.checks import exit_on_failure, expect_equal
from e2e.harness.commands import run_command
from e2e.harness.kernels.bed import Bed, add_bed_option, enter
from e2e.harness.kernels.machine import Machine, patiently
from e2e.sync_volumes import by_hand
from e2e.sync_volumes.changes import until_no_resources
from e2e.sync_volumes.databases import POSTGRES
from e2e.sync_volumes.stack import PGDATA, Roles, Stack, remove_leftovers

PORTS = {"synchronous": 5441, "by-hand": 5442, "local": 5443}
TARGET_RATIO = 0.9
IDLE_WINDOWS = 3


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


def measure_idle(what: str, roles: Roles, seconds: int) -> None:
    """The third machine leads, and shows how much the figures vary without any volume."""
    machines = {"primary": roles.primary, "standby": roles.standby, "third": roles.third}
    percents: dict[str, list[float]] = {role: [] for role in machines}
    for machine in machines.values():
        machine.run("sync")
    for _ in range(IDLE_WINDOWS):
        before = {role: machine.cpu_seconds() for role, machine in machines.items()}
        time.sleep(seconds)
        for role, machine in machines.items():
            percents[role].append(100 * (machine.cpu_seconds() - before[role]) / seconds)
    figures = (f"{role} {median(each):.1f} ({min(each):.1f} to {max(each):.1f})" for role, each in percents.items())
    print(f"idle with {what}, in % of a host's core: {', '.join(figures)}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(prog="chaos/drill.sh sync-volumes-bench", description=__doc__)
    parser.add_argument("--rounds", type=int, default=6)
    parser.add_argument("--seconds", type=int, default=10, help="of each run of pgbench")
    parser.add_argument("--clients", type=int, nargs="+", default=[1, 4])
    parser.add_argument("--idle-seconds", type=int, default=20, help=f"of each of {IDLE_WINDOWS} idle windows")
    add_bed_option(parser)
    options = parser.parse_args()
    bed = enter(options.bed)
    remove_leftovers(bed)
    by_hand.remove(bed)

    synchronous = postgres(bed, "synchronous")
    synchronous.up()
    roles = synchronous.until_protected()
    bed.make_leader(roles.third)
    until_ready(roles.primary, synchronous.name)
    measure_idle("a synchronous volume", roles, options.idle_seconds)

    by_hand_stack = deploy_by_hand(bed, roles)
    deploy_local(bed, roles.primary)
    for name in PORTS:
        until_ready(roles.primary, name)
        pgbench(roles.primary, name, "--initialize", f"--scale={max(options.clients)}")
    for clients in options.clients:
        compare(roles.primary, clients, options.rounds, options.seconds)
    # Writes to a stale copy would have been local, and fast.
    expect_equal("the roles after pgbench", synchronous.roles(), roles)

    synchronous.down()
    by_hand_stack.down()
    by_hand.remove(bed)
    until_no_resources(bed)
    bed.make_leader(roles.third)
    measure_idle("a local volume", roles, options.idle_seconds)


if __name__ == "__main__":
    with exit_on_failure():
        main()
