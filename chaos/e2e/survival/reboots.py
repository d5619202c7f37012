"""RabbitMQ, Gitea with PostgreSQL, and SQLite in a path go through rolling reboots and then a power cut of each machine.

No command is given meanwhile. Visitors must see what `compose check` stated, and a reboot must lose and keep nothing.
"""

import argparse
import http.client
import re
import secrets
import tarfile
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from typing import Any

from e2e.entry.site import FLOATING, until_settled
from e2e.harness.bed import BED, HOSTS, until
from e2e.harness.checks import exit_on_failure, expect, expect_equal, passed
from e2e.harness.cli import document, quorate
from e2e.harness.power import PowerCut, plug_in, shut_down, unplug
from e2e.harness.visitor import TIMEOUT
from e2e.images.drill import set_up
from e2e.survival import stacks
from e2e.survival.clients import Client
from e2e.survival.drill import Drill, become_steady


class Gitea(Client):
    """A write is a package, which has rows in the database and a file in Gitea's own directory."""

    token = ""

    def sign_up(self) -> None:
        admin = ("exec", "-T", "web", "/gitea", "-c", "/data/app.ini", "admin", "user")
        account = ("--email", "dev@example.test", "--password", secrets.token_hex(), "--must-change-password=false")
        stacks.compose(self.stack, *admin, "create", "--username", "dev", *account).checked()
        created = stacks.compose(self.stack, *admin, "generate-access-token", "-u", "dev", "--scopes", "all", "--raw")
        self.token = created.checked().stdout.split()[-1]

    def request(self, method: str, number: int, body: str | None = None) -> tuple[int, str]:
        headers = {"Authorization": f"token {self.token}"} if body else {}
        with closing(http.client.HTTPConnection(FLOATING, self.port, timeout=TIMEOUT)) as connection:
            connection.request(method, f"{self.path}/{number}/number", body, headers)
            response = connection.getresponse()
            return response.status, response.read().decode(errors="replace")

    def send(self, number: int) -> None:
        status, _ = self.request("PUT", number, str(number))
        expect(status == http.HTTPStatus.CREATED, f"status {status}")

    def stored(self) -> set[int]:
        numbers = [request.number for request in self.visitor.acknowledged()]
        return {number for number in numbers if self.request("GET", number) == (http.HTTPStatus.OK, str(number))}


GITEA = Gitea("Gitea and PostgreSQL", "forge", 8006, "/api/packages/dev/generic/records", interval=3)
CLIENTS = [
    Client("RabbitMQ", "broker", 8005, "/", interval=1),
    GITEA,
    Client("SQLite in a path", "sqlite", 80, "/cgi-bin/records.sh", interval=0.5, host="notes.test"),
]


def volumes() -> list[Any]:
    return list(document("volume", "ls").get("volumes", []))


def copies(role: str) -> list[Any]:
    return [one for one in volumes() if one.get("copy", {}).get("role") == f"COPY_ROLE_{role}"]


def protected_nodes() -> dict[str, str]:
    """The node of each volume that has a standby copy."""
    return {one["name"]: one["node"] for one in volumes() if one.get("standby", {}).get("node")}


def is_only_standby(host: str, names: list[str]) -> bool:
    found = [one for one in copies("STANDBY") if one["copy"]["volume"] in names]
    return len(found) == len(names) and all(one["node"] == host and "copyTime" in one for one in found)


class Reboots(Drill):
    def take_down(self, host: str, event: str, how: Callable[[str], PowerCut]) -> None:
        # Otherwise the figures would be those of an earlier interruption.
        self.until_all_served()
        stated = self.announce(host, event)
        before = protected_nodes()
        cut = how(host)
        longest = max(statement.interruption for statement in stated.values())
        is_reboot = how is shut_down
        # The machine stays off until its data has failed over, which after a power cut waits for a fence.
        become_steady(self.clients, cut.at if is_reboot else cut.at + longest)
        if is_reboot:
            plug_in(cut)
            self.until_restored(host)
            lossy = [client.name for client in self.clients if client.take_lost_writes()]
            self.verdicts.record(not lossy, f"writes lost by the reboot: {', '.join(lossy) or 'none'}")
        for client in self.clients:
            self.verdicts.came_back(client, stated[client.stack], cut)
        if not is_reboot:
            returned = time.monotonic()
            plug_in(cut)
            self.until_restored(host)
            self.verdicts.undisturbed(self.clients, returned)
            self.verdicts.kept_writes(self.clients)

        moved = sorted(name for name, node in protected_nodes().items() if node != before.get(name))
        until(f"{host} to have the only standby copy of {moved}", lambda: is_only_standby(host, moved))
        passed(f"{host} has the standby copies of what it had: {', '.join(moved) or 'nothing'}")

    def reboot_each(self) -> None:
        for host in HOSTS:
            self.take_down(host, "reboots", shut_down)
            expect_equal("copies that the reboot has left", copies("KEPT") + copies("RETIRED"), [])

    def cut_each(self) -> None:
        for host in HOSTS:
            self.take_down(host, "loses power", unplug)


def read_and_remove_kept_copies() -> None:
    for kept in copies("KEPT"):
        name = kept["name"]
        file = BED / f"{name}.tar"
        quorate("volume", "export", name, "--file", file)
        with tarfile.open(file) as archive:
            files = [member for member in archive if member.isfile()]
        expect(files, f"{name} has no files")
        quorate("volume", "rm", name, "--yes")
        # The name ends with a number, with which that of another copy can begin.
        own_name = re.compile(re.escape(name) + r"(?!\d)")
        remains = [path for path in BED.glob("hosts/*/var/lib/*/**/*") if own_name.search(path.name)]
        expect_equal(f"what is left of {name}", remains, [])
        passed(f"{name} had {len(files)} files of {sum(one.size for one in files) >> 10} KiB, and is removed")


def main() -> None:
    names = [client.stack for client in CLIENTS]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--stacks", nargs="+", choices=names, default=names)
    parser.add_argument("--rounds", type=int, default=2, help="how often each machine reboots")
    parser.add_argument("--no-power-cuts", action="store_true")
    options = parser.parse_args()
    set_up()
    quorate("gateway", "address", "add", FLOATING)
    until_settled()
    for stack in options.stacks:
        stacks.up(stack)
    if GITEA.stack in options.stacks:
        GITEA.sign_up()
    drill = Reboots([client for client in CLIENTS if client.stack in options.stacks])
    with ExitStack() as visitors:
        for client in drill.clients:
            visitors.enter_context(client.visitor.running())
        for _ in range(options.rounds):
            drill.reboot_each()
        if not options.no_power_cuts:
            drill.cut_each()
    read_and_remove_kept_copies()
    expect(not drill.verdicts.misses, "\n  ".join(["visitors did not see what was stated:", *drill.verdicts.misses]))
    passed("visitors saw what was stated")


if __name__ == "__main__":
    with exit_on_failure():
        main()
