"""One machine. All its state is in files, so that several programs can use the same bed in turn."""

import os
import signal
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from e2e.harness.checks import Failure, expect
from e2e.harness.commands import Outcome, run_command
from e2e.harness.wait import Wait

# The address of the drill itself, which no fault affects.
OUTSIDE = "10.0.0.254"
BRIDGE = "br0"
COMMAND_PORT = 23
DISK_SIZE = "16G"
MEMORY = "1536M"
# The kernel sets each timer when the last one fires, so one lost signal stops all its timers until it gets another.
# The first pause lets it install its handler.
REPEAT_TIMER_SIGNAL = 'sleep 5; while kill -ALRM "$0"; do sleep 1; done'

patiently = Wait(120, interval=0.5, tolerated=(Failure,))


def on_host(*words: str | Path, stdin: str | None = None) -> str:
    return run_command(words, 120, stdin=stdin).checked().stdout


@dataclass(frozen=True)
class Machine:
    bed: Path
    number: int

    def __str__(self) -> str:
        return self.name

    @property
    def name(self) -> str:
        return f"k{self.number}"

    @property
    def address(self) -> str:
        return f"10.0.0.{self.number}"

    @property
    def _disk(self) -> Path:
        return self.bed / "disks" / self.name

    @property
    def _snapshot(self) -> Path:
        return self._disk.with_suffix(".snapshot")

    @property
    def _pid_file(self) -> Path:
        return self.bed / f"{self.name}.pid"

    @property
    def _core(self) -> int:
        """The kernel and its programs take turns at each system call, which is up to six times slower across cores."""
        cores = sorted(os.sched_getaffinity(0))
        return cores[self.number % len(cores)]

    @property
    def is_on(self) -> bool:
        return self._pid_file.exists()

    def log(self, source: str) -> Path:
        """The log of `console`, `docker` or `quorate`, over all boots."""
        return self.bed / "logs" / f"{self.name}.{source}.log"

    def create(self) -> None:
        # The tables are written now, so that no kernel thread does that during a measurement.
        on_host("mkfs.ext4", "-q", "-m0", "-Elazy_itable_init=0,lazy_journal_init=0", self._disk, DISK_SIZE)
        on_host("ip", "tuntap", "add", self.name, "mode", "tap", "vnet_hdr")
        on_host("ip", "link", "set", self.name, "master", BRIDGE, "up")

    def power_on(self, *, starts_node: bool = True) -> None:
        """Does not wait for the boot."""
        expect(not self.is_on, f"{self} is on already")
        command = [
            "taskset",
            "--cpu-list",
            str(self._core),
            str(self.bed / "linux"),
            f"mem={MEMORY}",
            f"ubd0={self._disk}",
            # Without gro=1, the link is many times slower.
            f"vec0:transport=tap,ifname={self.name},mac=02:00:00:00:00:{self.number:02x},gro=1,depth=128",
            f"uml_dir={self.bed / 'disks'}",
            "con=null",
            "con0=null,fd:1",
            "printk.time=1",
            "root=/dev/root",
            "rootfstype=hostfs",
            "ro",
            f"init={self.bed / 'guest/init.sh'}",
            f"NAME={self.name}",
            f"ADDRESS={self.address}",
            f"GATEWAY={OUTSIDE}",
            f"BED={self.bed}",
            f"STARTS_NODE={'yes' if starts_node else 'no'}",
        ]
        with self.log("console").open("a") as log:
            kernel = subprocess.Popen(
                command,
                env={"TMPDIR": "/dev/shm"},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        self._pid_file.write_text(str(kernel.pid))
        subprocess.Popen(
            ["sh", "-c", REPEAT_TIMER_SIGNAL, str(kernel.pid)],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )

    def until_booted(self) -> None:
        patiently.until(f"{self} to boot; see {self.log('console')}", lambda: self.attempt("true", 5).succeeded)

    def cut_power(self) -> None:
        """Kills the kernel, so that the machine's page cache is lost."""
        with suppress(ProcessLookupError):
            os.killpg(self._pid(), signal.SIGKILL)
        # The next boot needs the disk's lock and the tap device.
        Wait(30, interval=0.05).until(f"{self} to be off", lambda: not any(self._processes()))
        self._pid_file.unlink()

    def shut_down(self) -> None:
        """Lets the node stop its tasks and release its disks, as at a reboot, and then turns the machine off."""
        self.stop_node(signal.SIGPWR)
        self.run("sync")
        self.cut_power()

    @contextmanager
    def rescue_system(self) -> Iterator[None]:
        """Boots the machine, and starts its node only afterwards."""
        self.power_on(starts_node=False)
        self.until_booted()
        yield
        self.run("sync")
        self.start_node()

    @contextmanager
    def hung_disk(self) -> Iterator[None]:
        """Writes to the machine's own file system wait meanwhile. Its network and its programs go on."""
        self.run("fsfreeze --freeze /")
        try:
            yield
        finally:
            self.run("fsfreeze --unfreeze /")

    def take_snapshot(self) -> None:
        """Copies the disk of the running machine, as a hypervisor does."""
        with self.hung_disk():
            on_host("cp", "--sparse=always", self._disk, self._snapshot)

    def roll_back(self) -> None:
        """Cuts the power, and boots from the snapshot."""
        self.cut_power()
        self._snapshot.replace(self._disk)
        self.power_on()

    def freeze(self) -> None:
        """The machine's programs are traced by its kernel, and stop at their next system call."""
        os.kill(self._pid(), signal.SIGSTOP)

    def thaw(self) -> None:
        os.kill(self._pid(), signal.SIGCONT)

    def cpu_seconds(self) -> float:
        """What the machine has cost the host since its boot, including programs that have ended."""
        own_and_children = slice(11, 15)
        ticks = sum(int(field) for fields in self._processes() for field in fields[own_and_children])
        return ticks / os.sysconf("SC_CLK_TCK")

    def attempt(self, script: str, seconds: float = 120) -> Outcome:
        """Runs a Bash script as root. The outcome's `stdout` includes its errors."""
        try:
            with socket.create_connection((self.address, COMMAND_PORT), timeout=min(seconds, 10)) as connection:
                connection.settimeout(seconds)
                connection.sendall(script.encode())
                connection.shutdown(socket.SHUT_WR)
                with connection.makefile(errors="replace") as stream:
                    output, _, status = stream.read().rpartition("\n")
        except OSError as error:
            raise Failure(f"{self} did not run `{script}`: {error}") from error
        expect(status.isdigit(), f"{self} did not finish `{script}`")
        return Outcome(f"on {self}, `{script}`", int(status), output, "")

    def run(self, script: str, seconds: float = 120) -> str:
        """The output of a script, in which every command must succeed."""
        return self.attempt(f"set -e; {script}", seconds).checked().stdout

    def start_node(self, arguments: str = "") -> None:
        self.run(f"/bed/guest/node.sh start {arguments}")

    def stop_node(self, how: signal.Signals = signal.SIGTERM) -> None:
        """Ends the manager and the agent. Containers and the network daemon keep running."""
        self.run(f"/bed/guest/node.sh stop {how.name}", seconds=300)

    def restart_node(self, how: signal.Signals = signal.SIGTERM) -> None:
        self.stop_node(how)
        self.start_node()

    def _pid(self) -> int:
        expect(self.is_on, f"{self} is off")
        return int(self._pid_file.read_text())

    def _processes(self) -> Iterator[list[str]]:
        """The fields of /proc/PID/stat after the name, for each living process of the machine."""
        kernel = self._pid()
        for file in Path("/proc").glob("[0-9]*/stat"):
            with suppress(FileNotFoundError, ProcessLookupError):
                fields = file.read_text().rpartition(")")[2].split()
                state, _, group = fields[:3]
                if int(group) == kernel and state != "Z":
                    yield fields
