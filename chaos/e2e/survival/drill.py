"""Each of three machines loses power and returns, under writes. Visitors must see what `compose check` stated."""

import argparse
import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from e2e.entry.site import FLOATING, until_settled
from e2e.harness.bed import HOSTS, address
from e2e.harness.checks import exit_on_failure, expect, expect_equal, passed
from e2e.harness.cli import leader, quorate, until_healthy
from e2e.harness.power import plug_in, unplug
from e2e.harness.wait import Wait
from e2e.images.drill import set_up
from e2e.survival import stacks
from e2e.survival.clients import CLIENTS, Client
from e2e.survival.verdicts import DATABASE_SECONDS, Verdicts

STEPS = ("unplug", "reboot")
REDIS_PORT = 6379

wait = Wait(120, interval=1)


def become_steady(clients: list[Client], since: float) -> bool:
    return wait.comes_true(lambda: all(client.visitor.is_steady(since) for client in clients), wait.seconds)


class Drill:
    def __init__(self, clients: list[Client]) -> None:
        self.names = sorted({client.stack for client in clients})
        self.clients = clients
        self.verdicts = Verdicts()

    def until_all_served(self) -> None:
        now = time.monotonic()
        is_steady = become_steady(self.clients, now)
        errors = {client.name: request.error for client in self.clients for request in client.visitor.failed(now)}
        expect(is_steady, f"visitors are not served: {errors}")

    def announce(self, host: str, event: str) -> dict[str, stacks.Statement]:
        roles = [role for role, holder in (("leader", leader()), ("address", until_settled())) if holder == host]
        stated = stacks.until_promises_hold(self.names, host)
        print(f"{time.strftime('%T')} {host} {event}, holding: {' and '.join(roles) or 'no role'}", flush=True)
        return stated

    @contextmanager
    def idle_connection(self, host: str, stated: dict[str, stacks.Statement]) -> Iterator[None]:
        """A client that never sends, through a machine that stays, must be reset exactly if its server is lost."""
        if "orders" not in stated:
            yield
            return
        entry = next(other for other in HOSTS if other != host)
        with socket.create_connection((address(entry), REDIS_PORT), 5) as connection:
            yield
            is_reset = connection.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) != 0
        text = f"an idle connection to Redis {'was reset' if is_reset else 'stayed open'}"
        self.verdicts.record(is_reset == ("queue" in stated["orders"].hit), text)

    def lose_and_return(self, host: str) -> None:
        stated = self.announce(host, "loses power")
        doomed = [client for client in self.clients if stated[client.stack].stays_down]
        surviving = [client for client in self.clients if client not in doomed]
        with self.idle_connection(host, stated):
            cut = unplug(host)
            # Even if nothing fails, visitors watch for as long as a repair can take.
            become_steady(surviving, cut.at + DATABASE_SECONDS)
        for client in surviving:
            self.verdicts.came_back(client, stated[client.stack], cut)
        for client in doomed:
            self.verdicts.stayed_down(client, cut)

        returned = time.monotonic()
        plug_in(cut)
        self.until_restored(host)
        self.verdicts.undisturbed(surviving, returned)
        self.verdicts.kept_writes(self.clients)

    def until_restored(self, host: str) -> None:
        until_healthy()
        stacks.until_promises_hold(self.names, host)
        self.until_all_served()
        passed(f"{host} is back, and the promises hold again")

    def unplug_each(self) -> None:
        first = until_settled()
        if leader() != first:
            quorate("cluster", "transfer-leader", first)
        self.until_all_served()
        expect_equal("the leader and the holder of the address", (leader(), until_settled()), (first, first))
        for host in [first, *(other for other in HOSTS if other != first)]:
            self.lose_and_return(host)

    def reboot(self) -> None:
        """The power returns at once, so tasks restart in place while their clients hold dead connections."""
        with_queue = (host for host in HOSTS if "orders" in self.names and "queue" in stacks.check("orders", host).hit)
        host = next(with_queue, HOSTS[0])
        self.until_all_served()
        stated = self.announce(host, "loses power for a moment")
        with self.idle_connection(host, stated):
            cut = unplug(host)
            plug_in(cut)
            self.until_restored(host)
        for client in self.clients:
            if not stated[client.stack].stays_down:
                self.verdicts.came_back(client, stated[client.stack], cut)
        self.verdicts.kept_writes(self.clients)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--stacks", nargs="+", choices=list(stacks.IMAGES), default=list(stacks.IMAGES))
    parser.add_argument("--steps", nargs="+", choices=STEPS, default=STEPS)
    options = parser.parse_args()
    set_up()
    quorate("gateway", "address", "add", FLOATING)
    until_settled()
    stacks.deploy(options.stacks)
    drill = Drill([client for client in CLIENTS if client.stack in options.stacks])
    with ExitStack() as visitors:
        for client in drill.clients:
            visitors.enter_context(client.visitor.running())
        if "unplug" in options.steps:
            drill.unplug_each()
        if "reboot" in options.steps:
            drill.reboot()
    expect(not drill.verdicts.misses, "\n  ".join(["visitors did not see what was stated:", *drill.verdicts.misses]))
    passed("visitors saw what was stated")


if __name__ == "__main__":
    with exit_on_failure():
        main()
