"""Restarts of the unit and reboots of the machines."""

import time
from functools import partial

from e2e.harness.checks import expect, passed
from e2e.machines.fleet import STOP_RECORD, Fleet
from e2e.machines.machine import Machine, until
from e2e.machines.traffic import Load, probe

# systemd's default time limit for a unit or process that ignores the shutdown.
HANG_SECONDS = 90
HANGING_DOCKER = "/etc/systemd/system/docker.service.d/hang.conf"


def restart(fleet: Fleet) -> None:
    before = fleet.instances()
    with Load(fleet.nodes, fleet.ports) as load:
        for node in fleet.nodes:
            node.run("systemctl restart quorate")
            fleet.await_healthy()
    fleet.expect_instances(before)
    passed(f"restarting each unit left all {len(before)} tasks running; {load.expect_no_failures()}")


def expect_graceful_stop(machine: Machine) -> None:
    expect(machine.succeeds(f"rm {STOP_RECORD}"), f"the process task on {machine.name} had no signal or no grace")


def serves(machine: Machine, port: int) -> bool:
    return not probe(machine, port)


def rolling_reboot(fleet: Fleet) -> None:
    """As behind a load balancer, a port is in use until its machine is told to reboot, and from its first response."""
    fleet.spread()
    with Load(fleet.nodes, fleet.ports) as load:
        for node in fleet.nodes:
            fleet.await_healthy()
            # The hardest case: the machine leads and has a replica.
            fleet.lead_from(node.name)
            expect(any(task["node"] == node.name for task in fleet.running("hello-web")), "it has no replica")
            node.run(f"rm -f {STOP_RECORD}")
            load.remove(node)
            began = time.monotonic()
            node.reboot()
            seconds = time.monotonic() - began
            expect(seconds < HANG_SECONDS, f"the reboot of {node.name} took {seconds:.0f} s")
            for port in fleet.ports:
                until(f"{node.name} serves port {port}", partial(serves, node, port), interval=0.1)
                load.add(node, port)
            expect_graceful_stop(node)
            passed(f"{node.name}, the leader, rebooted in {seconds:.0f} s; its process task had its signal and grace")
        fleet.await_healthy()
    passed(f"through the rolling reboot {load.expect_no_failures()}")


def reboot_all(fleet: Fleet) -> None:
    for node in fleet.nodes:
        node.run(f"rm -f {STOP_RECORD}")
    began = time.monotonic()
    boots = [node.begin_reboot() for node in fleet.nodes]
    for node, boot in zip(fleet.nodes, boots, strict=True):
        node.await_boot(boot)
        expect_graceful_stop(node)
    expect(time.monotonic() - began < HANG_SECONDS, "the shutdown hung without a quorum")
    fleet.await_healthy()
    passed(f"the cluster is healthy {time.monotonic() - began:.0f} s after all machines were told to reboot")


def hung_docker(fleet: Fleet) -> None:
    node = fleet.nodes[1]
    node.write(HANGING_DOCKER, "[Service]\nExecStartPre=/bin/sleep infinity\nTimeoutStartSec=infinity\n")
    try:
        node.reboot()
        until("the unit is active", lambda: node.succeeds("systemctl is-active quorate"))
        fleet.lead_from(node.name)
        state = node.run("systemctl show --property ActiveState --value docker")
        expect(state == "activating", f"Docker is {state}")
    finally:
        node.run(f"rm {HANGING_DOCKER}; systemctl daemon-reload; systemctl restart docker")
    fleet.await_healthy()
    policy = node.run("iptables --list-rules FORWARD").splitlines()[0]
    expect(policy == "-P FORWARD DROP", f"starting before Docker left the machine a router: {policy}")
    passed("a manager starts and can lead while Docker hangs at boot, and the node recovers with Docker")
