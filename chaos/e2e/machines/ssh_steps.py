"""Setting up machines from the laptop over SSH, with good and bad input."""

import re
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from e2e.harness.checks import expect, passed
from e2e.machines.fleet import PROCESS_JOB, Fleet, main_pid
from e2e.machines.lab import FIRST_MACHINE_NUMBER, Lab
from e2e.machines.machine import HERE, Machine, until
from e2e.machines.steps import INSTALL_PAGE, packages, test_image
from e2e.machines.watcher import CommandLines

GOAL_SECONDS = 180
TOKEN = re.compile(r"QRT1-\w+-[0-9a-f]{12}-|qrt_\w{16}")
# Sampling could miss a short-lived ssh, so this one comes first on the laptop's PATH.
LOGGING_SSH = '#!/bin/sh\nprintf "%s\\n" "$*" >>/root/ssh.log\nexec /usr/bin/ssh "$@"\n'


def fleet_of(lab: Lab) -> Fleet:
    return Fleet(lab.machine("laptop"), lab, [lab.machine(name) for name in ("m1", "m2", "m3")])


def the_four_commands(fleet: Fleet) -> list[str]:
    """Those of the install page, except that m2 is reached as a user with sudo."""
    page = INSTALL_PAGE.read_text().replace("root@10.0.0.2", "admin@10.0.0.2")
    for number, node in enumerate(fleet.nodes, start=1):
        page = page.replace(f"@10.0.0.{number}", f"@{node.address}")
    commands = re.findall(r"(?m)^laptop\$ (.*)", page)
    expect(len(commands) == 4, f"the install page should have four commands for the laptop: {commands}")
    return [f"COMPOSE_FILE=app/compose.yaml {command}" if " compose " in command else command for command in commands]


def equip(laptop: Machine, dist: Path) -> None:
    package = next(dist.glob("*.deb"))
    laptop.copy(package, f"/root/{package.name}")
    laptop.run(f"ln {package.name} quorate.deb")
    laptop.copy(next(dist.glob("quorate-[0-9]*.tar.gz")), "/root/quorate.tar.gz")
    for file in (HERE / "app").iterdir():
        laptop.copy(file, f"/root/app/{file.name}")
    laptop.write("/usr/local/bin/ssh", LOGGING_SSH, 0o755)
    laptop.run(
        "chmod 700 app/private.sh; tar -xzf quorate.tar.gz --strip-components=1 --no-overwrite-dir -C /usr/local"
    )
    laptop.run("docker load", stdin=test_image())
    expect("io.containerd.snapshotter" in laptop.run("docker info"), "the laptop does not use the containerd store")


def expect_no_token(fleet: Fleet, sampled: set[str]) -> None:
    ssh_arguments = fleet.client.run("cat ssh.log").splitlines()
    expect(any(line.startswith("m2:") and "cluster join" in line for line in sampled), "the join was not observed")
    # sudo logs each command that it runs.
    journals = [line for node in fleet.nodes for line in node.run("journalctl").splitlines()]
    leaks = [line for line in [*sampled, *ssh_arguments, *journals] if TOKEN.search(line)]
    expect(not leaks, f"a token is visible: {leaks}")
    expect(TOKEN.search(fleet.quorate("cluster token create -q --ttl 1m")), "the search would not find a token")
    passed(f"no token is in the journals, {len(ssh_arguments)} lines of ssh arguments or {len(sampled)} command lines")


def set_up(lab: Lab) -> Fleet:
    """m1 and m2 start without Docker. m3 and the laptop have Docker 28 with the containerd image store."""
    fleet = fleet_of(lab)
    if lab.directory.exists():
        return fleet
    dist = packages("current")
    lab.up(["bare", "bare", "docker28"], with_laptop=True)
    equip(fleet.client, dist)
    began = time.monotonic()
    with CommandLines(lab.machines()) as commands:
        for command in the_four_commands(fleet):
            fleet.client.run(command, seconds=900)
            print(f"{time.monotonic() - began:4.0f} s  {command}", flush=True)
        for node in fleet.nodes:
            until(f"{node.name} serves the application", partial(fleet.expect_served, node))
    passed(f"four commands serve the application after {time.monotonic() - began:.0f} s (goal: {GOAL_SECONDS} s)")
    fleet.quorate("run -", stdin=PROCESS_JOB)
    fleet.await_healthy()
    expect(fleet.is_spread(), "a node has no replica")
    for node in fleet.nodes:
        node.run("docker load", stdin=test_image())
        node.run("quorate doctor")
        node.run("test -x /usr/sbin/drbdsetup -a ! -e /usr/sbin/sendmail")
        expect(not node.succeeds("systemctl is-enabled drbd"), f"DRBD's own service is enabled on {node.name}")
        engine = node.run("docker info --format 'Docker {{.ServerVersion}}, {{.Driver}}, cgroup v{{.CgroupVersion}}'")
        passed(f"{node.name} runs the built image and passes `doctor` with {engine}")
    expect_no_token(fleet, commands.seen)
    return fleet


def repeat(fleet: Fleet) -> None:
    before = fleet.instances()
    daemons = [main_pid(node) for node in fleet.nodes]
    for command in the_four_commands(fleet):
        fleet.client.run(command)
    fleet.await_healthy()
    fleet.expect_instances(before)
    expect([main_pid(node) for node in fleet.nodes] == daemons, "a node was restarted")
    passed("repeating the four commands restarts no node and no task")


def expect_refused(fleet: Fleet, command: str, *words: str) -> None:
    status, output = fleet.client.attempt(command)
    expect(status != 0, f"`{command}` succeeded:\n{output}")
    expect(all(word in output for word in words), f"the error of `{command}` lacks one of {words}:\n{output}")


def retire(fleet: Fleet, machine: Machine) -> None:
    until(f"{machine.name} is ready", lambda: (fleet.node(machine.name) or {}).get("status") == "NODE_STATUS_READY")
    until(f"{machine.name} serves the application", lambda: fleet.expect_served(machine))
    machine.run("quorate cluster leave --yes")
    fleet.quorate(f"node rm --force --yes {machine.name}")


@contextmanager
def spare(fleet: Fleet, name: str, kind: str) -> Iterator[Machine]:
    """A further machine, which stays for inspection if the block fails."""
    if fleet.lab.machine(name).directory.exists():
        fleet.lab.machine(name).destroy()
    machine = fleet.lab.add(name, kind, FIRST_MACHINE_NUMBER + int(name[1:]) - 1)
    machine.await_boot()
    yield machine
    machine.destroy()


def drop_connection_during_installation(fleet: Fleet, machine: Machine, join: str) -> None:
    with ThreadPoolExecutor(1) as thread:
        joining = thread.submit(fleet.client.attempt, join)
        until(
            "packages are being unpacked", lambda: joining.done() or machine.succeeds("pgrep -x dpkg-deb"), interval=0.1
        )
        expect(not joining.done(), f"the command ended early: {joining.done() and joining.result()}")
        # Only the laptop connects as admin.
        machine.run("kill -KILL $(pgrep --uid admin --exact sshd-session)")
        status, output = joining.result()
    expect(status != 0 and "connection" in output.lower(), f"a dropped connection gave {status}:\n{output}")


def bad_input(fleet: Fleet) -> None:
    fleet.client.run(
        "rm -rf arm; dpkg-deb --raw-extract quorate.deb arm; sed -i 's/^Architecture:.*/Architecture: arm64/'"
        " arm/DEBIAN/control; dpkg-deb -Znone --build arm arm.deb; rm -r arm"
    )
    with spare(fleet, "m4", "bare") as machine:
        join = f"quorate cluster join --ssh admin@{machine.address} --package quorate.deb"
        untouched = "test ! -e /usr/bin/quorate -a ! -e /usr/bin/docker -a ! -e /var/lib/quorate"
        expect_refused(fleet, join.replace("admin@", "guest@"), "sudo")
        expect_refused(fleet, join.replace("quorate.deb", "arm.deb"), "arm64")
        machine.run(untouched)
        passed("a user without sudo and a package for another architecture are refused, and nothing is changed")

        drop_connection_during_installation(fleet, machine, join)
        block = "OUTPUT --protocol tcp --dport 7421 --jump DROP"
        machine.run(f"iptables --append {block}")
        expect_refused(fleet, join, "7421")
        machine.run(f"iptables --delete {block}")
        fleet.client.run(join)
        retire(fleet, machine)
        passed("a dropped connection and a blocked port are reported, and the same command then succeeds")


def tarball(fleet: Fleet) -> None:
    with spare(fleet, "m5", "docker26") as machine:
        fleet.client.run(f"quorate cluster join --ssh admin@{machine.address} --package quorate.tar.gz")
        machine.reboot()
        retire(fleet, machine)
        leftovers = machine.run("find /etc/systemd /etc/needrestart -name '*quorate*'")
        expect(not leftovers, f"`cluster leave` left these files:\n{leftovers}")
    passed("a machine joins from the tarball, returns after a reboot, and leaves no unit behind")
