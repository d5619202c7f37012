"""The cluster of the VM drill: the VM, and two nspawn machines that observe it and can be its fellow managers."""

import json
from dataclasses import dataclass
from typing import Any

from fleet import Client
from lab import FIRST_MACHINE_NUMBER, Lab
from machine import Machine, until
from steps import expect, packages, passed, test_image

# Emulation makes the VM tens of times slower than a real machine, so the timers are longer than their defaults.
LEASE_SECONDS = 30
SETTINGS = f"--set manager.raft.profile=wan --set manager.nodes.lease={LEASE_SECONDS}s"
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

    def voters(self) -> int:
        status = self.quorate("cluster status")
        return 1 + status.count(" follower ")

    def set_voters(self, count: int) -> None:
        """Leaves the VM as the leader of one or three voters."""
        if count == 3 and self.voters() == 1:
            self.quorate("node promote --timeout 5m m1 m2")
            until("there are three voters", lambda: self.voters() == 3, PATIENCE, interval=2)
        if self.leader() != "vm":
            self.quorate("cluster transfer-leader --timeout 2m vm")
        if count == 1 and self.voters() == 3:
            self.quorate("node demote --yes --timeout 5m m1 m2")
        expect(self.voters() == count and self.leader() == "vm", self.quorate("cluster status"))


def set_up(lab: Lab) -> VmCluster:
    cluster = VmCluster(client=lab.machine("m1"), vm=lab.machine("vm"))
    if lab.directory.exists():
        return cluster
    package = next(packages("current").glob("*.deb"))
    lab.create()
    vm = lab.add_vm(package)
    helpers = [lab.add(f"m{index + 1}", "docker26", FIRST_MACHINE_NUMBER + index) for index in range(2)]
    for helper in helpers:
        helper.await_boot()
        helper.copy(package, "/root/quorate.deb")
        helper.run("NEEDRESTART_SUSPEND=1 dpkg --install quorate.deb")
    vm.await_boot()
    vm.run("docker load", PATIENCE, stdin=test_image())
    vm.run(f"quorate cluster init --timeout {PATIENCE}s {SETTINGS}", PATIENCE)
    cluster.quorate("context import vm -", stdin=vm.run("quorate context export"))
    token = cluster.quorate("cluster token create -q").encode()
    for helper in helpers:
        helper.run(f"quorate cluster join --timeout 5m --token-file - {SETTINGS} {vm.address}", stdin=token)
    facts = (
        "{{.KernelVersion}}, Docker {{.ServerVersion}}, cgroup v{{.CgroupVersion}} with the {{.CgroupDriver}} driver"
    )
    passed("the VM runs a manager on Linux " + vm.run(f"docker info --format '{facts}'"))
    return cluster
