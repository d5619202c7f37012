"""Fills an mTLS and a plaintext cluster with one object of every kind, and archives what they store. See README.md."""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

from e2e.harness.bed import BED, run, spawn, until
from e2e.harness.checks import exit_on_failure

OUT = Path(sys.argv[1])
ARCHIVE = BED / "archive"
# The same path on each host. It holds the directories of the daemons and the CLI's contexts.
ROOT = "/var/lib/golden"
REPOSITORY = "/var/lib/golden-backups"
# The tests start the data on the machine's own network, where it must only ever dial loopback addresses.
ADDRESS = "127.10.1.1"
PORT = 17420
# The longest lease, so that the recorded node stays up in a test that starts no agent.
LEASE = "10m"
POLICY = {"name": "debug", "rules": [{"verbs": ["read", "exec"], "resources": ["job", "task"], "namespaces": ["shop"]}]}
LISTINGS = [
    "job ls",
    "job history canary",
    "ps --all",
    "node ls",
    "deployment ls",
    "secret ls",
    "config ls",
    "network ls",
    "service ls",
    "volume ls",
    "quota ls",
    "compose ls",
    "volume policy ls",
    "notify ls",
    "notify alerts",
]
SECURE_LISTINGS = ["auth policy ls", "auth token ls", "ca ls"]


class Recording:
    """A cluster of one manager and one agent, on a host of its own."""

    def __init__(self, name: str, host: str) -> None:
        self.name = name
        self.host = host
        self.root = BED / "hosts" / host / ROOT.removeprefix("/")
        self.daemons: list[int] = []
        self.listings = list(LISTINGS)

    def command(self, line: str, *words: str | Path) -> list[str | Path]:
        return [f"XDG_CONFIG_HOME={ROOT}/config", "quorate", *line.split(), *words]

    def cli(self, line: str, *words: str | Path, stdin: str = "") -> str:
        return run("on", self.host, *self.command(line, *words), stdin=stdin)

    def document(self, line: str) -> Any:
        return json.loads(self.cli(f"{line} -o json"))

    def launch(self, line: str, ready: str) -> None:
        log = f"{self.name}-{len(self.daemons)}"
        self.daemons.append(spawn(self.host, log, f"QUORATE_MANAGER_NODES__LEASE={LEASE}", *self.command(line)))
        until(f"{line} to be ready", lambda: ready in (BED / f"{log}.log").read_text())

    def start_secure(self) -> None:
        place = f"--name m1 --data-dir {ROOT} --advertise {ADDRESS} --port {PORT} --label zone=a"
        network = "--network overlay --data-interface eth0"
        self.launch(f"cluster init --foreground {place} {network} --cert-lifetime 3650d", "join --token")
        self.cli("auth policy apply --format json -", stdin=json.dumps(POLICY))
        self.cli("auth token create ci --policy debug --policy submitter:shop")
        self.cli("ca issue reader --policy reader --ttl 3650d")
        self.listings += SECURE_LISTINGS

    def start_plaintext(self) -> None:
        ports = {"api": PORT, "agents": PORT + 1, "raft": PORT + 2, "admin": PORT + 60}
        listeners = " ".join(f"--{name}-listen {ADDRESS}:{port}" for name, port in ports.items())
        self.launch(f"manager run --name m1 --data-dir {ROOT}/manager {listeners}", "")
        self.launch(f"agent run --name m1 --data-dir {ROOT}/agent --managers {ADDRESS}:{PORT + 1} --label zone=a", "")
        self.cli(f"context set local -m {ADDRESS}:{PORT}")
        until("the node", lambda: self.responds() and self.document("node ls").get("nodes"))
        self.cli("network configure --mode bridge")

    def responds(self) -> bool:
        probe = ["on", self.host, *self.command("job ls")]
        return subprocess.run(probe, capture_output=True, check=False).returncode == 0

    def fill(self) -> None:
        self.cli("secret create password --label team=shop", stdin="first")
        self.cli("secret rotate password", stdin="second")
        self.cli("secret create shop/registry", stdin="user:example")
        self.cli("config create motd", stdin="hello")
        self.cli("network create shop/back --internal --label team=shop")
        self.cli("volume create shop/archive --size 8MiB --label backup=daily")
        self.cli("quota set shop --cpu 8 --memory 16GiB --tasks 50 --jobs 10 --device gpu=2 --cap ports=4096")
        self.cli("network configure --allow-control-ports shop")
        self.cli("secret create restic", stdin="example")
        self.cli("secret create s3", stdin="AWS_ACCESS_KEY_ID=example\nAWS_SECRET_ACCESS_KEY=example\n")
        self.cli("secret create staff", stdin="ann:{SHA}w0mcJylzCn+AfvuGdqkty2+KP48=\n")
        self.cli("node label m1 rack=r1")
        self.cli("cluster preemption on")
        # What the stack every-key declares as external.
        self.cli("secret create outside", stdin="outside")
        self.cli("config create outside", stdin="outside")
        self.cli("network create public")
        self.cli("volume create outside")
        self.cli("compose up -d -f", OUT / "compose/every-key/compose.yaml")

        self.cli("run --var REVISION=first", OUT / "jobs/canary.yaml")
        self.cli("run", OUT / "jobs/reader.yaml")
        self.cli("run -d", OUT / "jobs")
        self.cli("job wait global")
        self.cli("job trigger periodic")
        self.cli("job dispatch parameterized --param bucket=b --payload -", stdin="payload")
        self.cli("compose up -f", OUT / "compose/shop/compose.yaml")
        until("the canary to await promotion", lambda: "promot" in self.cli("deployment ls canary"))
        self.cli("context set prod -m m1.example:7420,m2.example:7420 --namespace shop --security plaintext-anywhere")

    def deploy_project_files(self) -> None:
        """Owners and modes are part of the files' version, so the project is archived as it was deployed."""
        shutil.copytree(OUT / "compose/site", self.root / "site")
        self.cli(f"compose up -f {ROOT}/site/compose.yaml")

    def back_up_a_volume(self) -> None:
        """The policy has no schedule, so a test that starts this data never writes to the target."""
        run("on", self.host, "mkdir", REPOSITORY)
        self.cli(f"volume policy set --volume shop_data --target {REPOSITORY} --password-secret restic --keep-last 3")
        self.cli("volume backup shop_data")

    def open_an_alert(self) -> None:
        """Nothing listens at the webhook's address, so the event stays in the queue."""
        self.cli(f"notify set ops http://{ADDRESS}:{PORT + 3}/alerts")
        self.cli("job trigger failing -d")
        until("the alert", lambda: "run-failed" in self.cli("notify alerts"))

    def save_listings(self) -> None:
        expected = self.root / "expected"
        expected.mkdir()
        (expected / "listings.json").write_text(json.dumps({line: self.document(line) for line in self.listings}))
        (expected / "contexts.json").write_text(self.cli("context ls -o json"))

    def crash(self, task: int) -> None:
        """The manager's journal will have to be replayed, and the process task exits while its agent is down."""
        shim = Path(f"/proc/{task}/stat").read_text().split()[3]
        for daemon in self.daemons:
            os.kill(daemon, signal.SIGKILL)
        until("the daemons to exit", lambda: not any(os.path.exists(f"/proc/{pid}/exe") for pid in self.daemons))
        os.kill(task, signal.SIGTERM)
        until("the shim to exit", lambda: not os.path.exists(f"/proc/{shim}/exe"))

    def record(self) -> None:
        self.fill()
        self.deploy_project_files()
        self.back_up_a_volume()
        self.open_an_alert()
        (self.root / "unlock.key").write_text(self.cli("cluster unlock-key"))
        self.save_listings()
        task = int(re.findall(r"pid=(\d+)", self.cli("logs reader"))[-1])
        self.cli(f"snapshot save {ROOT}/cluster.backup")
        self.crash(task)
        run("cp", "--archive", self.root, ARCHIVE / self.name)


def main() -> None:
    ARCHIVE.mkdir()
    secure = Recording("mtls", "m1")
    secure.start_secure()
    secure.record()
    plaintext = Recording("plaintext", "n1")
    plaintext.start_plaintext()
    plaintext.record()

    # For the unit tests of the agent, which read private formats.
    (OUT / "agent").mkdir(exist_ok=True)
    for file in [secure.root / "agent/ledger", *secure.root.glob("volumes/*.volume")]:
        shutil.copy(file, OUT / "agent")
    # The contents of volumes are not Quorate's format, and logs are not read back.
    options = "--sort=name --owner=0 --group=0 --numeric-owner --exclude=*.img --exclude=daemon.log"
    output = OUT / "data.tar.zst"
    run("tar", *options.split(), "--use-compress-program=zstd -19", "-C", ARCHIVE, "-cf", output, "mtls", "plaintext")


if __name__ == "__main__":
    with exit_on_failure():
        main()
