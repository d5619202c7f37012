"""Each fault is applied, held until the clients are served in spite of it, and taken back."""

import re
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import cache
from http import HTTPStatus

from e2e.harness.bed import MANAGERS, address, has_exited, kill, until
from e2e.harness.checks import expect
from e2e.harness.wait import Wait
from e2e.managers import cluster, hosts
from e2e.managers.clients import Clients, stored_jobs, write_large

# Writes succeed again within this many seconds.
LIMIT = 10
# A fault outlasts the limit, so that its end cannot be what helps.
PATIENCE = LIMIT + 5
# Longer than managers take to consider the cluster idle.
IDLE_SECONDS = 6
# More elections than the real cluster holds during the steps with clones.
TERMS_AHEAD = 5
FULL_DISK = "its disk is full"


@dataclass
class Step:
    manager: str
    is_leader: bool
    clients: Clients
    problems: list[str] = field(default_factory=list)
    remarks: list[str] = field(default_factory=list)
    # The manager that must set its store aside.
    rolled_back: str = ""
    # The only writes that must survive, if the fault destroys every copy of the others.
    preserved: set[str] | None = None

    @property
    def others(self) -> list[str]:
        return [other for other in MANAGERS if other != self.manager]

    def begin(self) -> None:
        """Gives the manager its role, and measures the gaps from then on."""
        if self.is_leader or cluster.leads(self.manager):
            cluster.make_leader(self.manager if self.is_leader else self.others[0])
        expect(self.clients.are_served(PATIENCE), "writes fail before the fault")
        self.clients.resume()

    def check(self, holds: object, problem: str) -> None:
        """Unlike `expect`, lets the step go on."""
        if not holds:
            self.problems.append(problem)

    def soon(self, condition: Callable[[], object], problem: str) -> None:
        self.check(Wait(PATIENCE, 0.5).comes_true(condition, PATIENCE), problem)

    def hold(self, seconds: float = 0) -> None:
        time.sleep(seconds)
        self.check(self.clients.are_served(PATIENCE), "a client's writes did not succeed while the fault lasted")

    def status_says(self, words: str) -> None:
        pattern = re.compile(rf"{self.manager}\b.*({words})")
        self.soon(lambda: pattern.search(cluster.status()), f"the status does not say '{words}' of {self.manager}")

    def turns_unready(self) -> None:
        def is_unready() -> bool:
            return cluster.probe(self.manager, "/readyz") == HTTPStatus.SERVICE_UNAVAILABLE

        self.soon(lambda: is_unready() and any(map(cluster.leads, self.others)), f"{self.manager} stays ready")


@cache
def rehearse_restore() -> int:
    """Runs copies of all managers on a network of their own, through a reboot and elections. Returns their term."""
    console = hosts.SPARES["m1"]
    hosts.save_disks(*MANAGERS)
    for manager, spare in hosts.SPARES.items():
        hosts.connect(spare, "isolated", address(manager))
        hosts.restore_disk(spare, original=manager)
    for lead in (0, TERMS_AHEAD):
        for spare in hosts.SPARES.values():
            hosts.boot(spare, settings=("QUORATE_MANAGER_NODE__DEDICATED=true",))
        try:
            until("the copies to form a cluster", lambda: "tolerates 1 failure" in cluster.status(console))
            for _ in range(lead):
                until("a copy to take over", lambda: cluster.cli("cluster", "transfer-leader", host=console).succeeded)
            cluster.cli("node", "label", "m1", f"rehearsal={lead}", host=console).checked()
            term = cluster.term(console)
        finally:
            hosts.power_off(*hosts.SPARES.values())
    return term


def clone(step: Step) -> None:
    spare = hosts.SPARES[step.manager]
    term = rehearse_restore()
    step.begin()
    step.check(term > cluster.term(), "the real cluster has caught up with the clone's term")
    hosts.connect(spare, "bed", address(spare))
    logged = len(hosts.log(spare))
    hosts.boot(spare)
    try:
        step.soon(lambda: has_exited(hosts.node_pid(spare)), "the clone keeps running")
        step.hold(3)
        step.check(
            "on a copy of this data directory" in hosts.log(spare)[logged:], "the clone does not say that it is one"
        )
    finally:
        hosts.power_off(spare)
        hosts.shell(spare, "docker ps --all --quiet | xargs --no-run-if-empty docker rm --force")


def restore(step: Step) -> None:
    hosts.save_disks(step.manager)
    # The copy must lack a vote, and writes.
    cluster.make_leader(next(other for other in step.others if not cluster.leads(other)))
    step.hold(2)
    step.begin()
    hosts.power_off(step.manager)
    hosts.restore_disk(step.manager)
    hosts.boot(step.manager)
    step.rolled_back = step.manager
    step.status_says("its disk was rolled back")


def restore_all(step: Step) -> None:
    for manager in MANAGERS:
        step.hold(1)
        step.preserved = step.clients.acknowledged()
        # After a linearizable read, this manager has all of these writes.
        stored_jobs(manager, step.clients.selector)
        hosts.save_disks(manager)
    step.hold(2)
    hosts.power_off(*MANAGERS)
    for manager in MANAGERS:
        hosts.restore_disk(manager)
    for manager in MANAGERS:
        hosts.boot(manager)
    step.clients.resume()
    step.hold()


def narrow_link(step: Step) -> None:
    with hosts.link_limited(step.manager, "4mbit"):
        began = time.monotonic()
        outcome = write_large(step.clients.step, values=6)
        step.remarks.append(f"2.8 MiB {outcome} after {time.monotonic() - began:.0f} s")
        step.hold()


def lossy_link(step: Step) -> None:
    with hosts.dropping(step.manager, "numgen random mod 100 < 5"):
        step.remarks.append(f"480 KiB {write_large(step.clients.step, values=1)}")
        step.hold(LIMIT)


def drop_large_packets(step: Step) -> None:
    with hosts.dropping(step.manager, "meta length > 1200"):
        step.turns_unready()
        step.status_says("does not apply what the leader commits")
        if step.is_leader:
            step.status_says("its entries do not reach a quorum")
        step.hold()


def stall_disk(step: Step) -> None:
    with hosts.flushes_delayed(PATIENCE, step.manager):
        step.turns_unready()
        step.status_says("slow disk")
        step.hold()


def stall_all_disks(step: Step) -> None:
    term = cluster.term()
    for _ in range(3):
        with hosts.flushes_delayed(5, *MANAGERS):
            time.sleep(2)
        step.status_says("slow disk")
        step.hold(8)
    changes = cluster.term() - term
    step.check(not changes, f"the term rose by {changes}")


def silence_name_server(step: Step) -> None:
    """The manager restarts, so that it knows no address, and the others must connect to it again."""
    with hosts.first_name_server_silent():
        kill(step.manager)
        hosts.boot(step.manager)
        step.hold()
        cluster.until_whole()
        step.status_says("its name lookups are slow or fail")
        step.hold()


def block_log(step: Step) -> None:
    with hosts.log_unread(step.manager):
        cluster.cli("debug", "log-level", "info,quorate_raft=debug", "--for", f"{LIMIT}s").checked()
        step.status_says("nothing has read its log")
        step.hold(3)
        step.check(cluster.is_ready(step.manager), f"{step.manager} is not ready")
        step.check(cluster.leads(step.manager) == step.is_leader, "the leader has changed")


def fill_disk(step: Step) -> None:
    """Large writes use up what the manager has set aside. The drill restarts the node, as systemd would."""

    def has_stopped() -> bool:
        hosts.fill_disk(step.manager)
        write_large(f"ballast-{step.manager}", values=6)
        return has_exited(hosts.node_pid(step.manager))

    def restart() -> None:
        hosts.fill_disk(step.manager)
        hosts.boot(step.manager)

    def has_settled() -> bool:
        return has_exited(hosts.node_pid(step.manager)) or FULL_DISK in cluster.status()

    cluster.cli("quota", "set", "default", "--cap", "config-bytes=unlimited").checked()
    try:
        until(f"{step.manager} to run out of space", has_stopped, interval=0)
        restart()
        until(f"{step.manager} to wait or to stop", has_settled)
        if has_exited(hosts.node_pid(step.manager)):
            step.remarks.append("catching up took the last of its space")
            restart()
        step.status_says(FULL_DISK)
        step.check(not cluster.is_ready(step.manager), f"{step.manager} is ready")
        step.hold()
    finally:
        hosts.free_disk(step.manager)


def fall_idle(step: Step) -> None:
    step.clients.is_paused = True
    time.sleep(IDLE_SECONDS)
    step.check(cluster.leads(step.manager) == step.is_leader, "the leader of the idle cluster has changed")


def resume_under_new_leader(step: Step) -> None:
    """No write helps the others to notice. The gap counts from the fault."""
    step.clients.since = time.monotonic()
    Wait(PATIENCE, 0.05).comes_true(lambda: any(map(cluster.leads, step.others)), PATIENCE)
    step.clients.is_paused = False
    step.status_says("unreachable")
    step.hold()


def kill_idle(step: Step) -> None:
    fall_idle(step)
    kill(step.manager)
    try:
        resume_under_new_leader(step)
    finally:
        hosts.boot(step.manager)


def freeze_idle(step: Step) -> None:
    fall_idle(step)
    with hosts.paused(hosts.node_pid(step.manager)):
        resume_under_new_leader(step)


FAULTS: dict[str, Callable[[Step], None]] = {
    "idle-kill": kill_idle,
    "idle-freeze": freeze_idle,
    "clone": clone,
    "restored": restore,
    "lossy-link": lossy_link,
    "large-packets": drop_large_packets,
    "blocked-log": block_log,
    "name-server": silence_name_server,
    "stalled-disk": stall_disk,
    "all-disks-stalled": stall_all_disks,
    "narrow-link": narrow_link,
    # This one comes late, because no step can follow if it leaves the cluster in need of an operator.
    "all-restored": restore_all,
    # It enlarges the log, which would slow down every later copy and start.
    "full-disk": fill_disk,
}
# These hit all managers at once.
SHARED = ("all-restored", "all-disks-stalled")
