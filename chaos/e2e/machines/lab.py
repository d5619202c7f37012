"""A lab: machines on a bridge without an uplink, in a network namespace of its own."""

import os
import re
import subprocess
from collections.abc import Sequence
from pathlib import Path

from e2e.harness.checks import Failure
from e2e.harness.mounts import remove_tree
from e2e.machines.machine import HERE, SUBNET, Machine, host
from e2e.machines.vm import VirtualMachine

# chaos/drill.sh sets this.
HOME = Path(os.environ["QUORATE_MACHINES"])
IMAGE = HOME / "image"
# The layers of each kind of machine, top layer first. image.sh describes them.
KINDS = {
    "bare": ["base"],
    "docker26": ["docker26", "base"],
    "docker28": ["docker28", "base"],
    "vm": ["kernel", "docker26", "base"],
}
LAPTOP_NUMBER = 9
VM_NUMBER = 10
FIRST_MACHINE_NUMBER = 11


def layers(kind: str) -> list[Path]:
    """The directories of a kind's layers, which are built on first use."""
    if subprocess.run([HERE / "image.sh", IMAGE, *reversed(KINDS[kind])], check=False).returncode != 0:
        raise Failure(f"the root image could not be built; the logs are in {IMAGE}")
    return [IMAGE / name for name in KINDS[kind]]


class Lab:
    def __init__(self, name: str) -> None:
        if not re.fullmatch(r"[a-z0-9]{1,16}", name):
            raise Failure(f"a lab's name has up to 16 lower-case letters and digits, unlike {name!r}")
        self.directory = HOME / "labs" / name
        self.namespace = f"lab-{name}"

    def machine(self, name: str) -> Machine:
        kind = VirtualMachine if name == "vm" else Machine
        return kind(self.directory / name, self.namespace)

    def machines(self) -> list[Machine]:
        return [self.machine(path.parent.name) for path in sorted(self.directory.glob("*/address"))]

    def enter(self) -> list[str]:
        """The prefix that runs a program of the host on the lab's network."""
        return ["nsenter", f"--net=/run/netns/{self.namespace}"]

    def create(self) -> None:
        if self.directory.exists():
            raise Failure(f"this lab exists: remove it with `chaos/drill.sh lab {self.directory.name} down`")
        self.directory.mkdir(parents=True)
        host("ip", "netns", "add", self.namespace)
        for command in (
            "link set lo up",
            "link add br0 address 52:54:00:00:00:01 type bridge",
            f"address add {SUBNET}.1/24 dev br0",
            "link set br0 up",
        ):
            host("ip", "-n", self.namespace, *command.split())
        # With br_netfilter loaded, the bridge would otherwise track and reassemble the machines' packets.
        host(*self.enter(), "sysctl", "--ignore", "--write", "net.bridge.bridge-nf-call-iptables=0")
        host("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", self.directory / "key")
        host_key = (layers("bare")[0] / "etc/ssh/ssh_host_ed25519_key.pub").read_text()
        (self.directory / "known_hosts").write_text(f"* {host_key}")
        (self.directory / "ssh_config").write_text(
            f"IdentityFile {self.directory}/key\nUserKnownHostsFile {self.directory}/known_hosts\n"
            f"ControlMaster auto\nControlPath /run/{self.namespace}-%h.ssh\nControlPersist 10m\n"
            "BatchMode yes\nConnectTimeout 30\nServerAliveInterval 30\nKexAlgorithms curve25519-sha256\n"
        )

    def add(self, name: str, kind: str, number: int, binds: Sequence[Path] = ()) -> Machine:
        """Creates and starts a machine, without waiting for it."""
        machine = self.machine(name)
        machine.create(layers(kind), number)
        machine.start(binds)
        return machine

    def add_vm(self, package: Path) -> Machine:
        """Creates and starts the machine named vm, with Docker and the package, without waiting for it."""
        machine = VirtualMachine(self.directory / "vm", self.namespace)
        machine.create(layers("vm"), VM_NUMBER)
        machine.make_disk(package)
        machine.start()
        return machine

    def up(self, kinds: Sequence[str], with_laptop: bool, binds: Sequence[Path] = ()) -> None:
        """Starts m1, m2 and so on. The laptop has Docker 28 and may log in to them as root, admin or guest."""
        self.create()
        for index, kind in enumerate(kinds):
            self.add(f"m{index + 1}", kind, FIRST_MACHINE_NUMBER + index, binds)
        if with_laptop:
            laptop = self.add("laptop", "docker28", LAPTOP_NUMBER, binds)
            laptop.copy(self.directory / "key", "/root/.ssh/id_ed25519")
            laptop.copy(self.directory / "known_hosts", "/root/.ssh/known_hosts")
        for machine in self.machines():
            machine.await_boot()

    def down(self) -> None:
        for machine in self.machines():
            machine.destroy()
        if Path("/run/netns", self.namespace).exists():
            host("ip", "netns", "delete", self.namespace)
        if self.directory.exists():
            remove_tree(self.directory)
