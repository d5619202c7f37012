"""The cluster of the data drill.

m1 and m2 only manage, and the CLI runs on m1. m3, the third manager, runs tasks with the agents m4 and m5. The quorum
therefore survives the loss of any two machines that have data.
"""

import os
import subprocess
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from e2e.harness.checks import expect, passed
from e2e.machines import outside
from e2e.machines.data_stack import PATIENCE, Stack
from e2e.machines.fleet import Client
from e2e.machines.lab import Lab
from e2e.machines.machine import Machine, until
from e2e.machines.traffic import enter

DEDICATED = ("m1", "m2")
WORKING_MANAGER = "m3"
AGENTS = ("m4", "m5")
WORKERS = (WORKING_MANAGER, *AGENTS)
# The timers leave room for debug builds on a busy host.
MANAGER_SETTINGS = "--set manager.nodes.lease=15s --set manager.raft.profile=wan"


@dataclass(frozen=True)
class DataCluster(Client):
    lab: Lab
    stack: Stack
    webhook: outside.Webhook

    def is_ready(self, name: str) -> bool:
        return bool(self.node(name)["status"].endswith("_READY"))

    def start_stopped_machines(self) -> None:
        for machine in self.lab.machines():
            if not machine.processes():
                machine.start()
        until("all nodes are ready", lambda: all(map(self.is_ready, WORKERS)), PATIENCE, interval=2)
        until("all managers follow", lambda: self.quorate("cluster status").count(" follower ") == 2, interval=2)


@cache
def images() -> bytes:
    command = ["docker", "save", "quorate-test/postgres:1", "quorate-test/sqlite:1"]
    saved = subprocess.run(command, stdout=subprocess.PIPE, check=False)
    expect(saved.returncode == 0, "the test images could not be read")
    return saved.stdout


def equip(machine: Machine) -> None:
    """Installs the executable, restic and, if there is an engine, the images. The cluster commands add the unit."""
    machine.copy(Path(os.environ["QUORATE"]), "/usr/bin/quorate")
    machine.run("dpkg --install /var/cache/apt/archives/restic_*.deb")
    if machine.succeeds("command -v docker"):
        machine.run("docker load", stdin=images())


def join(cluster: DataCluster, name: str) -> None:
    role = "agent" if name in AGENTS else "manager"
    options = "" if name in AGENTS else MANAGER_SETTINGS
    if name in DEDICATED:
        options += " --dedicated"
    token = cluster.quorate(f"cluster token create --role {role} -q")
    command = f"quorate cluster join --timeout 5m --token-file - {options} {cluster.client.address}"
    cluster.lab.machine(name).run(command, PATIENCE, stdin=token.encode())


def form(cluster: DataCluster) -> None:
    with ThreadPoolExecutor() as threads:
        list(threads.map(equip, cluster.lab.machines()))
    cluster.quorate(f"cluster init --timeout 5m --dedicated {MANAGER_SETTINGS}")
    cluster.quorate(f"notify set drill {cluster.webhook.url} --group-wait 1s")
    join(cluster, DEDICATED[1])
    join(cluster, WORKING_MANAGER)
    # Before the agents join, so that both databases begin on the manager.
    cluster.stack.deploy(standby_every="1h")
    for name in AGENTS:
        join(cluster, name)
    passed("five machines run PostgreSQL in a volume and SQLite in an absolute path")


def set_up(lab: Lab) -> DataCluster:
    # The step `rebuild` leaves only one machine.
    is_kept = len(lab.machines()) == len(DEDICATED) + len(WORKERS)
    if not is_kept:
        lab.down()
        lab.up(["bare"] * len(DEDICATED) + ["docker26"] * len(WORKERS), with_laptop=False)
    enter(lab.namespace)
    outside.serve_s3(lab.directory / "s3")
    first = lab.machine(DEDICATED[0])
    stack = Stack(Client(first), [lab.machine(name) for name in WORKERS])
    cluster = DataCluster(first, lab, stack, outside.Webhook())
    if not is_kept:
        form(cluster)
    return cluster
