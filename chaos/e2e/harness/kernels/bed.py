"""Three machines on a bridge without an uplink, which form a cluster of three managers with default settings."""

import argparse
import json
import os
import shlex
import shutil
import time
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from e2e.harness.checks import Failure, expect, expect_equal, passed
from e2e.harness.commands import Outcome, run_command
from e2e.harness.kernels import namespaces
from e2e.harness.kernels.machine import BRIDGE, OUTSIDE, Machine, on_host, patiently
from e2e.harness.wait import Wait

IMAGES = ("quorate-test/postgres:1", "quorate-test/sqlite:1")
# Only IP packets are dropped. Without ARP, a one-way link would soon be dead in both directions.
LINK_RULES = """
table bridge links {
    set cut { type ipv4_addr . ipv4_addr; }
    chain forward { type filter hook forward priority 0; ip saddr . ip daddr @cut drop; }
}
"""

# For conditions that start the CLI, which competes with the machines for the processors.
slowly = Wait(300, interval=2, tolerated=(Failure,))


class Bed:
    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.machines = [Machine(directory, number) for number in (1, 2, 3)]
        # That of the CLI.
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(directory / "home")}

    def machine(self, name: str) -> Machine:
        found = [machine for machine in self.machines if machine.name == name]
        expect(found, f"there is no machine '{name}'")
        return found[0]

    def others(self, *excluded: Machine) -> list[Machine]:
        return [machine for machine in self.machines if machine not in excluded]

    def note(self, text: str) -> None:
        """Records an event, with a time that compares with those in the machines' logs."""
        with (self.directory / "logs/drill.log").open("a") as log:
            print(time.strftime("%FT%TZ", time.gmtime()), text, file=log)

    def set_up(self) -> None:
        began = time.monotonic()
        for name in ("disks", "logs", "home"):
            (self.directory / name).mkdir()
        shutil.copytree(Path(__file__).parent / "guest", self.directory / "guest")
        shutil.copy(os.environ["QUORATE_KERNEL"], self.directory / "linux")
        self.provide(Path(os.environ["QUORATE"]))
        self._create_network()
        for machine in self.machines:
            machine.create()
            machine.power_on()
        self.load_images(IMAGES)
        self._form_cluster()
        passed(f"three machines have booted and formed a cluster in {time.monotonic() - began:.0f} s")

    def provide(self, executable: Path) -> None:
        """The CLI uses it at once, and each machine from the next start of its node."""
        staged = self.directory / "quorate.new"
        on_host("strip", "--strip-debug", "-o", staged, executable)
        staged.replace(self.directory / "quorate")

    def cut_links(self, links: Iterable[tuple[Machine, Machine]]) -> None:
        """Drops the packets from the first machine of each pair to the second."""
        pairs = ", ".join(f"{sender.address} . {receiver.address}" for sender, receiver in links)
        on_host("nft", f"add element bridge links cut {{ {pairs} }}")

    def limit_links(self, megabits: int) -> None:
        """Each machine receives at most so much in a second, also after a boot."""
        for machine in self.machines:
            shaper = f"tbf rate {megabits}mbit burst 128kb latency 50ms"
            on_host("tc", "qdisc", "replace", "dev", machine.name, "root", *shaper.split())

    def unlimit_links(self) -> None:
        for machine in self.machines:
            if "tbf" in on_host("tc", "qdisc", "show", "dev", machine.name):
                on_host("tc", "qdisc", "delete", "dev", machine.name, "root")

    def heal(self) -> None:
        """Ends all faults of machines and links, without waiting for their effects to end."""
        on_host("nft", "flush set bridge links cut")
        for machine in self.machines:
            if machine.is_on:
                machine.thaw()
            else:
                machine.power_on()

    def repair(self) -> None:
        """Heals, gives the links their full speed, starts the nodes that were stopped, and waits for the cluster."""
        self.unlimit_links()
        self.heal()
        for machine in self.machines:
            machine.until_booted()
            machine.start_node()
        self.until_healthy()

    def attempt(self, *words: str | Path, stdin: str | None = None, seconds: float = 600) -> Outcome:
        """Runs the CLI outside the machines, as on a laptop."""
        return run_command([self.directory / "quorate", *words], seconds, stdin=stdin, environment=self.environment)

    def quorate(self, *words: str | Path) -> str:
        self.note(f"quorate {shlex.join(map(str, words))}")
        return self.attempt(*words).checked().stdout

    def document(self, *words: str) -> Any:
        return json.loads(self.attempt(*words, "-o", "json").checked().stdout)

    def leader(self) -> Machine:
        return self.machine(self.document("node", "ls")["meta"]["leader"])

    def make_leader(self, machine: Machine) -> None:
        def transfer() -> None:
            if self.leader() != machine:
                self.quorate("cluster", "transfer-leader", machine.name)
            expect_equal("the leader", self.leader(), machine)

        patiently.retry(transfer)

    @contextmanager
    def cordoned(self, machine: Machine) -> Iterator[None]:
        """The machine gets no data meanwhile. After a failure it stays like that, until `uncordon_all`."""
        self.quorate("node", "cordon", machine.name)
        yield
        slowly.retry(lambda: self.quorate("node", "uncordon", machine.name))

    def uncordon_all(self) -> None:
        for machine in self.machines:
            self.quorate("node", "undrain", machine.name)
            self.quorate("node", "uncordon", machine.name)

    def load_images(self, images: Sequence[str]) -> None:
        """Copies images from the host's engine to the machines that lack them."""
        ids = " ".join(on_host("docker", "image", "inspect", "--format", "{{.Id}}", *images).split())

        def load(machine: Machine) -> None:
            machine.until_booted()
            patiently.retry(lambda: machine.run("docker version"))
            machine.run(f"docker image inspect {ids} || docker load --input /bed/images.tar; sync", seconds=600)

        archive = self.directory / "images.tar"
        on_host("docker", "save", "--output", archive, *images)
        with ThreadPoolExecutor() as pool:
            list(pool.map(load, self.machines))
        archive.unlink()

    def until_healthy(self) -> None:
        def check() -> None:
            status = self.attempt("cluster", "status").checked().stdout
            expect(status.count(" follower ") == len(self.machines) - 1, f"a manager is missing:\n{status}")
            for node in self.document("node", "ls")["nodes"]:
                expect_equal(f"the status of {node['name']}", node["status"], "NODE_STATUS_READY")
                # After a boot, the node is ready long before Docker.
                expect("docker" in node["runtimes"], f"{node['name']} does not offer Docker")

        slowly.retry(check)

    def _create_network(self) -> None:
        on_host("ip", "link", "set", "lo", "up")
        # A bridge without an address of its own would take that of a port.
        on_host("ip", "link", "add", BRIDGE, "address", "02:00:00:00:00:fe", "up", "type", "bridge")
        on_host("ip", "address", "add", f"{OUTSIDE}/24", "dev", BRIDGE)
        on_host("nft", "--file", "-", stdin=LINK_RULES)

    def _form_cluster(self) -> None:
        def enroll(machine: Machine, command: str) -> None:
            machine.start_node(f"cluster {command} --foreground --advertise {machine.address}")
            log = machine.log("quorate")
            patiently.until(f"{machine} to be ready; see {log}", lambda: " is ready as " in log.read_text())
            machine.run("touch /etc/bed/enrolled; sync")

        first, *rest = self.machines
        enroll(first, "init")
        for machine in rest:
            token = first.run("quorate cluster token create --quiet --role manager 2>/dev/null").strip()
            enroll(machine, f"join --manager --token {token} {first.address}")
        # The context learns the other managers from a command that uses it.
        context = first.run("quorate context export 2>/dev/null")
        self.attempt("context", "import", "bed", "-", stdin=context).checked()
        self.until_healthy()


def add_bed_option(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--bed", type=Path, help="use the bed that `sync-volumes-lab up` keeps in this directory")


def enter(kept: Path | None) -> Bed:
    """Returns a healthy bed. Outside its namespaces, it runs the whole program again inside them, and exits."""
    directory = namespaces.current()
    if directory is None:
        raise SystemExit(namespaces.run_in_kept(kept.resolve()) if kept else namespaces.run_in_temporary())
    bed = Bed(directory)
    if kept:
        # An earlier run may have failed during a fault.
        bed.repair()
    else:
        bed.set_up()
    return bed
