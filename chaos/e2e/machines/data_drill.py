"""The data drill: two databases take writes while their machines are shut down, lost and wiped."""

import time
from collections.abc import Sequence

from e2e.harness.checks import expect, passed
from e2e.harness.ledger import Database, Ledger
from e2e.machines.data_cluster import MANAGER_SETTINGS, WORKING_MANAGER, DataCluster, equip, set_up
from e2e.machines.data_stack import PATIENCE, Data, Stack
from e2e.machines.lab import FIRST_MACHINE_NUMBER
from e2e.machines.machine import until
from e2e.machines.steps import run_steps


def await_standby(cluster: DataCluster, database: Database, newer_than: float = 0) -> Data:
    """Waits for a complete standby copy on a ready node."""

    def protected() -> Data | None:
        data = cluster.stack.data(database)
        return data if data.standby_time > newer_than and cluster.is_ready(data.standby_node) else None

    return until(f"{database.name} has a standby copy", protected, PATIENCE, interval=2)


def await_promotion(cluster: DataCluster, ledger: Ledger, before: Data, first_event: int) -> None:
    """Waits until the database takes writes on another node, and a notification says where the old data is."""
    database = ledger.database

    def is_notified() -> bool:
        events = (event for event in cluster.webhook.events[first_event:] if event["kind"] == "volume-promoted")
        return any(before.name in event["subject"] and before.node in event["message"] for event in events)

    until(f"{database.name} is promoted", lambda: cluster.stack.data(database).node != before.node, PATIENCE, 2)
    ledger.until_more()
    until(f"the promotion of {database.name} is notified", is_notified)


def power_off(cluster: DataCluster, ledgers: Sequence[Ledger], name: str) -> None:
    if name == WORKING_MANAGER:
        # The hardest case, because copies travel through the leader.
        cluster.lead_from(name)
    before = {ledger: await_standby(cluster, ledger.database) for ledger in ledgers}
    for ledger in ledgers:
        ledger.until_more()
    first_event = len(cluster.webhook.events)
    machine = cluster.lab.machine(name)
    began = time.monotonic()
    machine.power_off()
    took = time.monotonic() - began
    for ledger, data in before.items():
        if data.node == name:
            await_promotion(cluster, ledger, data, first_event)
        ledger.expect_complete()
    resumed = time.monotonic() - began
    rows = " and ".join(str(len(ledger.acknowledged)) for ledger in ledgers)
    passed(f"{name} powered off in {took:.0f} s; after {resumed:.0f} s the databases have all {rows} rows")


def shutdown(cluster: DataCluster) -> None:
    """No scheduled update is due, so only the shutdown itself can deliver the last rows."""
    stack = cluster.stack
    cluster.start_stopped_machines()
    stack.deploy(standby_every="1h")
    with stack.writing() as ledgers:
        # In a new lab, the first machine is the leader and the second an agent.
        for database in stack.databases:
            power_off(cluster, ledgers, stack.data(database).node)
            cluster.start_stopped_machines()
    for ledger in ledgers:
        ledger.expect_complete()
    stack.expect_intact()


def lose(cluster: DataCluster, ledgers: Sequence[Ledger], name: str) -> None:
    """Cuts a machine's power. Only rows after the last update of a standby copy may be missing afterwards."""
    first_event = len(cluster.webhook.events)
    cluster.lab.machine(name).kill()
    began = time.monotonic()
    before = {ledger: cluster.stack.data(ledger.database) for ledger in ledgers}
    until(f"{name} is down", lambda: not cluster.is_ready(name), PATIENCE, interval=2)
    results = []
    for ledger, data in before.items():
        if data.node == name:
            await_promotion(cluster, ledger, data, first_event)
            results.append(f"{ledger.database.name} lacks {ledger.write_off(data.standby_time)} rows after its copy")
        else:
            ledger.until_more()
            ledger.expect_complete()
            results.append(f"{ledger.database.name} has all rows")
    passed(f"{name} is lost; after {time.monotonic() - began:.0f} s {', and '.join(results)}")


def await_current_copies(cluster: DataCluster) -> list[Data]:
    now = time.time()
    return [await_standby(cluster, database, newer_than=now) for database in cluster.stack.databases]


def two_machines(cluster: DataCluster) -> None:
    """Between the losses, the drill only reads the cluster's state."""
    cluster.start_stopped_machines()
    cluster.stack.deploy(standby_every="10s")
    with cluster.stack.writing() as ledgers:
        postgres, _ = await_current_copies(cluster)
        lose(cluster, ledgers, postgres.node)
        _, sqlite = await_current_copies(cluster)
        lose(cluster, ledgers, sqlite.node)
    cluster.stack.expect_intact()


def standby_first(cluster: DataCluster) -> None:
    """The copy's machine is lost, and then the volume's."""
    cluster.start_stopped_machines()
    cluster.stack.deploy(standby_every="10s")
    with cluster.stack.writing() as ledgers:
        _, sqlite = await_current_copies(cluster)
        lose(cluster, ledgers, sqlite.standby_node)
        _, sqlite = await_current_copies(cluster)
        lose(cluster, ledgers, sqlite.node)
    cluster.stack.expect_intact()


def rebuild(cluster: DataCluster) -> None:
    """Only the project's files and the bucket are left."""
    cluster.start_stopped_machines()
    with cluster.stack.writing() as ledgers:
        began = time.time()
        cluster.stack.compose("backup")
        stated = [cluster.stack.data(ledger.database).backup_time for ledger in ledgers]
        expect(min(stated) > began, "`compose backup` has left a database out")
        for ledger in ledgers:
            ledger.until_more()
        for machine in cluster.lab.machines():
            machine.destroy()

    machine = cluster.lab.add(cluster.client.name, "docker26", FIRST_MACHINE_NUMBER)
    machine.await_boot()
    equip(machine)
    stack = Stack(cluster, [machine])
    stack.write_project(standby_every="10s")
    cluster.quorate(f"cluster init --timeout 5m {MANAGER_SETTINGS}")
    stack.compose("restore --yes")

    for ledger, database, moment in zip(ledgers, stack.databases, stated, strict=True):
        ledger.database = database
        lost = ledger.write_off(moment)
        passed(f"{database.name} is back with {len(ledger.acknowledged)} rows, without the {lost} after its backup")
    stack.expect_intact()
    with stack.writing():
        stack.compose("backup")
    passed("the new cluster takes writes, and backs them up to the same target")


STEPS = {
    "shutdown": shutdown,
    "two-machines": two_machines,
    "standby-first": standby_first,
    # Last, because it destroys the cluster.
    "rebuild": rebuild,
}

if __name__ == "__main__":
    run_steps("machines-data", "data", set_up, STEPS)
