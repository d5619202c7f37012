"""A host loses power, and boots again with nothing but its disk.

Hosts share the kernel's page cache, so writes that were not flushed survive.
"""

import json
import os
import re
import signal
import subprocess
import time
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from e2e.harness.bed import BED, OUTSIDE, TIMEOUT, address, kill, run, spawn, start, until
from e2e.harness.checks import Failure, expect
from e2e.harness.commands import run_command
from e2e.harness.paths import ROOT

ON = BED / "bin/on"


@dataclass(frozen=True)
class PowerCut:
    host: str
    # When the link fell silent, by `time.monotonic`.
    at: float
    mac: str


def unplug(host: str) -> PowerCut:
    """Silences the link, then kills all processes and containers. `on HOST` fails until `plug_in`."""
    network = os.readlink(f"/proc/{_holder(host)}/ns/net")
    expect(network != os.readlink("/proc/self/ns/net"), f"{host} has no network namespace of its own")
    [link] = json.loads(run("on", host, "ip", "-json", "link", "show", "eth0"))
    run("ip", "link", "set", f"to-{host}", "down")
    cut = PowerCut(host, time.monotonic(), link["address"])
    run("ip", "link", "delete", f"to-{host}")
    until(f"the processes of {host} to end", lambda: not _kill_processes(host, network))
    return cut


def shut_down(host: str) -> PowerCut:
    """Lets the node stop its tasks and send their last changes, and then cuts the power. Counts from the signal."""
    began = time.monotonic()
    kill(host, signal.SIGPWR)
    return replace(unplug(host), at=began)


def plug_in(cut: PowerCut, starts_node: bool = True) -> None:
    """Boots the host with a new network stack, `/run` and boot ID, and waits until its node is ready."""
    host = cut.host
    directory = BED / "hosts" / host
    holder = _create_namespaces(host, directory)
    replacement = ON.with_suffix(".new")
    replacement.write_text(ON.read_text().replace(f"'--target' '{_holder(host)}'", f"'--target' '{holder}'"))
    replacement.chmod(0o755)
    replacement.replace(ON)

    run(*f"ip link add to-{host} type veth peer name eth0 address {cut.mac} netns {holder}".split())
    run("ip", "link", "set", f"to-{host}", "master", "bed", "up")
    run("on", host, "ip", "address", "add", f"{address(host)}/24", "dev", "eth0")
    run("on", host, "ip", "link", "set", "eth0", "up")
    run("on", host, "ip", "route", "add", "default", "via", OUTSIDE)
    if (directory / "daemon.json").exists():
        spawn(host, f"hosts/{host}/containerd", "containerd", "--config", directory / "containerd.toml")
        spawn(host, f"hosts/{host}/dockerd", "dockerd", "--config-file", directory / "daemon.json")
        responds = ["on", host, "docker", "ps"]
        until(f"the engine of {host}", lambda: run_command(responds, TIMEOUT).succeeded, interval=1)
    if starts_node:
        start(host)


def _holder(host: str) -> int:
    """The process that keeps the host's namespaces."""
    found = re.search(rf"^{host}\) .*?'--target' '(\d+)'", ON.read_text(), re.MULTILINE)
    if not found:
        raise Failure(f"there is no host {host}")
    return int(found[1])


def _create_namespaces(host: str, directory: Path) -> int:
    log = directory / "host.log"
    script = ROOT / "chaos/harness/bed/host.sh"
    words = ["unshare", "--net", "--mount", "--uts", "--", "bash", str(script), host, str(directory)]
    with log.open("w") as file:
        holder = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=file, stderr=file)
    until(f"{host} to boot", lambda: log.read_text().endswith("ready\n") or holder.poll() is not None)
    expect(holder.poll() is None, f"{host} did not boot: {log.read_text()}")
    return holder.pid


def _kill_processes(host: str, network: str) -> bool:
    """Returns whether the host's network namespace or its engine's cgroups had any."""
    cgroup = f"{BED.name}/{host}"
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if os.readlink(process / "ns/net") == network or f":/{cgroup}/" in (process / "cgroup").read_text():
                found.append(int(process.name))
    # All stop first, so that none records the end of another.
    for how in (signal.SIGSTOP, signal.SIGKILL):
        for pid in found:
            with suppress(ProcessLookupError):
                os.kill(pid, how)
    # Under cgroup v1, a paused container dies only when it is thawed.
    for state in Path("/sys/fs/cgroup/freezer", cgroup).glob("*/freezer.state"):
        with suppress(OSError):
            state.write_text("THAWED")
    return bool(found)
