"""The faults of the `sync-volumes` drill. `Bed.heal` ends each of them."""

import time
from collections.abc import Callable
from dataclasses import dataclass
from itertools import permutations
from random import Random

from e2e.harness.checks import expect
from e2e.harness.kernels.bed import slowly
from e2e.harness.kernels.machine import Machine
from e2e.harness.wait import Wait
from e2e.sync_volumes.stack import Roles, Stack

# So much takes several seconds to catch up with.
BALLAST_MEBIBYTES = 96
# The target for the longest wait of a write when the standby is lost.
STALL_SECONDS = 4


@dataclass(frozen=True)
class Fault:
    description: str
    began: float
    # The one machine that is lost, if `check` makes a statement about this fault.
    lost: Machine | None = None
    # Whether no copy that may serve is left.
    forbids_writes: bool = False


@dataclass(frozen=True)
class Scene:
    stack: Stack
    roles: Roles
    random: Random

    def either_copy(self) -> Machine:
        return self.random.choice([self.roles.primary, self.roles.standby])

    def describe(self, machine: Machine) -> str:
        roles = {self.roles.primary: "the primary", self.roles.standby: "the standby"}
        return f"{roles.get(machine, 'the third machine')} {machine}"

    def lose(self, machine: Machine, how: Callable[[Machine], None], event: str, *, leads: bool) -> Fault:
        bed = self.stack.bed
        bed.make_leader(machine if leads else self.random.choice(bed.others(machine)))
        self.stack.until_steady()
        began = time.monotonic()
        how(machine)
        return Fault(f"{self.describe(machine)}{', which leads,' if leads else ''} {event}", began, lost=machine)

    def cut_power(self, machine: Machine, *, leads: bool) -> Fault:
        return self.lose(machine, Machine.cut_power, "loses power", leads=leads)

    def isolate(self, machine: Machine) -> Fault:
        def cut_off(machine: Machine) -> None:
            bed = self.stack.bed
            bed.cut_links(link for link in permutations(bed.machines, 2) if machine in link)

        return self.lose(machine, cut_off, "is cut off", leads=self.random.choice([True, False]))

    def freeze(self, machine: Machine) -> Fault:
        return self.lose(machine, Machine.freeze, "freezes", leads=self.random.choice([True, False]))

    def cut_links(self, description: str, links: list[tuple[Machine, Machine]]) -> Fault:
        bed = self.stack.bed
        leader = self.random.choice([self.roles.primary, self.roles.standby, self.roles.third])
        bed.make_leader(leader)
        began = time.monotonic()
        bed.cut_links(links)
        return Fault(f"{description} while {leader} leads", began)


def all_lose_power(scene: Scene) -> Fault:
    """The order decides whether a survivor has time to notice."""
    machines = scene.random.sample(scene.stack.bed.machines, k=len(scene.stack.bed.machines))
    began = time.monotonic()
    for machine in machines:
        machine.cut_power()
    return Fault(f"all lose power, {scene.describe(machines[0])} first", began, forbids_writes=True)


def cut_between_copies(scene: Scene) -> Fault:
    copies = [scene.roles.primary, scene.roles.standby]
    description = f"the link between {' and '.join(map(scene.describe, copies))} is cut"
    return scene.cut_links(description, list(permutations(copies, 2)))


def one_way_between_copies(scene: Scene) -> Fault:
    sender, receiver = scene.random.sample([scene.roles.primary, scene.roles.standby], k=2)
    return scene.cut_links(f"{scene.describe(sender)} cannot send to {scene.describe(receiver)}", [(sender, receiver)])


def one_way_machine(scene: Scene) -> Fault:
    machine = scene.either_copy()
    others = scene.stack.bed.others(machine)
    if scene.random.choice([True, False]):
        return scene.cut_links(f"{scene.describe(machine)} cannot send", [(machine, other) for other in others])
    return scene.cut_links(f"{scene.describe(machine)} cannot receive", [(other, machine) for other in others])


def begin_catch_up(stack: Stack, roles: Roles, mebibytes: int = BALLAST_MEBIBYTES) -> str:
    """Returns while the standby receives the writes that it has missed, with the checksum of the ballast among them."""
    standby = roles.standby
    stack.bed.make_leader(roles.third)
    # Otherwise the third machine would replace a standby that stays away for a minute.
    with stack.bed.cordoned(roles.third):
        standby.cut_power()
        stack.until_steady()
        checksum = stack.write_ballast(mebibytes).checked().stdout
        standby.power_on()
        standby.until_booted()
        slowly.until(f"{standby} to have its disk again", lambda: " cs:" in standby.run("cat /proc/drbd"), interval=0.5)
    catching_up = f"{standby} to catch up by its difference"
    Wait(300, interval=0.1).until(catching_up, lambda: "cs:SyncTarget" in standby.run("cat /proc/drbd"))
    return checksum


def expect_unfinished_catch_up(survivor: Machine) -> None:
    state = survivor.run("cat /proc/drbd")
    expect("Inconsistent" in state, f"the ballast is too small, for the catch-up has ended:\n{state}")


def standby_in_catch_up(scene: Scene) -> Fault:
    begin_catch_up(scene.stack, scene.roles)
    began = time.monotonic()
    scene.roles.standby.cut_power()
    return Fault(f"{scene.describe(scene.roles.standby)} loses power while it catches up", began)


def primary_in_catch_up(scene: Scene) -> Fault:
    begin_catch_up(scene.stack, scene.roles)
    began = time.monotonic()
    scene.roles.primary.cut_power()
    expect_unfinished_catch_up(scene.roles.standby)
    description = f"{scene.describe(scene.roles.primary)} loses power while the standby catches up"
    return Fault(description, began, forbids_writes=True)


KINDS: dict[str, Callable[[Scene], Fault]] = {
    "primary": lambda scene: scene.cut_power(scene.roles.primary, leads=False),
    "leading-primary": lambda scene: scene.cut_power(scene.roles.primary, leads=True),
    "standby": lambda scene: scene.cut_power(scene.roles.standby, leads=False),
    "leading-standby": lambda scene: scene.cut_power(scene.roles.standby, leads=True),
    "leader": lambda scene: scene.cut_power(scene.roles.third, leads=True),
    "all": all_lose_power,
    "isolated-primary": lambda scene: scene.isolate(scene.roles.primary),
    "isolated-standby": lambda scene: scene.isolate(scene.roles.standby),
    "cut-link": cut_between_copies,
    "one-way-link": one_way_between_copies,
    "one-way-machine": one_way_machine,
    "frozen-primary": lambda scene: scene.freeze(scene.roles.primary),
    "frozen-standby": lambda scene: scene.freeze(scene.roles.standby),
    "catch-up-standby": standby_in_catch_up,
    "catch-up-primary": primary_in_catch_up,
}
