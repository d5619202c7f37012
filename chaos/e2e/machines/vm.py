"""A machine with a kernel of its own, emulated by QEMU. It needs no KVM."""

import os
import shutil
import signal
import subprocess
from collections.abc import Sequence
from pathlib import Path

from e2e.machines.machine import Machine, host, until

MEMORY_MIB = 1536
DISK = "6G"
# Minutes of emulated work that the drill does not depend on.
SLOW_UNITS = ["apparmor", "ldconfig", "systemd-journal-catalog-update", "systemd-hwdb-update", "systemd-binfmt"]
SLOW_UNITS += ["e2scrub_reap", "user@", "getty@", "serial-getty@", "modprobe@", "ufw"]
SLOW_GENERATORS = ["ssh", "gpt-auto", "sysv", "hibernate-resume", "getty", "tpm2", "debug", "run", "rc-local"]
# Few enough for an emulated fork loop to use them all before it runs out of memory.
THREADS = 3000
KERNEL_OPTIONS = f"quiet mitigations=off net.ifnames=0 apparmor=0 tsc=reliable sysctl.kernel.threads-max={THREADS}"


class VirtualMachine(Machine):
    """Changes to `root` reach the disk only until `make_disk`."""

    boot_seconds = 900

    def make_disk(self, package: Path) -> None:
        """Installs the package, which is much faster outside the emulator, and creates the disk."""
        self.copy(package, "/root/quorate.deb")
        host("env", "NEEDRESTART_SUSPEND=1", "chroot", self.root, "dpkg", "--install", "/root/quorate.deb")
        (self.root / "root/quorate.deb").unlink()
        shutil.rmtree(self.root / "var/cache/apt")
        self.write("/etc/fstab", "/dev/vda / ext4 defaults 0 1\n")
        for unit in SLOW_UNITS:
            (self.root / f"etc/systemd/system/{unit}.service").symlink_to("/dev/null")
        for generator in SLOW_GENERATORS:
            # An empty file masks the generator of the same name.
            self.write(f"/etc/systemd/system-generators/systemd-{generator}-generator", "")
        timeouts = "[Manager]\nDefaultTimeoutStartSec=10min\nDefaultDeviceTimeoutSec=10min\n"
        self.write("/etc/systemd/system.conf.d/emulated.conf", timeouts)
        host("mke2fs", "-q", "-t", "ext4", "-d", self.root, self.directory / "disk", DISK)
        host("ip", "-n", self.namespace, "tuntap", "add", self.name, "mode", "tap")
        host("ip", "-n", self.namespace, "link", "set", self.name, "master", "br0", "up")

    def start(self, binds: Sequence[Path] = ()) -> None:
        mac = (self.directory / "mac").read_text()
        options = {
            "-machine": "q35,sata=off,smbus=off",
            "-accel": "tcg,tb-size=512",
            "-cpu": "Westmere",
            "-m": str(MEMORY_MIB),
            "-display": "none",
            "-kernel": str(next(self.root.glob("boot/vmlinuz-*"))),
            "-initrd": str(next(self.root.glob("boot/initrd.img-*"))),
            "-append": f"root=/dev/vda rw console=ttyS0 {KERNEL_OPTIONS}",
            # Killing QEMU loses the guest's page cache, but not what the guest wrote to its disk.
            "-drive": f"file={self.directory}/disk,format=raw,if=virtio,cache=unsafe",
            "-serial": f"file:{self.directory}/console",
            "-pidfile": f"{self.directory}/qemu.pid",
            "-netdev": f"tap,id=lab,ifname={self.name},script=no,downscript=no",
            "-device": f"virtio-net-pci,netdev=lab,mac={mac},romfile=",
        }
        command = ["qemu-system-x86_64", "-nodefaults", "-daemonize", "-device", "virtio-rng-pci"]
        command += [word for option in options.items() for word in option]
        subprocess.run(["nsenter", f"--net=/run/netns/{self.namespace}", *command], check=True)

    def kill(self) -> None:
        """Cuts the power."""
        pid_file = self.directory / "qemu.pid"
        if not pid_file.exists():
            return
        pid = int(pid_file.read_text())

        def is_running() -> bool:
            try:
                return str(pid_file) in Path(f"/proc/{pid}/cmdline").read_text()
            except (FileNotFoundError, ProcessLookupError):
                return False

        if is_running():
            os.kill(pid, signal.SIGKILL)
        until("QEMU has ended", lambda: not is_running())
        pid_file.unlink()
        self.disconnect()
