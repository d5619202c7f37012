"""The `floating` drill: a floating address on one manager and two agents. Arguments select steps by name."""

import os
import re
import signal
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from e2e.entry import site
from e2e.entry.site import FLOATING, MAX_OUTAGE, NAME, PUBLISHED_PORT, holders, reported, until_settled
from e2e.entry.visitors import fetch, plain, visiting
from e2e.half_failures.hosts import NETWORK_LOCK, boot, data_directory, dropping, node_pid, power_off
from e2e.harness.bed import BED, HOSTS, OUTSIDE, TIMEOUT, address, has_exited, kill, run, spawn, start, until
from e2e.harness.checks import Failure, exit_on_failure, expect, expect_equal, passed
from e2e.harness.cli import attempt, cli, quorate, until_healthy
from e2e.harness.commands import run_command
from e2e.harness.wait import Wait

KEEPALIVED = "/usr/sbin/keepalived"
OWNERS_ADDRESS = "10.0.0.99"
# The first that the cluster would choose.
OWNERS_ROUTER_ID = 239
OWNERS_CONFIG = f"""
vrrp_instance owner {{
    interface eth0
    virtual_router_id {OWNERS_ROUTER_ID}
    virtual_ipaddress {{
        {OWNERS_ADDRESS}/24
    }}
}}
"""
ROUTE = plain(FLOATING)
BUSY_LOOPS_PER_CORE = 8
OVERLOAD_SECONDS = 60


def add(*words: str, fails: bool = False) -> str:
    return quorate("gateway", "address", "add", *words, fails=fails)


def remove(floating: str) -> None:
    quorate("gateway", "address", "rm", floating)
    until(f"{floating} to be released", lambda: not holders(floating))


def expect_refusal(reason: str, *words: str) -> None:
    error = add(*words, fails=True)
    expect(reason in error, f"expected {reason}: {error}")
    expect_equal("the addresses", quorate("gateway", "address", "ls", "-q").strip(), "")
    passed(f"Refused: {error.splitlines()[0]}")


def daemon(host: str) -> int:
    return int((data_directory(host) / NETWORK_LOCK).read_text() or 0)


def keepalived(host: str) -> list[int]:
    files = [f"/run/quorate-floating/{FLOATING}/{name}.pid" for name in ("vrrp", "keepalived")]
    return [int(pid) for pid in run("on", host, "cat", *files).split()]


def until_moved_from(host: str, floating: str = FLOATING) -> None:
    until(f"{floating} to leave {host}", lambda: len(found := holders(floating)) == 1 and host not in found)


def serves_api(host: str) -> bool:
    """Whether a client that verifies the certificate against the address gets a response."""
    root = data_directory("m1") / "tls/ca.pem"
    return run_command(["curl", "--noproxy", "*", "-m", "5", "--cacert", root, f"https://{host}:7420/"], 10).succeeded


@contextmanager
def without_keepalived(host: str) -> Iterator[None]:
    run("on", host, "mount", "--bind", "/dev/null", KEEPALIVED)
    try:
        yield
    finally:
        run("on", host, "umount", KEEPALIVED)


def set_up() -> None:
    site.deploy()
    (BED / "owner.conf").write_text(OWNERS_CONFIG)
    spawn("n1", "owner", KEEPALIVED, "--dont-fork", "--no-syslog", "--use-file", BED / "owner.conf")
    until("the owner's own keepalived", lambda: holders(OWNERS_ADDRESS))
    expect_refusal("in use by the machine with MAC address", OUTSIDE)
    expect_refusal("in use by node n1", address("n1"))
    expect_refusal("in use", OWNERS_ADDRESS)
    expect_refusal("broadcast", "10.0.0.255")
    expect_refusal("on no node's subnet", "192.0.2.9")
    expect_refusal("network.address_hook", "192.0.2.9", "--provider")
    expect_refusal("invalid IP address", "shop")
    with without_keepalived("n2"):
        with without_keepalived("m1"), without_keepalived("n1"):
            expect_refusal("install the package keepalived", FLOATING)
        added = add(f" {FLOATING}/24")
        expect_equal("the first visit", fetch(ROUTE, NAME), "")
        expect("node n2: keepalived was not found" in added, added)
        expect("another node has reached it" in added, added)
        [holder] = holders()
    expect_equal("the holder after n2 has joined in", until_settled(), holder)
    expect(reported()["routerId"] != OWNERS_ROUTER_ID, "the cluster took the router ID of another keepalived")
    passed("the address works when add returns, and a node joins in once it has keepalived")


def drains() -> None:
    with visiting(ROUTE, NAME) as routed, visiting(plain(FLOATING, PUBLISHED_PORT), NAME) as published:
        for host in ("n1", "n2", "m1"):
            site.move_to(host)
            until(f"the API through {host}", lambda: serves_api(FLOATING))
        quorate("node", "drain", "m1", "--yes")
        expect("m1" not in holders(), "the drain ended before the address had moved")
        quorate("node", "undrain", "m1")
    routed.expect_no_failure()
    published.expect_no_failure()
    passed(f"each host serves the API, and is drained. Route: {routed}. Published port: {published}")
    add(FLOATING, "--no-api")
    until("the API to close", lambda: not serves_api(FLOATING))
    add(FLOATING)


def overload() -> None:
    holder = until_settled()
    logs = {host: f"{host}-addresses" for host in HOSTS}
    with ExitStack() as processes:
        monitors = [spawn(host, log, "ip", "monitor", "address") for host, log in logs.items()]
        for monitor in monitors:
            processes.callback(os.kill, monitor, signal.SIGKILL)
        for _ in range(BUSY_LOOPS_PER_CORE * len(os.sched_getaffinity(0))):
            processes.callback(os.kill, spawn(holder, "busy", "sh", "-c", "while :; do :; done"), signal.SIGKILL)
        load = ["wrk", "--connections=256", f"--duration={OVERLOAD_SECONDS}s", f"--header=Host: {NAME}"]
        report = run_command([*load, f"http://{FLOATING}/"], 2 * OVERLOAD_SECONDS).checked().stdout
        expect(not any(map(has_exited, monitors)), "a host's addresses were not watched to the end")
    changed = [host for host, log in logs.items() if FLOATING in (BED / f"{log}.log").read_text()]
    expect_equal("the hosts that took or dropped the address", changed, [])
    [requests] = re.findall(r"(\d+) requests in", report)
    refused = sum(map(int, re.findall(r"Non-2xx or 3xx responses: (\d+)", report)))
    expect(refused < int(requests) / 2, f"the load did not reach the replicas:\n{report}")
    passed(f"the address stays on an overloaded machine, which answers {requests} requests in {OVERLOAD_SECONDS} s")


def restarts() -> None:
    site.move_to("n1")
    before = keepalived("n1")
    old = daemon("n1")
    with visiting(ROUTE, NAME) as visits:
        kill("n1")
        start("n1")
        kill("n1", signal.SIGTERM)
        run("on", "n1", "sh", "-c", 'old=$(command -v quorate); cp "$old" "$old.new"; mv "$old.new" "$old"')
        start("n1")
        until("the daemon's replacement", lambda: has_exited(old))
        kill("m1")
        start("m1")
    visits.expect_no_failure()
    expect_equal("the holder and its keepalived", (until_settled(), keepalived("n1")), ("n1", before))
    passed(f"the address stays through restarts and an upgrade: {visits}")


def shutdown() -> None:
    site.move_to("n1")
    processes = keepalived("n1")
    with visiting(ROUTE, NAME) as visits:
        kill("n1", signal.SIGPWR)
    visits.expect_no_failure()
    expect(all(map(has_exited, processes)), "keepalived outlived the shutdown")
    start("n1")
    passed(f"the address moves before a shutdown: {visits}")


def crashes() -> None:
    for what, signals in [("killed", [signal.SIGSTOP, signal.SIGKILL]), ("frozen", [signal.SIGSTOP])]:
        holder = until_settled()
        processes = keepalived(holder)
        with visiting(ROUTE, NAME) as visits:
            # Stopped first, so that neither process can clean up after the other.
            for number in signals:
                for pid in processes:
                    os.kill(pid, number)
            until_moved_from(holder)
        passed(f"a {what} keepalived leaves no address behind: {visits}")
    site.move_to("n1")
    with visiting(ROUTE, NAME) as visits:
        power_off("n1")
        cut = time.monotonic()
        until_moved_from("n1")
    start("n1")
    passed(f"the node and its daemon are killed: served again after {visits.served_again(cut):.2f} s")
    holder = until_settled()
    with visiting(ROUTE, NAME) as visits:
        os.kill(daemon(holder), signal.SIGSTOP)
        cut = time.monotonic()
        until_moved_from(holder)
    os.kill(daemon(holder), signal.SIGKILL)
    passed(f"the daemon is frozen: served again after {visits.served_again(cut):.2f} s")


def stale_map() -> None:
    site.move_to("n1")
    kill("n1")
    until_moved_from("n1")
    start("n1")
    passed("the address leaves a node whose agent stays away")


def no_quorum() -> None:
    site.move_to("n1")
    kill("m1")
    with visiting(ROUTE, NAME) as visits:
        with site.unplugged("n1", keeps_carrier=True) as cut:
            visits.until_steady()
        until("one holder after the partition", lambda: len(holders()) == 1)
    outage = visits.served_again(cut)
    expect(outage <= MAX_OUTAGE, f"served again only after {outage:.2f} s")
    start("m1")
    passed(f"without a manager, served again after {outage:.2f} s: {visits}")


def blocked_vrrp() -> None:
    with ExitStack() as firewalls:
        for host in HOSTS:
            firewalls.enter_context(dropping(host, "-i eth0 -p 112", "-o eth0 -p 112"))
        until("two warnings", lambda: str(reported().get("warnings")).count("IP protocol 112") == 2)
        expect_equal("the number of holders", len(holders()), 1)
    passed("a firewall that drops VRRP is reported, and leaves one holder")


def one_way_vrrp() -> None:
    site.move_to("m1")
    with dropping("m1", "-i eth0 -p 112"):
        quorate("node", "drain", "m1", "--ignore-global", "--yes")
        try:
            until_moved_from("m1")
            until("the route", lambda: not fetch(ROUTE, NAME))
        finally:
            quorate("node", "undrain", "m1")
    passed("the address leaves a drained node whose firewall lets VRRP out but not in")


def filtering_network() -> None:
    """Like a cloud's network, it passes VRRP but not the address."""
    floating = "10.0.0.101"
    with ExitStack() as filters:
        for host in HOSTS:
            run("on", host, "iptables", "-t", "raw", "-I", "PREROUTING", "-i", "eth0", "-d", floating, "-j", "DROP")
            filters.callback(run, "on", host, "iptables", "-t", "raw", "-D", "PREROUTING", "1")
        error = add(floating, fails=True)
        expect("cannot reach it" in error and "DNS records" in error, error)
        [holder] = holders(floating)
        status = run_command([*cli(), "status"], TIMEOUT).output
        expect(floating in status, status)
    until("another node to reach it", lambda: reported(floating).get("reachedBy"))
    expect_equal("the holder", until_settled(floating), holder)
    remove(floating)
    passed(f"an address that the network drops is no success, and does not move: {error.splitlines()[0]}")


def ipv6() -> None:
    floating = "fd00::100"
    run("ip", "address", "add", "fd00::fe/64", "dev", "bed", "nodad")
    for number, host in enumerate(HOSTS, 1):
        run("on", host, "ip", "address", "add", f"fd00::{number}/64", "dev", "eth0", "nodad")
    expect("in use" in add("fd00::fe", fails=True), "an IPv6 address in use was not recognized")
    add("[FD00:0::100]")
    holder = until_settled(floating)
    until("the API over IPv6", lambda: serves_api(f"[{floating}]"))
    with visiting(plain(floating), NAME) as visits, site.unplugged(holder) as cut:
        visits.until_steady()
    remove(floating)
    passed(f"IPv6: served again after {visits.served_again(cut):.2f} s")


def provider() -> None:
    """The provider is a route of the harness, which the hook changes."""
    floating = "192.0.2.9"
    hook = BED / "hook"
    # It runs for the subnet's address too. A route for that would outlast a move to m1, which has no hook.
    hook.write_text(
        f'#!/bin/sh\n[ "$1" = {floating} ] || exit 0\n'
        f'[ ! -e "{BED}/refuse-$2" ] || exit 3\n'
        f'exec nsenter --target {os.getpid()} --net ip route replace "$1" via "$OWN_ADDRESS"\n'
    )
    hook.chmod(0o755)
    for host in ("n1", "n2"):
        power_off(host)
        start(host, environment={"QUORATE_AGENT_NETWORK__ADDRESS_HOOK": str(hook), "OWN_ADDRESS": address(host)})
    until_settled()
    add(floating, "--provider")
    expect_equal("the first visit", fetch(plain(floating), NAME), "")
    holder = until_settled(floating, members=2)
    with visiting(plain(floating), NAME) as visits, site.unplugged(holder) as cut:
        visits.until_steady()
    passed(f"a hook moves a provider's address: served again after {visits.served_again(cut):.2f} s")

    until_settled(floating, members=2)
    with site.unplugged(holder, keeps_carrier=True):
        until("the cut-off node to call the provider", lambda: address(holder) in run("ip", "route", "show", floating))
    until_settled(floating, members=2)
    until("the holder to call the provider again", lambda: not fetch(plain(floating), NAME))
    passed("the holder reclaims the address from a node that was cut off")

    with dropping("n1", "-i eth0 -p 112", "-o eth0 -p 112"):
        until("two holders", lambda: len(holders(floating)) == 2)
        Wait(120).until("one of them to yield", lambda: len(holders(floating)) == 1)
        until("the remaining holder to call the provider", lambda: not fetch(plain(floating), NAME))
    passed("without VRRP, the provider ends up routing to the node that keeps the address")

    remove(floating)
    refusals = [BED / f"refuse-{host}" for host in ("n1", "n2")]
    for file in refusals:
        file.touch()
    error = add(floating, "--provider", fails=True)
    expect("hook failed" in error, error)
    for file in refusals:
        file.unlink()
    remove(floating)
    passed(f"a failing hook is no success: {error.splitlines()[0]}")


def removal() -> None:
    site.move_to("n2")
    processes = keepalived("n2")
    with visiting(ROUTE, NAME) as visits:
        quorate("node", "rm", "n2", "--force", "--yes")
        until("the removed node to stop keepalived", lambda: all(map(has_exited, processes)))
        holder = until_settled(members=2)
        power_off("n2")
        boot("n2")
        visits.until_steady()
    expect_equal("the holders", holders(), [holder])
    passed(f"a removed node gives the address up: {visits}")


def tear_down() -> None:
    processes = keepalived("m1") + keepalived("n1")
    remove(FLOATING)
    until("keepalived to end", lambda: all(map(has_exited, processes)))
    until("the owner's address", lambda: holders(OWNERS_ADDRESS) == ["n1"])
    passed("rm stops the cluster's keepalived, and no other")


STEPS = [
    drains,
    overload,
    restarts,
    shutdown,
    crashes,
    stale_map,
    no_quorum,
    blocked_vrrp,
    one_way_vrrp,
    filtering_network,
    ipv6,
    provider,
    removal,
]


def main() -> None:
    steps = {step.__name__: step for step in STEPS}
    names = sys.argv[1:] or list(steps)
    expect(set(names) <= set(steps), f"the steps are {', '.join(steps)}")
    set_up()
    failed = []
    for name in names:
        start(*(host for host in HOSTS if has_exited(node_pid(host))))
        until_healthy()
        site.until_all_tasks_serve()
        until_settled()
        try:
            steps[name]()
        except Failure as failure:
            print(f"✗ {name}: {failure}\n{attempt('gateway', 'address', 'ls')}", flush=True)
            failed.append(name)
    tear_down()
    expect(not failed, f"these steps failed: {', '.join(failed)}")


if __name__ == "__main__":
    with exit_on_failure():
        main()
