"""The hosts of `chaos bed`, and the nodes that run on them."""

import json
import shutil
import subprocess
from pathlib import Path
from typing import Any

from e2e.harness.bed import BED
from e2e.harness.checks import Failure, expect
from e2e.harness.commands import run_command
from e2e.harness.paths import ROOT
from e2e.harness.wait import Wait

ADDRESSES = {"m1": "10.0.0.1", "m2": "10.0.0.2", "m3": "10.0.0.3"}
LIMIT = 120


until = Wait(LIMIT, interval=0.25, tolerated=(Failure, OSError)).until


def run(host: str, command: str) -> str:
    done = run_command(["on", host, "sh", "-ec", command], LIMIT)
    expect(done.succeeded, f"{host}$ {command}\n{done.output}")
    return done.stdout


def quorate(arguments: str) -> Any:
    return json.loads(run("m1", f"quorate {arguments} -o json"))


def home(host: str) -> Path:
    return BED / "hosts" / host / "root"


def prepare(host: str) -> None:
    """Gives a host a private /usr and package database, and takes away the harness's executable and the checkout."""
    directory = home(host).parent
    (directory / "bin/quorate").unlink(missing_ok=True)
    shutil.copytree("/var/lib/dpkg", directory / "var/lib/dpkg", symlinks=True)
    expect(Path("/lib").resolve() == Path("/usr/lib"), "this drill needs a merged /usr, or it would write to /lib")
    run(
        host,
        f"""mkdir ../usr ../.usr
        mount -t overlay overlay -o lowerdir=/usr,upperdir=$HOME/../usr,workdir=$HOME/../.usr /usr
        for path in /var/log /var/cache /var/backups /etc/dpkg/dpkg.cfg.d '{ROOT}'; do
            mount -t tmpfs tmpfs "$path"
        done
        mkdir -p /var/lib/apt/lists/partial /var/cache/apt/archives/partial /var/log/apt
        docker tag quorate-test/busybox:1 busybox:1""",
    )


class Nodes:
    """Stands in for systemd, which the hosts do not run."""

    def __init__(self) -> None:
        self.running: dict[str, subprocess.Popen[bytes]] = {}

    def start(self, host: str, command: str = "quorate node run") -> None:
        with (BED / f"{host}.log").open("ab") as log:
            self.running[host] = subprocess.Popen(["on", host, "sh", "-c", f"exec {command}"], stdout=log, stderr=log)
        ready = "curl -fsS 127.0.0.1:7480/readyz 127.0.0.1:7481/readyz --fail-early"
        until(f"{host} to be ready", lambda: run(host, ready))

    def stop(self, host: str) -> None:
        node = self.running.pop(host)
        node.terminate()
        expect(node.wait(LIMIT) == 0, f"the node on {host} did not stop cleanly")

    def close(self) -> None:
        for node in self.running.values():
            node.kill()
            node.wait()
