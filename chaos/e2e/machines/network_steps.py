"""Host firewalls and changed addresses."""

import json

from e2e.harness.checks import expect, passed
from e2e.machines.fleet import Fleet
from e2e.machines.machine import SUBNET, Machine, until
from e2e.machines.traffic import Load


def expect_diagnosis(machine: Machine, word: str) -> None:
    status, output = machine.attempt("quorate doctor")
    expect(status != 0 and word in output, f"`doctor` should fail and name {word}, but gave {status}:\n{output}")


def expect_working(fleet: Fleet, machine: Machine) -> str:
    """Each port balances over the replicas of all nodes, so this crosses the firewall in both directions."""
    until("`doctor` passes", lambda: machine.run("quorate doctor"))
    fleet.await_healthy()
    with Load(fleet.nodes, fleet.ports) as load:
        until("each client has sent 20 requests", lambda: all(client.sent >= 20 for client in load.clients), 300)
    return load.expect_no_failures()


def follow_advice(machine: Machine) -> None:
    """Runs the commands that `doctor` prints for the firewall."""
    report = json.loads(machine.run("quorate doctor -o json || true"))
    findings = [
        check["detail"]
        for check in report["checks"]
        if check["name"].startswith("firewall") and check["result"] != "ok"
    ]
    expect(findings, f"`doctor` has no advice for the firewall: {report}")
    for finding in findings:
        machine.run(finding.partition("Run: ")[2])


def open_firewall(fleet: Fleet, node: Machine, name: str, reload: str) -> None:
    expect_diagnosis(node, f"{name} blocks")
    follow_advice(node)
    fleet.spread()
    passed(f"`doctor` fails behind {name}; after its commands, {expect_working(fleet, node)}")
    node.run(reload)
    passed(f"after `{reload}`, {expect_working(fleet, node)}")


def ufw(fleet: Fleet) -> None:
    node = fleet.nodes[0]
    try:
        # The machine cannot load the kernel's module for logging packets.
        node.run("ufw allow 22/tcp; ufw logging off; ufw --force enable")
        open_firewall(fleet, node, "ufw", "ufw reload")
    finally:
        node.run("ufw --force reset")


def firewalld(fleet: Fleet) -> None:
    node = fleet.nodes[1]
    try:
        node.run("systemctl start firewalld; firewall-cmd --state")
        open_firewall(fleet, node, "firewalld", "firewall-cmd --reload")
    finally:
        node.run("systemctl stop firewalld; rm -f /etc/firewalld/zones/*")


def move(machines: list[Machine]) -> None:
    """Reboots the machines, which return with other addresses."""
    boots = []
    for machine in machines:
        boots.append(machine.begin_reboot(f"{SUBNET}.{int(machine.address.rpartition('.')[2]) + 10}"))
    for machine, boot in zip(machines, boots, strict=True):
        machine.await_boot(boot)


def expect_members(fleet: Fleet) -> None:
    members = fleet.quorate("cluster members")
    expect(all(f"{node.address}:" in members for node in fleet.nodes), f"an address is stale:\n{members}")


def one_address(fleet: Fleet) -> None:
    node = fleet.nodes[1]
    move([node])
    until("the unit is active", lambda: node.succeeds("systemctl is-active quorate"))
    expect_diagnosis(node, "quorate node set-address")
    expect(node.run("systemctl show --property NRestarts --value quorate") == "0", "the node is in a crash loop")
    node.run("quorate node set-address")
    fleet.await_healthy()
    expect_members(fleet)
    passed(f"a manager with a new address returns with the command that `doctor` names; {expect_working(fleet, node)}")


def all_addresses(fleet: Fleet) -> None:
    move(fleet.nodes)
    addresses = " ".join(f"{node.name}={node.address}" for node in fleet.nodes)
    for node in fleet.nodes:
        node.run(f"quorate node set-address {addresses}")
    context = fleet.quorate("context ls -q")
    until(
        "the context works",
        lambda: fleet.quorate(f"context set {context} -m {fleet.nodes[0].address}:7420 --refresh; echo ok"),
    )
    fleet.await_healthy()
    expect_members(fleet)
    passed(f"after all managers got new addresses, {expect_working(fleet, fleet.nodes[0])}")
