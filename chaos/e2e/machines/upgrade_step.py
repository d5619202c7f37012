"""The commands of docs/start/install.md with the last release's package, and a rolling upgrade to this one."""

import re
from pathlib import Path

from e2e.harness.checks import Failure, expect, passed
from e2e.machines.boot_steps import expect_graceful_stop
from e2e.machines.fleet import PROCESS_JOB, Fleet, main_pid
from e2e.machines.lab import Lab
from e2e.machines.machine import Machine, until
from e2e.machines.steps import INSTALL_PAGE, packages, save_journals, test_image
from e2e.machines.traffic import GATEWAY, Load

INSTALL = "DEBIAN_FRONTEND=noninteractive apt-get install -y ./quorate_*.deb"


def install(machine: Machine, dist: Path) -> None:
    machine.run("rm -f quorate_*.deb")
    for package in dist.glob("*.deb"):
        machine.copy(package, f"/root/{package.name}")
    machine.run(INSTALL)


def form_released_cluster(fleet: Fleet) -> None:
    first, *others = fleet.nodes
    dist = packages("released")
    for node in fleet.nodes:
        install(node, dist)
        node.run("docker load; docker tag quorate-test/busybox:1 busybox:1", stdin=test_image())
    first.run("quorate cluster init")
    token = fleet.quorate("cluster token create --role manager -q")
    for node in others:
        node.run(f"quorate cluster join --token-file - {first.address}:7421", stdin=token.encode())
    application = re.findall(r"(?s)```yaml\n(.*?)```", INSTALL_PAGE.read_text())[0]
    first.write("/root/compose.yaml", application)
    fleet.quorate("compose up")
    fleet.quorate("run -", stdin=PROCESS_JOB)
    fleet.await_healthy()


def upgrade_each_node(fleet: Fleet) -> None:
    dist = packages("current")
    for node in fleet.nodes:
        daemon = main_pid(node)
        install(node, dist)
        expect(main_pid(node) == daemon, "installing the package restarted the node")
    upgraded = []
    while member := until("a step is safe", lambda: fleet.document("cluster upgrade-plan")).get("member"):
        name = member["name"]
        expect(name not in upgraded, f"the plan names {name} again")
        upgraded.append(name)
        fleet.lab.machine(name).run("systemctl restart quorate")
        fleet.await_healthy()
    expect(len(upgraded) == len(fleet.nodes), f"the plan named only {upgraded}")


def expect_new_unit(fleet: Fleet, node: Machine) -> None:
    after = node.run("systemctl show --property After --value quorate").split()
    expect("docker.service" not in after, "the upgraded node still waits for Docker")
    expect(node.run("systemctl show --property OOMScoreAdjust --value quorate") != "0", "it has no OOM score")
    with Load([other for other in fleet.nodes if other != node], fleet.ports) as load:
        node.reboot()
        fleet.await_healthy()
    expect_graceful_stop(node)
    passed(
        f"an upgraded node has the new unit, and its reboot stops the old tasks in order; {load.expect_no_failures()}"
    )


def upgrade(main: Fleet) -> None:
    lab = Lab(f"{main.lab.directory.name}old")
    lab.down()
    try:
        lab.up(["docker26", "docker26", "docker28"], with_laptop=False)
        fleet = Fleet(lab.machine("m1"), lab, lab.machines(), ports=(GATEWAY,))
        form_released_cluster(fleet)
        before = fleet.instances()
        with Load(fleet.nodes, fleet.ports) as load:
            upgrade_each_node(fleet)
            fleet.quorate("compose up")
        fleet.expect_instances(before)
        passed(f"the upgrade and `compose up` left all {len(before)} tasks running; {load.expect_no_failures()}")
        expect_new_unit(fleet, fleet.nodes[1])
    except Failure:
        print(f"logs of the upgraded machines: {save_journals(lab)}")
        raise
    finally:
        lab.down()
