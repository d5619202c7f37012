"""Each fault is applied to the leader and taken back. It returns what it has measured."""

import os
import time
from collections.abc import Callable
from dataclasses import dataclass

from e2e.half_failures import hosts
from e2e.half_failures.cluster import (
    AGENT,
    LOG_LINE,
    SPARE,
    agents_task,
    client,
    leader_known_to,
    make_leader,
    ready_nodes,
)
from e2e.half_failures.load import Load
from e2e.harness.bed import BED, MANAGERS, address, until
from e2e.harness.checks import expect, expect_equal

LEASE = int(os.environ["QUORATE_MANAGER_NODES__LEASE"].removesuffix("s"))
# Long enough for a node to be marked down.
HOLD = 2 * LEASE + 5
TUNNEL = "-p udp --dport 4790"
# The copy of m1's disk from before the others joined.
ALONE = "alone"
# A client starts at a random manager.
CALL_ROUNDS = 4


def check_calls() -> None:
    """Every kind of call succeeds at the first attempt."""
    task = agents_task()
    file = BED / "copied"
    for _ in range(CALL_ROUNDS):
        text = str(time.time_ns())
        file.write_text(text)
        client("cp", str(file), f"{task}:/tmp/copied").checked()
        expect_equal("the copied file", client("exec", task, "--", "cat", "/tmp/copied").checked().stdout, text)
        expect(LOG_LINE in client("logs", task).checked().stdout, "the task's log is incomplete")
        client("node", "label", AGENT, f"call={text}").checked()


def roll_back(manager: str, load: Load) -> str:
    copy = hosts.save_disk(manager, "earlier")
    # The copy must lack writes, and a vote.
    make_leader(other_than(manager))
    make_leader(manager)
    load.until_all_serve()
    hosts.power_off(manager)
    hosts.boot_from(manager, copy)
    time.sleep(HOLD)
    return ""


def roll_back_to_alone(manager: str, _: Load) -> str:
    hosts.power_off(manager)
    hosts.boot_from(manager, BED / f"{ALONE}.disk")
    time.sleep(HOLD)
    return ""


def clone(manager: str, load: Load) -> str:
    with hosts.clone_running(manager, hosts.save_disk(manager, "clone")):
        time.sleep(HOLD)
        load.until_all_serve()
    return ""


def clone_agent(manager: str, load: Load) -> str:
    log = BED / f"{SPARE}.log"

    def refusals() -> int:
        return log.read_text().count("stays out of the cluster") if log.exists() else 0

    before = refusals()
    with hosts.clone_running(AGENT, hosts.save_disk(AGENT, "clone")):
        until("the clone to be refused", lambda: refusals() > before)
        hosts.power_off(SPARE)
        # A new leader has heard neither agent, and the clone has the chance to dial it first.
        with hosts.paused(AGENT):
            make_leader(other_than(manager))
            hosts.boot(SPARE)
            until("the restarted clone to stay out", lambda: refusals() > before + 1)
        time.sleep(HOLD)
        load.until_all_serve()
    return ""


def block_ports(manager: str, _: Load) -> str:
    witness = other_than(manager)
    with hosts.dropping(manager, "-i eth0 -p tcp --dport 7420:7422"):
        began = time.monotonic()
        until("another leader", lambda: leader_known_to(witness) not in ("", manager), interval=0.05)
        took = time.monotonic() - began
        time.sleep(HOLD)
        check_calls()
    return f"replaced after {took:.1f} s"


def cut_agent(manager: str, _: Load) -> str:
    def is_proxied() -> bool:
        return "only through another manager" in client("node", "inspect", AGENT).checked().stdout

    with hosts.dropping(manager, f"-s {address(AGENT)} -p tcp --dport 7420:7422"):
        end = time.monotonic() + HOLD
        while time.monotonic() < end:
            expect(AGENT in ready_nodes(), f"{AGENT} is not ready")
            time.sleep(0.5)
        # An election since the cut would have made the proxy unnecessary.
        make_leader(manager)
        until(f"{AGENT} to report its proxy", is_proxied)
        check_calls()
    began = time.monotonic()
    until(f"{AGENT} to return to the direct path", lambda: not is_proxied())
    return f"direct again after {time.monotonic() - began:.1f} s"


def unplug(manager: str, load: Load) -> str:
    with hosts.dropping(manager, "-i eth0", "-o eth0"):
        began = time.monotonic()
        check_calls()
        return f"traffic left after {load.until_clean(began):.1f} s"


def set_clock_ahead(manager: str, _: Load) -> str:
    with hosts.clock_a_year_ahead(manager):
        time.sleep(HOLD)
    return ""


def break_tunnel(match: str) -> Callable[[str, Load], str]:
    def apply(manager: str, load: Load) -> str:
        with hosts.dropping(manager, match):
            return f"traffic left after {load.until_clean(time.monotonic()):.1f} s"

    return apply


def other_than(manager: str) -> str:
    return next(other for other in MANAGERS if other != manager)


@dataclass(frozen=True)
class Fault:
    apply: Callable[[str, Load], str]
    # Whether the manager's host is cut from the overlay for a while, so that requests may fail.
    breaks_traffic: bool = False
    # Whether its node forgets its own task, which may therefore restart.
    forgets_task: bool = False
    managers: tuple[str, ...] = tuple(MANAGERS)


FAULTS = {
    "cut-agent": Fault(cut_agent),
    "unplug": Fault(unplug, breaks_traffic=True),
    "blocked-ports": Fault(block_ports),
    "dead-tunnel": Fault(break_tunnel(f"-i eth0 {TUNNEL}"), breaks_traffic=True),
    "large-packets": Fault(break_tunnel(f"{TUNNEL} -m length --length 1200:65535"), breaks_traffic=True),
    "clock": Fault(set_clock_ahead),
    "clone": Fault(clone),
    "clone-agent": Fault(clone_agent, managers=("m1",)),
    "rollback": Fault(roll_back),
    "rollback-alone": Fault(roll_back_to_alone, breaks_traffic=True, forgets_task=True, managers=("m1",)),
}
