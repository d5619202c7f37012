"""The cluster of the VM drill: the VM and the nspawn machine m1, both managers. The CLI runs on m1."""

import json
from dataclasses import dataclass
from typing import Any

from e2e.harness.checks import expect, passed
from e2e.machines.fleet import Client
from e2e.machines.lab import FIRST_MACHINE_NUMBER, Lab
from e2e.machines.machine import Machine, until
from e2e.machines.steps import packages, test_image

# Emulation makes the VM tens of times slower than a real machine, so the timers are longer than their defaults.
LEASE_SECONDS = 30
SETTINGS = (
    f"--set manager.nodes.lease={LEASE_SECONDS}s --set manager.raft.heartbeat=2s"
    """ --set 'manager.raft.election_timeout=["10s", "15s"]'"""
)
PATIENCE = 900


@dataclass(frozen=True)
class VmCluster(Client):
    vm: Machine

    def submit(self, name: str, script: str, more: str = "") -> None:
        """Starts a shell script on the VM, in a container unless `more` names a runtime."""
        image = "" if "runtime:" in more else "image: quorate-test/busybox:1"
        job = f"apiVersion: quorate/v1\nname: {name}\ncommand: [sh, -c, {json.dumps(script)}]\n"
        job += f"placement: {{constraints: [node.name == vm]}}\nstop: {{grace: 1s}}\n{image}\n{more}\n"
        self.quorate("run --detach --timeout 2m -", stdin=job)

    def await_running(self, name: str) -> Any:
        return until(f"{name} runs", lambda: self.running(name), PATIENCE, interval=3)[0]

    def delete(self, name: str) -> None:
        self.quorate(f"stop --purge --yes --timeout {PATIENCE}s {name}", seconds=PATIENCE + 60)

    def voters(self) -> list[str]:
        managers = self.document("cluster members")["managers"]
        return sorted(manager["name"] for manager in managers if manager["role"].endswith("_VOTER"))

    def share_quorum(self) -> None:
        """With two voters, m1 judges the VM's lease from outside, and leads and commits only while the VM answers."""

        def both_vote() -> bool:
            if learners := {"m1", "vm"} - set(self.voters()):
                self.quorate(f"cluster promote --allow-even --timeout 2m {learners.pop()}")
            return len(self.voters()) == 2

        until("both managers vote", both_vote, PATIENCE, interval=3)
        self.lead_from("m1")

    def leave_vm_alone(self) -> None:
        """Makes the VM the only voter."""
        self.lead_from("vm")
        if self.voters() != ["vm"]:
            self.quorate("cluster demote --timeout 2m m1")
        expect(self.voters() == ["vm"], "m1 still votes")


def set_up(lab: Lab) -> VmCluster:
    cluster = VmCluster(client=lab.machine("m1"), vm=lab.machine("vm"))
    if lab.directory.exists():
        return cluster
    package = next(packages("current").glob("*.deb"))
    lab.create()
    vm = lab.add_vm(package)
    m1 = lab.add("m1", "docker26", FIRST_MACHINE_NUMBER)
    m1.await_boot()
    m1.copy(package, "/root/quorate.deb")
    m1.run("NEEDRESTART_SUSPEND=1 dpkg --install quorate.deb")
    m1.run(f"quorate cluster init --timeout 5m {SETTINGS}")
    token = cluster.quorate("cluster token create --role manager -q").encode()
    vm.await_boot()
    vm.run("docker load", PATIENCE, stdin=test_image())
    vm.run(f"quorate cluster join --timeout {PATIENCE}s --token-file - {SETTINGS} {m1.address}", PATIENCE, token)
    cluster.share_quorum()
    facts = "{{.KernelVersion}}, Docker {{.ServerVersion}}, cgroup v{{.CgroupVersion}}, {{.CgroupDriver}} driver"
    passed("the VM runs a manager on Linux " + vm.run(f"docker info --format '{facts}'"))
    return cluster
