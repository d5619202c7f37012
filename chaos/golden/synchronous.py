"""Fills synchronous volumes on two machines with DRBD, cuts their power, and archives what they store. See README.md."""

import json
import os
import shutil
import sys
from pathlib import Path
from typing import Any

from e2e.harness.checks import Failure, exit_on_failure, expect_equal
from e2e.harness.kernels import namespaces
from e2e.harness.kernels.bed import Bed
from e2e.harness.kernels.machine import Machine, on_host
from e2e.harness.wait import Wait

OUT = Path(sys.argv[1])
IMAGE = "quorate-test/busybox:1"
NODE = "/var/lib/quorate/node"
PROJECT = "/var/lib/golden-projects/ledger"
# The absolute path that the stack mounts.
PATH = "/srv/ledger"
# Where the machines see the directory that becomes the archive.
ARCHIVE = "/bed/archive"
# The directories on a synchronous disk, by service.
MOUNTS = {"app": ["/named", "/project", "/path"], "index": ["/named"], "small": ["/named"]}
LISTINGS = ["node ls", "job ls", "ps --all", "volume ls", "compose -p ledger history"]
# What a change of the layout could lose: contents of several blocks, holes, owners, modes and both kinds of link.
FILL = """
echo "$PWD of $SERVICE" >note.txt
seq 50000 >numbers.txt
: >empty
echo end | dd of=sparse bs=1M seek=4 status=none
mkdir -p private/nested
echo secret >'private/nested/a file'
chown -R 999:998 private
chmod 700 private
chmod 640 'private/nested/a file'
ln note.txt hard-link
ln -s private/nested symbolic-link
"""
LIST_ENTRIES = r"find . -mindepth 1 -printf '%U:%G %n %y %m %P %l\n' | LC_ALL=C sort -k5"
LIST_CHECKSUMS = r"find . -type f -printf '%P\0' | LC_ALL=C sort -z | xargs -0 sha256sum"
COMMAND_SECONDS = 900

wait = Wait(COMMAND_SECONDS, interval=5, tolerated=(Failure,))


def disk_of(machine: Machine, *, is_primary: bool) -> Path:
    """The directory of the machine's only disk in that role. The two copies of a pair have different IDs."""
    directories = [Path(line) for line in machine.run(f"ls -d {NODE}/volumes/disks/*").split()]
    [found] = [one for one in directories if machine.attempt(f"mountpoint {one}/mnt").succeeded == is_primary]
    return found


class Recording(Bed):
    """A cluster of a manager with an agent, and a second agent."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        del self.machines[2:]
        self.archive = directory / "archive"

    def cli(self, line: str) -> str:
        """Runs on the manager's machine, so that the cluster stores no path of the host."""
        return self.machines[0].run(f"quorate {line}", COMMAND_SECONDS)

    def listing(self, line: str) -> Any:
        return json.loads(self.cli(f"{line} -o json 2>/dev/null"))

    def enroll(self, machine: Machine, command: str) -> None:
        wait.retry(lambda: machine.run("docker version"))
        machine.run("docker load --input /bed/image.tar", COMMAND_SECONDS)
        machine.start_node(f"cluster {command} --foreground --advertise {machine.address}")
        log = machine.log("quorate")
        wait.until(f"{machine} to be ready; see {log}", lambda: " is ready as " in log.read_text())

    def boot(self) -> None:
        for name in ("disks", "logs", "archive/expected"):
            (self.directory / name).mkdir(parents=True)
        shutil.copytree(Path(namespaces.__file__).with_name("guest"), self.directory / "guest")
        shutil.copytree(OUT / "compose/ledger", self.directory / "project")
        shutil.copy(os.environ["QUORATE_KERNEL"], self.directory / "linux")
        on_host("docker", "save", "--output", self.directory / "image.tar", IMAGE)
        self.provide(Path(os.environ["QUORATE"]))
        self._create_network()
        for machine in self.machines:
            machine.create()
            machine.power_on()

    def form_cluster(self) -> None:
        manager, agent = self.machines
        self.enroll(manager, "init --cert-lifetime 3650d --set manager.nodes.lease=10m")
        token = self.cli("cluster token create --quiet 2>/dev/null").strip()
        self.enroll(agent, f"join --token {token} {manager.address}")

    def volumes(self) -> list[Any]:
        """Fails unless each mount is a volume whose copy is in sync."""
        volumes = [volume for volume in self.listing("volume ls")["volumes"] if "copy" not in volume]
        states = [volume.get("standby", {}).get("sync", {}).get("state") for volume in volumes]
        expect_equal("the copies", states, ["SYNC_STATE_IN_SYNC"] * sum(map(len, MOUNTS.values())))
        return volumes

    def deploy(self) -> None:
        self.machines[0].run(f"mkdir -p {PROJECT}; cp --recursive /bed/project/. {PROJECT}")
        wait.retry(lambda: self.cli(f"compose up --dry-run -f {PROJECT}/compose.yaml"))
        self.cli(f"compose up -f {PROJECT}/compose.yaml")

    def spread_primaries(self) -> None:
        """Gives each machine a primary and a standby."""
        nodes = {volume["name"]: volume["node"] for volume in wait.retry(self.volumes)}
        [other] = self.others(self.machine(nodes["ledger_data"]))
        if nodes["ledger_small"] != other.name:
            self.cli(f"volume move ledger_small {other}")
        wait.retry(self.volumes)
        self.cli("job wait ledger-small")

    def write_files(self) -> None:
        for service, directories in MOUNTS.items():
            script = "".join(f"SERVICE={service}; cd {directory}{FILL}" for directory in directories)
            (self.directory / "fill.sh").write_text(f"{script}sync\n")
            self.cli(f'compose -p ledger exec -T {service} sh -ec "$(cat /bed/fill.sh)"')

    def save_expectations(self) -> None:
        expected = self.archive / "expected"
        wait.retry(self.volumes)
        (expected / "listings.json").write_text(json.dumps({line: self.listing(line) for line in LISTINGS}))
        self.cli(f"cluster unlock-key >{ARCHIVE}/unlock.key")
        self.cli(f"snapshot save {ARCHIVE}/cluster.backup")
        disks = {}
        for machine in self.machines:
            [other] = self.others(machine)
            primary = disk_of(machine, is_primary=True)
            standby = disk_of(other, is_primary=False)
            disks[primary.name] = {"primary": f"{machine}{primary}", "standby": f"{other}{standby}"}
            (expected / f"{primary.name}.entries").write_text(machine.run(f"cd {primary}/mnt; {LIST_ENTRIES}"))
            (expected / f"{primary.name}.sha256").write_text(machine.run(f"cd {primary}/mnt; {LIST_CHECKSUMS}"))
            # A power cut ends these, but an agent that is upgraded finds them.
            running = f"{ARCHIVE}/running/{machine}"
            machine.run(f"mkdir -p {running}; cp --archive /run/quorate-disks /etc/drbd.d/quorate.res {running}")
            machine.run(f"cat /proc/drbd >{running}/status; drbdsetup show all >{running}/settings")
            machine.run(f"grep drbd /proc/mounts >{running}/mounts")
        (expected / "disks.json").write_text(json.dumps(disks))

    def cut_power(self) -> None:
        """Both stop before either notices, so the copies stay in sync."""
        # The first round writes the disks into their files, and the second one writes those.
        for machine in self.machines * 2:
            machine.run("sync")
        wait.retry(self.volumes)
        for machine in self.machines:
            machine.freeze()
        for machine in self.machines:
            machine.cut_power()

    def collect(self) -> None:
        """The machines boot without their nodes. Only tar keeps the holes on the way to the host."""
        for machine in self.machines:
            machine.power_on()
            machine.until_booted()
            options = "--sparse --numeric-owner --exclude=daemon.log --ignore-failed-read"
            machine.run(f"tar {options} -cf /bed/{machine}.tar /var/lib/quorate {PROJECT} {PATH}", COMMAND_SECONDS)
            machine.cut_power()
            root = self.archive / machine.name
            root.mkdir()
            on_host("tar", "--numeric-owner", "-xf", self.directory / f"{machine}.tar", "-C", root)

    def pack(self) -> None:
        for machine in self.machines:
            # For the unit tests of the agent, which read private formats.
            node = self.archive / machine.name / NODE.removeprefix("/")
            records = OUT / "synchronous" / machine.name
            records.mkdir(parents=True, exist_ok=True)
            for file in [node / "agent/ledger", *node.parent.rglob("*.volume")]:
                shutil.copy(file, records)
        options = ["--sort=name", "--sparse", "--numeric-owner", "--use-compress-program=zstd -19"]
        names = sorted(path.name for path in self.archive.iterdir())
        on_host("tar", *options, "-C", self.archive, "-cf", OUT / "synchronous.tar.zst", *names)

    def record(self) -> None:
        self.boot()
        self.form_cluster()
        self.deploy()
        self.spread_primaries()
        self.write_files()
        self.save_expectations()
        self.cut_power()
        self.collect()
        self.pack()


def main() -> int:
    directory = namespaces.current()
    if directory is None:
        return namespaces.run_in_temporary()
    Recording(directory).record()
    return 0


if __name__ == "__main__":
    with exit_on_failure():
        sys.exit(main())
