"""The cluster of the upgrade drill: three managers of the last release, and a laptop with this version's CLI.

m1 and m2 have the Debian package, and m3 has the tarball. The laptop reaches m2 as a user with sudo.
"""

import os
import re
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from e2e.harness.checks import expect, passed
from e2e.harness.ledger import CREATE_TABLE, Database, Ledger, ask_postgres
from e2e.harness.wait import Wait
from e2e.machines.data_cluster import images
from e2e.machines.fleet import PROCESS_JOB, Fleet
from e2e.machines.lab import Lab
from e2e.machines.machine import Machine
from e2e.machines.steps import INSTALL_PAGE, packages, test_image
from e2e.machines.traffic import GATEWAY, Load, enter

# The process task of a machine is not ready while this file exists.
UNWELL = "/run/unwell"
READINESS = f"health:\n  readiness: {{exec: [test, '!', -e, {UNWELL}], interval: 2s, timeout: 10s, failures: 1}}\n"
DATABASE = """
  postgres:
    image: quorate-test/postgres:1
    pull_policy: never
    restart: always
    ports: ["5432:5432"]
    volumes: ["data:/var/lib/postgresql/data"]
    x-quorate:
      onNodeLoss: {singleInstance: true}
volumes:
  data:
"""


def install_release(machine: Machine, from_tarball: bool) -> None:
    if from_tarball:
        machine.run("tar -xzf /root/old/quorate-[0-9]*.tar.gz --strip-components=1 --no-overwrite-dir -C /usr/local")
    else:
        machine.run("DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends ./old/quorate_*.deb")


def copy_packages(machine: Machine, which: str, directory: str) -> None:
    for package in packages(which).glob("quorate[-_][0-9]*"):
        machine.copy(package, f"/root/{directory}/{package.name}")


def equip(node: Machine) -> None:
    install_release(node, from_tarball=node.name == "m3")
    node.run("docker load; docker tag quorate-test/busybox:1 busybox:1", stdin=test_image())
    node.run("docker load", stdin=images())


def form(fleet: Fleet) -> None:
    first, *others = fleet.nodes
    for machine in fleet.lab.machines():
        copy_packages(machine, "released", "old")
    copy_packages(fleet.client, "current", "new")
    with ThreadPoolExecutor() as threads:
        list(threads.map(equip, fleet.nodes))
    first.run("quorate cluster init")
    token = first.run("quorate cluster token create --role manager -q")
    for node in others:
        node.run(f"quorate cluster join --token-file - {first.address}:7421", stdin=token.encode())
    application = re.findall(r"(?s)```yaml\n(.*?)```", INSTALL_PAGE.read_text())[0]
    first.write("/root/compose.yaml", application + DATABASE)
    first.run("quorate compose up")
    first.run("quorate run -", stdin=(PROCESS_JOB + READINESS).encode())
    fleet.quorate("context import admin -", stdin=first.run("quorate context export"))
    fleet.quorate("context use admin")


def set_up(lab: Lab) -> Fleet:
    is_kept = lab.directory.exists()
    if not is_kept:
        lab.up(["docker26", "docker26", "docker28"], with_laptop=True)
    enter(lab.namespace)
    fleet = Fleet(lab.machine("laptop"), lab, [lab.machine(name) for name in ("m1", "m2", "m3")], ports=(GATEWAY,))
    fleet.client.copy(Path(os.environ.get("QUORATE_CLIENT") or os.environ["QUORATE"]), "/usr/local/bin/quorate")
    if not is_kept:
        form(fleet)
    fleet.await_healthy()
    return fleet


@contextmanager
def undisturbed(fleet: Fleet) -> Iterator[None]:
    """During the block, no request and no write may fail, and no task may restart."""
    failed = []

    def ask(statement: str, address: str) -> str | None:
        response = ask_postgres(statement, address)
        if response is None:
            failed.append(statement)
        return response

    # Through another machine's ingress port, so that the writes cross the overlay network.
    home = fleet.running("hello-postgres")[0]["node"]
    entrance = next(node.address for node in fleet.nodes if node.name != home)
    database = Database("PostgreSQL", [entrance], ask, Wait(90, interval=1))
    database.query(CREATE_TABLE)
    failed.clear()
    before = fleet.instances()
    with Load(fleet.nodes, fleet.ports) as load, Ledger(database, pause=0.2) as ledger:
        yield
        ledger.until_more()
    fleet.expect_instances(before)
    expect(not failed, f"{len(failed)} writes failed")
    ledger.expect_complete()
    passed(f"none of {len(before)} tasks restarted; {load.expect_no_failures()}")
    passed(f"none of {len(ledger.acknowledged)} writes to a singleInstance database failed or was lost")
