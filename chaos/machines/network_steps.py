"""Host firewalls and changed addresses."""

from fleet import Fleet
from machine import SUBNET, Machine, until
from steps import expect, passed
from traffic import Load

# From docs/cluster.md, and SSH.
TCP_PORTS = "22 80 443 7420 7421 7422"
TUNNEL_PORT = "4790"
TASK_RANGE = "10.210.0.0/16"


def expect_diagnosis(machine: Machine, word: str) -> None:
    status, output = machine.attempt("quorate doctor")
    expect(status != 0 and word in output, f"`doctor` should fail and name {word}, but gave {status}:\n{output}")


def expect_working(fleet: Fleet, machine: Machine) -> str:
    """Each port balances over the replicas of all nodes, so this crosses the firewall in both directions."""
    until("`doctor` passes", lambda: machine.run("quorate doctor"))
    fleet.await_healthy()
    with Load(fleet.nodes) as load:
        until("each client has sent 20 requests", lambda: all(client.sent >= 20 for client in load.clients), 300)
    return load.expect_no_failures()


def ufw(fleet: Fleet) -> None:
    node = fleet.nodes[0]
    fleet.spread()
    try:
        # The machine cannot load the kernel's module for logging packets.
        node.run(f"for port in {TCP_PORTS}; do ufw allow $port/tcp; done; ufw logging off; ufw --force enable")
        expect_diagnosis(node, TUNNEL_PORT)
        node.run(f"ufw allow {TUNNEL_PORT}/udp")
        passed(f"with ufw, `doctor` names the closed tunnel port; once it is open, {expect_working(fleet, node)}")
    finally:
        node.run("ufw --force reset")


def firewalld(fleet: Fleet) -> None:
    node = fleet.nodes[1]
    fleet.spread()
    ports = " ".join([*(f"--add-port={port}/tcp" for port in TCP_PORTS.split()), f"--add-port={TUNNEL_PORT}/udp"])
    try:
        node.run(f"firewall-offline-cmd {ports}; systemctl start firewalld; firewall-cmd --state")
        expect_diagnosis(node, "trusted")
        node.run(f"firewall-cmd --permanent --zone=trusted --add-source={TASK_RANGE}; firewall-cmd --reload")
        passed(f"with firewalld, `doctor` asks for the trusted zone; with that, {expect_working(fleet, node)}")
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
