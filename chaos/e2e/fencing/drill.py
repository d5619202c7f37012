"""A fenced database keeps serving while no successor can start, and never serves beside one. Only clients judge."""

import argparse
import os
import signal
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any

from e2e.entry.site import FLOATING, holders, until_settled
from e2e.fencing.clients import writing
from e2e.harness.bed import BED, HOSTS, has_exited, kill, run, spawn, start, until
from e2e.harness.checks import Failure, exit_on_failure, expect, expect_equal, passed
from e2e.harness.cli import document, leader, quorate, until_healthy
from e2e.harness.ledger import seconds
from e2e.harness.power import plug_in, unplug

# Longer than a lease, its grace period and the leader's wait.
OUTAGE = 35
# Long enough for a lease to lapse.
LEASE = 20
MAX_FAILOVER = 35
# Only packets with data. The managers' probes of the port must still connect, or the leader would hand over.
AGENT_MESSAGES = "tcp dport 7421 tcp flags & psh == psh"
WRITERS = ("db", "host-port", "on-host")


def volume() -> Any:
    return document("volume", "inspect", "ledger_data")["volume"]


def roles() -> tuple[str, str, str]:
    """The primary, the node of its standby copy and the third one, once the copy is current."""
    until_healthy()
    now = time.time()

    def protected() -> Any:
        found = volume()
        copied = found.get("standby", {}).get("copyTime")
        return found if copied and seconds(copied) > now else None

    found = until("a current standby copy", protected, interval=2)
    [third] = set(HOSTS) - {found["node"], found["standby"]["node"]}
    return found["node"], found["standby"]["node"], third


def lead_from(host: str) -> None:
    if leader() != host:
        quorate("cluster", "transfer-leader", host)
        until_healthy()


def node(host: str) -> int:
    return int((BED / f"{host}.pid").read_text())


def daemon(host: str) -> int:
    return int(run("on", host, "cat", "/run/quorate-network.owner/lock"))


def watchdogs(host: str) -> list[int]:
    return [int(pid) for pid in run("on", host, "sh", "-c", "cat /run/quorate-fencing/*/*.watchdog").split()]


@contextmanager
def frozen(*pids: int) -> Iterator[None]:
    def send(how: signal.Signals) -> None:
        for pid in pids:
            with suppress(ProcessLookupError):
                os.kill(pid, how)

    send(signal.SIGSTOP)
    try:
        yield
    finally:
        send(signal.SIGCONT)


@contextmanager
def dropping(host: str, match: str) -> Iterator[None]:
    chain = f"chain output {{ type filter hook output priority -400; {match} drop; }}"
    run("on", host, "nft", "-f", "-", stdin=f"table inet drill {{\n{chain}\n}}\n")
    try:
        yield
    finally:
        run("on", host, "nft", "delete table inet drill")


def give_address_to(host: str) -> None:
    """A node whose daemon is frozen gives the address up."""
    if until_settled() != host:
        with frozen(*(daemon(other) for other in HOSTS if other != host)):
            until(f"{host} to hold the address", lambda: holders() == [host])
    expect_equal("the holder", until_settled(), host)


def deploy() -> None:
    """The promise comes second, so that the first steps meet tasks that were fenced while they ran."""
    text = Path(__file__).with_name("compose.yaml").read_text()
    file = BED / "compose.yaml"
    file.write_text(text.replace("x-quorate: {survive: node-loss}", ""))
    quorate("compose", "-f", file, "up", "--wait")
    with writing(volume()["node"]) as clients:
        file.write_text(text)
        quorate("compose", "-f", file, "up", "--wait")
        clients.expect_undisturbed()
    passed("adding the fence stopped no task")


def quorum_killed() -> str:
    primary, standby, third = roles()
    with writing(primary) as clients:
        kill(standby)
        kill(primary, signal.SIGTERM)
        time.sleep(OUTAGE)
        start(primary)
        start(standby)
        time.sleep(LEASE)
        clients.expect_undisturbed()
    return f"no task stopped while only {third} ran its node, or when the primary returned first"


def quorum_frozen() -> str:
    primary, standby, third = roles()
    with writing(primary) as clients:
        with frozen(node(primary)):
            with frozen(node(standby), node(third)):
                time.sleep(OUTAGE)
            time.sleep(7)
        time.sleep(LEASE)
        clients.expect_undisturbed()
    return "no task stopped while all nodes were frozen, or when the primary returned last"


def managers_unreachable() -> str:
    primary, standby, third = roles()
    lead_from(third)
    with writing(primary) as clients:
        # One after the other, or the leader would wait out a mass silence.
        with ExitStack() as last:
            with dropping(standby, AGENT_MESSAGES):
                time.sleep(7)
                last.enter_context(dropping(primary, AGENT_MESSAGES))
                time.sleep(OUTAGE)
                expect_equal("the leader", leader(), third)
                expect("UNAVAILABLE" in volume()["state"], "the primary was not marked down")
            until("the standby to return", lambda: "READY" in document("node", "inspect", standby)["node"]["status"])
            time.sleep(2)
        time.sleep(LEASE)
        clients.expect_undisturbed()
    return "nothing stopped or was promoted although both nodes were marked down, and the standby returned first"


def restarts() -> str:
    primary, standby, third = roles()
    with writing(primary) as clients:
        with frozen(daemon(primary)):
            time.sleep(LEASE)
        kill(standby)
        kill(third)
        time.sleep(LEASE)
        os.kill(daemon(primary), signal.SIGKILL)
        time.sleep(5)
        kill(primary)
        (BED / f"{primary}.pid").write_text(str(spawn(primary, primary, "quorate", "node", "run")))
        time.sleep(LEASE)
        clients.expect_undisturbed()
        run("on", primary, "sh", "-c", "docker kill $(docker ps -q --filter label=quorate.job=ledger-db)")
        clients.until_new_run("db")
    start(standby, third)
    return "a frozen daemon stops nothing; without a quorum, the daemon, the agent and a crashed container restart"


def cut_off() -> str:
    primary, standby, third = roles()
    with writing(primary) as clients:
        kill(standby)
        kill(third)
        with dropping(standby, "udp dport 4790"):
            began = time.monotonic()
            time.sleep(OUTAGE)
        stopped = max(clients.end_of_first_run(service) for service in WRITERS) - began
        expect(stopped < 25, f"without confirmations, the tasks still responded after {stopped:.0f} s")
        start(standby, third)
        for service in WRITERS:
            clients.expect_one_writer(service)
    expect_equal("the node of the volume", volume()["node"], primary)
    return f"a primary that nobody confirms stopped after {stopped:.0f} s, and started again on its own data"


def freeze(what: str, processes: Callable[[str], list[int]], services: tuple[str, ...] = WRITERS) -> str:
    primary, _, _ = roles()
    give_address_to(primary)
    with writing(primary) as clients:
        with frozen(*processes(primary)):
            began = time.monotonic()
            back = clients.until_new_run("db", "site") - began
            clients.until_new_run("on-host")
            time.sleep(5)
        until_healthy()
        time.sleep(5)
        for service in services:
            clients.expect_one_writer(service)
    expect(back <= MAX_FAILOVER, f"the site was back only after {back:.1f} s")
    stopped = clients.end_of_first_run("db") - began
    return f"frozen {what}: the last response came after {stopped:.1f} s, and the successor's first after {back:.1f} s"


def power_cut() -> str:
    primary, _, _ = roles()
    lead_from(primary)
    give_address_to(primary)
    with writing(primary) as clients:
        cut = unplug(primary)
        back = clients.until_new_run("db", "site") - cut.at
        plug_in(cut)
        until_healthy()
        for service in WRITERS:
            clients.expect_one_writer(service)
            expect_equal(f"the runs of {service}", len(clients.runs(service)), 2)
    expect(back <= MAX_FAILOVER, f"the site was back only after {back:.1f} s")
    return f"the machine with the primary, the leader and the address lost power: back after {back:.1f} s"


STEPS: dict[str, Callable[[], str]] = {
    "quorum-killed": quorum_killed,
    "quorum-frozen": quorum_frozen,
    "managers-unreachable": managers_unreachable,
    "restarts": restarts,
    "cut-off": cut_off,
    "frozen-agent": partial(freeze, "agent", lambda host: [node(host)]),
    "frozen-daemon": partial(freeze, "agent and daemon", lambda host: [node(host), daemon(host)]),
    # Only the kernel is left, which does not fence a task on the host's network.
    "frozen-watchdogs": partial(
        freeze,
        "agent, daemon and watchdogs",
        lambda host: [node(host), daemon(host), *watchdogs(host)],
        ("db", "host-port"),
    ),
    "power-cut": power_cut,
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--steps", nargs="+", choices=list(STEPS), default=list(STEPS))
    steps = parser.parse_args().steps
    quorate("gateway", "address", "add", FLOATING)
    until_settled()
    deploy()
    failed = []
    for step in steps:
        try:
            passed(STEPS[step]())
        except Failure as failure:
            print(f"✗ {time.strftime('%T')} {step}: {failure}", flush=True)
            failed.append(step)
            start(*(host for host in HOSTS if has_exited(node(host))))
    expect(not failed, f"failed steps: {' '.join(failed)}")


if __name__ == "__main__":
    with exit_on_failure():
        main()
