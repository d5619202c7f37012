"""A Debian 13 machine that is reached over SSH, and its systemd-nspawn implementation."""

import contextlib
import os
import shutil
import signal
import subprocess
from collections.abc import Sequence
from pathlib import Path

from e2e.harness.checks import Failure
from e2e.harness.commands import run_command
from e2e.harness.mounts import remove_tree
from e2e.harness.wait import Wait

HERE = Path(__file__).resolve().parent
SUBNET = "192.168.77"
ADAPT_UNIT = """[Unit]
DefaultDependencies=no
Before=sysinit.target
ConditionVirtualization=container
[Service]
Type=oneshot
ExecStart=/usr/local/sbin/adapt-mounts
"""


until = Wait(90, interval=0.5, tolerated=(Failure,)).until


def host(*command: str | Path) -> str:
    """Runs a command on the host and returns its output."""
    return run_command(command, seconds=None).checked().stdout.strip()


class Machine:
    """Its state is in its directory, so that several processes can use the same machine."""

    boot_seconds = 180

    def __init__(self, directory: Path, namespace: str) -> None:
        self.directory = directory
        self.namespace = namespace
        self.name = directory.name
        self.root = directory / "root"

    @property
    def address(self) -> str:
        return (self.directory / "address").read_text()

    def create(self, layers: Sequence[Path], number: int) -> None:
        """Mounts the root file system, top layer first, and configures it."""
        for name in ("upper", "work", "root", "docker", "containerd"):
            (self.directory / name).mkdir(parents=True)
        # The lab finds its machines by this file, so it must exist before there is a mount to clean up.
        (self.directory / "address").write_text(f"{SUBNET}.{number}")
        lower = ":".join(map(str, layers))
        options = f"lowerdir={lower},upperdir={self.directory}/upper,workdir={self.directory}/work"
        host("mount", "-t", "overlay", "overlay", "-o", options, self.root)
        (self.directory / "mac").write_text(f"52:54:00:00:00:{number:02x}")
        self.write("/etc/hostname", f"{self.name}\n")
        self.write("/etc/hosts", f"127.0.0.1 localhost\n127.0.1.1 {self.name}\n")
        self.configure_network(f"{SUBNET}.{number}")
        self.write("/etc/ssh/authorized_keys", (self.directory.parent / "key.pub").read_text())
        self.write("/etc/ssh/sshd_config.d/lab.conf", "AuthorizedKeysFile /etc/ssh/authorized_keys\n")
        self.write("/usr/local/sbin/adapt-mounts", (HERE / "adapt.sh").read_text(), 0o755)
        self.write("/etc/systemd/system/adapt-mounts.service", ADAPT_UNIT)
        wanted = self.root / "etc/systemd/system/sysinit.target.wants"
        wanted.mkdir(exist_ok=True)
        (wanted / "adapt-mounts.service").symlink_to("../adapt-mounts.service")

    def configure_network(self, address: str) -> None:
        """Configures the address that the machine has from its next boot."""
        network = f"[Match]\nName=eth0\n[Network]\nAddress={address}/24\nGateway={SUBNET}.1\n"
        self.write("/etc/systemd/network/10-lab.network", network + "LinkLocalAddressing=no\nIPv6AcceptRA=no\n")

    def write(self, path: str, text: str, mode: int = 0o644) -> None:
        """Writes a file of the root file system from outside."""
        file = self.root / path.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        file.chmod(mode)

    def copy(self, source: Path, path: str) -> None:
        """Copies a file into the root file system. It replaces a running executable safely."""
        file = self.root / path.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.unlink(missing_ok=True)
        shutil.copy(source, file)

    def ssh(self, *options: str) -> list[str]:
        """The command that opens a root shell."""
        config = self.directory.parent / "ssh_config"
        enter = ["nsenter", f"--net=/run/netns/{self.namespace}"]
        return [*enter, "ssh", "-F", str(config), *options, f"root@{self.address}"]

    def attempt(self, script: str, seconds: float = 300, stdin: bytes = b"") -> tuple[int, str]:
        """Runs a shell script as root. Returns its exit status, and its standard output and error together."""
        return self._execute(script, seconds, stdin, with_errors=True)

    def run(self, script: str, seconds: float = 300, stdin: bytes = b"") -> str:
        """Runs a shell script that must succeed. Returns its standard output."""
        status, output = self._execute(script, seconds, stdin, with_errors=False)
        if status != 0:
            raise Failure(f"{self.name}$ {script}\nexited with {status}:\n{output}")
        return output

    def succeeds(self, script: str) -> bool:
        return self.attempt(script)[0] == 0

    def _execute(self, script: str, seconds: float, stdin: bytes, with_errors: bool) -> tuple[int, str]:
        command = [*self.ssh(), f"set -eo pipefail; {script}"]
        try:
            done = subprocess.run(command, input=stdin, capture_output=True, timeout=seconds, check=False)
        except subprocess.TimeoutExpired as expired:
            printed = (expired.stdout or b"") + (expired.stderr or b"")
            raise Failure(f"{self.name}$ {script}\ndid not end in {seconds} s:\n{printed.decode()}") from None
        output = done.stderr + done.stdout if with_errors or done.returncode != 0 else done.stdout
        return done.returncode, output.decode(errors="replace").strip()

    def disconnect(self) -> None:
        """Closes the shared SSH connection, which would otherwise hang after the machine has gone."""
        subprocess.run(self.ssh("-O", "exit"), capture_output=True, check=False)

    def boot_id(self) -> str:
        return self.run("cat /proc/sys/kernel/random/boot_id")

    def await_boot(self, previous: str = "") -> None:
        """Waits until the machine accepts SSH, in another boot than the previous one."""
        until(f"{self.name} has booted", lambda: self.boot_id() != previous, self.boot_seconds, interval=1)

    def begin_reboot(self, new_address: str = "") -> str:
        """Asks systemd to reboot. Returns the ID of the boot that is ending."""
        previous = self.boot_id()
        address = new_address or self.address
        self.configure_network(address)
        self.attempt("systemctl reboot")
        self.disconnect()
        (self.directory / "address").write_text(address)
        return previous

    def reboot(self) -> None:
        self.await_boot(self.begin_reboot())

    def power_off(self) -> None:
        """Asks systemd to shut down, and waits until it has."""
        self.attempt("systemctl poweroff")
        self.disconnect()
        until(f"{self.name} has powered off", lambda: not self.processes(), self.boot_seconds)

    def start(self, binds: Sequence[Path] = ()) -> None:
        options = [f"--bind-ro={path}" for path in binds]
        command = ["unshare", "--mount", str(HERE / "boot.sh"), str(self.directory), self.namespace, self.name]
        with (self.directory / "console").open("ab") as console:
            subprocess.Popen(
                [*command, *options], stdin=subprocess.DEVNULL, stdout=console, stderr=console, start_new_session=True
            )

    def cgroups(self) -> list[Path]:
        candidates = (
            Path("/sys/fs/cgroup", part, f"{self.namespace}-{self.name}") for part in ("", "unified", "systemd")
        )
        return [path for path in candidates if path.is_dir()]

    def processes(self) -> list[int]:
        """The host's IDs of the machine's processes."""
        found: list[int] = []
        for cgroup in self.cgroups()[:1]:
            for directory, _, _ in os.walk(cgroup):
                with contextlib.suppress(OSError):
                    found += map(int, Path(directory, "cgroup.procs").read_text().split())
        return found

    def kill(self) -> None:
        """Kills every process of the machine, as a power cut would."""

        def is_empty() -> bool:
            processes = self.processes()
            for process in processes:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(process, signal.SIGKILL)
            return not processes

        self.disconnect()
        until(f"{self.name} has stopped", is_empty, interval=0.2)

    def destroy(self) -> None:
        self.kill()

        def are_cgroups_deleted() -> bool:
            for cgroup in self.cgroups():
                host("find", cgroup, "-depth", "-type", "d", "-delete")
            return True

        # A cgroup stays busy for a moment after its last process has left its list.
        until(f"the cgroups of {self.name} are deleted", are_cgroups_deleted)
        if self.root.is_mount():
            host("umount", "--lazy", self.root)
        remove_tree(self.directory)
