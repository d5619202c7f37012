"""A floating address under systemd, whose restarts and shutdowns keepalived must outlast."""

from e2e.harness.checks import expect, passed
from e2e.machines.fleet import Fleet
from e2e.machines.machine import SUBNET, Machine, until
from e2e.machines.traffic import Load

ADDRESS = f"{SUBNET}.100"


def only_holder(fleet: Fleet) -> Machine:
    holders = [node for node in fleet.nodes if f" {ADDRESS}/" in node.run("ip -brief address")]
    expect(len(holders) == 1, f"{ADDRESS} is on {[node.name for node in holders]}")
    return holders[0]


def visitors(fleet: Fleet) -> Load:
    load = Load([])
    for port in fleet.ports:
        load.add(fleet.client, port, ADDRESS)
    return load


def floating_address(fleet: Fleet) -> None:
    fleet.spread()
    fleet.quorate(f"gateway address add {ADDRESS}")
    try:
        holder = until("one machine has the address", lambda: only_holder(fleet))
        with visitors(fleet) as load:
            holder.run("systemctl restart quorate")
            fleet.await_healthy()
        expect(only_holder(fleet) is holder, "restarting the unit moved the address")
        passed(f"{holder.name} keeps the address while its unit restarts; {load.expect_no_failures()}")

        fleet.lead_from(holder.name)
        with visitors(fleet) as load:
            holder.reboot()
            fleet.await_healthy()
        expect(only_holder(fleet) is not holder, "the address moved back without need")
        passed(f"{holder.name}, the leader, hands the address over as it reboots; {load.expect_no_failures()}")
    finally:
        fleet.quorate(f"gateway address rm {ADDRESS}")
