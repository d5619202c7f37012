"""Forms the cluster. Each command is first given addresses that cannot work."""

import time

from e2e.harness.bed import BED, address, run
from e2e.harness.checks import expect, passed
from e2e.nat.hosts import BLACK_HOLE, NODE_DIR, ROUTER, inside, quorate, set_up, shell

PROMISED_SECONDS = 15


def refused(host: str, command: str, culprit: str, remedy: str) -> None:
    started = time.monotonic()
    error = run("on", host, "quorate", "cluster", *command.split(), "--foreground", fails=True)
    seconds = time.monotonic() - started
    expect(culprit in error and remedy in error, f"the error does not name {culprit} and {remedy}:\n{error}")
    expect(seconds < PROMISED_SECONDS, f"it took {seconds:.1f} s to report:\n{error}")
    expect(not (BED / "hosts" / host / NODE_DIR).exists(), f"a node remains after:\n{error}")
    passed(f"after {seconds:.1f} s: {error.splitlines()[0]}")


def join_as(role: str) -> str:
    return "join --token " + quorate("m1", "cluster", "token", "create", "-q", "--role", role).strip()


def init() -> None:
    outside = address("m1")
    broadcast = inside("m1", 255)
    refused("m1", f"init --advertise {outside}", outside, "--listen 0.0.0.0")
    refused("m1", f"init --advertise {outside} --listen 127.0.0.1", "127.0.0.1", "--listen 0.0.0.0")
    refused("m1", "init --advertise typo.test", "typo.test", "/etc/hosts")
    refused("m1", f"init --data-address {broadcast}", broadcast, "set --data-address")
    set_up("m1", "init")


def wrong_targets() -> None:
    join = join_as("agent")
    silent = ",".join(f"{BLACK_HOLE}:{port}" for port in range(7421, 7431))
    refused("m2", f"{join} {silent},{address(ROUTER)},typo.test", f"{BLACK_HOLE}:7430", "check the address")
    refused("m2", f"{join} {address('m1')}:7420", f"{address('m1')}:7420", "7421")
    resolver = shell("m2", "cat /etc/resolv.conf").strip()
    shell("m2", f"echo nameserver {BLACK_HOLE} >/etc/resolv.conf")
    refused("m2", f"{join} typo.test", "typo.test", "check the address")
    refused("m2", f"{join} {address('m1')} --advertise typo.test", "typo.test", "/etc/hosts")
    shell("m2", f"echo '{resolver}' >/etc/resolv.conf")


def wrong_own_addresses() -> None:
    agent = f"{join_as('agent')} {address('m1')}"
    manager = f"{join_as('manager')} {address('m1')}"
    seen = f"sees this machine as {address('m2')}"
    refused("m2", f"{agent} --listen {BLACK_HOLE}", BLACK_HOLE, "set --listen")
    refused("m2", f"{agent} --data-address {BLACK_HOLE}", BLACK_HOLE, seen)
    refused("m2", manager, f"{inside('m2')}:7422", seen)
    refused("m2", f"{manager} --advertise 127.0.0.1", "127.0.0.1:7422", seen)


def form() -> None:
    init()
    wrong_targets()
    wrong_own_addresses()
    join = join_as("manager")
    set_up("m2", f"{join} {BLACK_HOLE},{address('m1')}")
    # Through a follower, which redirects.
    set_up("m3", f"{join} {address('m2')}")
    passed("the corrected commands form a cluster of three managers")
