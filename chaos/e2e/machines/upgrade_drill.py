"""The upgrade drill: `cluster upgrade` takes machines under systemd from the last release to this version.

Each step continues from the one before.
"""

import json
import re
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from e2e.harness.checks import expect, expect_equal, passed
from e2e.machines.boot_steps import expect_graceful_stop
from e2e.machines.fleet import Fleet, main_pid
from e2e.machines.machine import SUBNET, Machine, until
from e2e.machines.ssh_steps import expect_refused, spare
from e2e.machines.steps import run_steps
from e2e.machines.traffic import Load
from e2e.machines.upgrade_cluster import UNWELL, copy_packages, install_release, set_up, undisturbed

M1 = f"root@{SUBNET}.11"
M2 = f"admin@{SUBNET}.12"
M3 = f"root@{SUBNET}.13"
ROLL_BACK = "sh /var/lib/quorate-upgrade/roll-back"
BASELINE = "/var/lib/quorate-upgrade/quorate.service.baseline"
# Seconds for one run of the command, with debug builds on a busy host.
PATIENCE = 900


def command(hosts: str = f"{M1} {M2} {M3}", packages: str = "new/*") -> str:
    return f"quorate cluster upgrade --ssh {hosts} --package {packages}"


def upgraded(fleet: Fleet) -> list[str]:
    """The machines whose daemon has the laptop's version."""
    new = fleet.quorate("--version")
    return [node.name for node in fleet.nodes if node.run(f"/proc/{main_pid(node)}/exe --version") == new]


def installations(fleet: Fleet) -> list[str]:
    script = "quorate --version; find /var/cache /var/lib /usr/local -maxdepth 1 -name '*quorate-*'"
    return [f"{main_pid(node)} {node.run(script)}" for node in fleet.nodes]


def repack(laptop: Machine, name: str, edit: str) -> None:
    """Makes a small package from the new one's control file, changed by a sed script."""
    laptop.run(
        "rm -rf tree; install -D /bin/true tree/usr/bin/quorate; mkdir tree/DEBIAN;"
        f"dpkg-deb --field new/*_amd64.deb | sed '{edit}' >tree/DEBIAN/control; dpkg-deb -Zgzip --build tree {name}"
    )


@contextmanager
def cut_off(client: Machine, manager: Machine) -> Iterator[None]:
    """Makes a manager seem down to one machine, which disturbs no task."""
    rule = f"OUTPUT --destination {manager.address} --protocol tcp --dport 7420 --jump REJECT --reject-with tcp-reset"
    client.run(f"iptables --append {rule}")
    try:
        yield
    finally:
        client.run(f"iptables --delete {rule}")


def refusals(fleet: Fleet) -> None:
    laptop = fleet.client
    before = installations(fleet)
    # It stays among the packages, so every later run has to pass it over.
    repack(laptop, "new/another.deb", "s/^Architecture:.*/Architecture: arm64/")
    repack(laptop, "needy.deb", "s/^Depends:/Depends: no-such-library,/")
    laptop.run("head --bytes 5000000 new/*_amd64.deb >cut.deb")
    for line, cause in (
        (command(packages="new/another.deb"), "needs a deb for amd64"),
        (command(packages="new/*.deb"), "needs a tarball"),
        (command(packages="cut.deb"), "damaged"),
        (command(packages="needy.deb new/*.tar.gz"), "no-such-library"),
        (command(f"{M1} {M2} {M3}:2222"), "SSH connection"),
        (command().replace("admin@", "guest@"), "sudo"),
        (command(f"{M1} {M2} {M3} {M2.replace('admin', 'root')}"), "are both m2"),
        (command(f"{M1} {M2}"), "need the upgrade: m3"),
    ):
        expect_refused(fleet, line, cause)
    last = fleet.nodes[2]
    last.run("mount -t tmpfs -o size=100m tmpfs /var/cache")
    expect_refused(fleet, command(), "100 MiB free on /var/cache")
    last.run("umount /var/cache")
    fleet.lead_from("m1")
    with cut_off(laptop, last):
        expect_refused(fleet, f"{command()} --timeout 5s", "no step is safe", "m3")
    plan = json.loads(laptop.run(f"{command()} --dry-run -o json"))
    expect_equal("the order", [step["name"] for step in plan["steps"]], ["m2", "m3", "m1"])
    expect_equal("the installations", installations(fleet), before)
    passed("ten kinds of bad input and a dry run change no machine")


def disturb(fleet: Fleet, line: str, is_due: Callable[[], bool], action: Callable[[], object]) -> tuple[int, str]:
    """Runs a command on the laptop, and acts in the middle of it. Returns its exit status and output."""
    with ThreadPoolExecutor(1) as thread:
        running = thread.submit(fleet.client.attempt, f"echo $$ >upgrade.pid; exec {line}", PATIENCE)
        until("the upgrade gets that far", lambda: running.done() or is_due(), PATIENCE, interval=0.05)
        expect(not running.done(), f"the command ended early: {running.done() and running.result()}")
        action()
        return running.result()


def has_file(machine: Machine, path: str) -> Callable[[], bool]:
    return (machine.root / path.lstrip("/")).exists


def is_restarting(machine: Machine) -> Callable[[], bool]:
    baseline = machine.root / BASELINE.lstrip("/")
    return lambda: baseline.exists() and not json.loads(baseline.read_text())["unless_running"]


def go_back(fleet: Fleet, node: Machine, output: str) -> None:
    """Runs the command that a failed upgrade has printed."""
    node.run(re.findall(r"(?m)^ +(sh .*)", output)[0])
    node.run(f"rm -f {UNWELL}")
    fleet.await_healthy()
    expect_equal("the upgraded machines", upgraded(fleet), [])


def way_back(fleet: Fleet) -> None:
    node = fleet.nodes[1]
    fleet.lead_from("m1")
    with undisturbed(fleet):
        line = f"{command()} --timeout 15s"
        status, output = disturb(fleet, line, is_restarting(node), lambda: node.run(f"touch {UNWELL}"))
        expect(status == 4 and "graceful is not ready" in output, f"an unready task gave {status}:\n{output}")
        expect_refused(fleet, f"{command()} --timeout 5s", "graceful is not ready", ROLL_BACK)
        expect_equal("the upgraded machines", upgraded(fleet), ["m2"])
        with cut_off(node, fleet.nodes[2]):
            status, refusal = node.attempt(ROLL_BACK)
        expect(status != 0 and "the quorum needs m2" in refusal, f"a rollback without m3 gave {status}:\n{refusal}")
        go_back(fleet, node, output)
    passed("an unready task stops the upgrade and its repetition, and the printed command undoes it")


def power_cut(fleet: Fleet) -> None:
    node = fleet.nodes[1]
    fleet.lead_from("m1")
    # dpkg runs the old package's postrm once the new executable is in place.
    pause = "#!/bin/sh\nif mv /run/pause /root/paused; then sleep infinity; fi\n"
    node.write("/var/lib/dpkg/info/quorate.postrm", pause, 0o755)
    node.run("rm -f /root/paused; touch /run/pause")

    def cycle_power() -> None:
        node.kill()
        node.start()

    status, output = disturb(fleet, command(), has_file(node, "/root/paused"), cycle_power)
    expect(status == 9 and ROLL_BACK in output, f"a power cut gave {status}:\n{output}")
    node.await_boot()
    fleet.await_healthy()
    status, output = fleet.client.attempt(command(), PATIENCE)
    expect(status == 4 and "m2 is healthy, but tasks restarted" in output, f"the next run gave {status}:\n{output}")
    expect_equal("the upgraded machines", upgraded(fleet), ["m2"])
    expect_equal("dpkg's complaints", node.run("dpkg --audit"), "")
    go_back(fleet, node, output)
    fleet.spread()
    passed("after a power cut during the installation, the next run completes it and verifies that machine")


def upgrade(fleet: Fleet) -> None:
    laptop = fleet.client
    first, second, _ = fleet.nodes
    fleet.lead_from("m1")
    with undisturbed(fleet):
        # Only the laptop connects as admin.
        hang_up = "kill -KILL $(pgrep --uid admin --exact sshd-session)"
        is_unpacking = has_file(second, "/usr/bin/quorate.dpkg-new")
        status, output = disturb(fleet, command(), is_unpacking, lambda: second.run(hang_up))
        expect(status == 9 and "SSH connection" in output, f"a dropped connection gave {status}:\n{output}")
        expect_equal("the upgraded machines", upgraded(fleet), [])
        laptop.run("sha256sum *.backup >backups.sum")

        interrupt = "kill -INT -- -$(cat upgrade.pid)"
        status, output = disturb(fleet, command(), is_restarting(second), lambda: laptop.run(interrupt))
        expect(status == 130, f"Ctrl-C gave {status}:\n{output}")

        print(laptop.run(f"{command()} 2>&1", PATIENCE), flush=True)
        expect_equal("the upgraded machines", upgraded(fleet), ["m1", "m2", "m3"])
        laptop.run("sha256sum --check backups.sum")
        first.run("quorate compose up")
    passed("the upgrade resumes after a connection lost during the installation, and after Ctrl-C during a restart")

    before = installations(fleet)
    report = json.loads(laptop.run(f"{command()} -o json"))
    expect(not report["steps"] and not report["remaining"], f"something was left to do: {report}")
    expect_refused(fleet, command(packages="old/*"), "downgrade")
    status, output = second.attempt(ROLL_BACK)
    expect(status != 0 and "has risen" in output, f"a rollback at the new cluster version gave {status}:\n{output}")
    expect_equal("the installations", installations(fleet), before)
    passed("repeating it changes nothing; a downgrade and a late rollback are refused")


def restore(fleet: Fleet) -> None:
    """The commands under "Go back" in docs/operate/upgrades.md."""
    first, *others = fleet.nodes
    first.copy(max(fleet.client.root.glob("root/*.backup")), "/root/before.backup")
    first.write("/root/unlock.key", fleet.quorate("cluster unlock-key"), 0o600)
    for node in fleet.nodes:
        node.run(f"{ROLL_BACK} --for-restore")
    first.run("quorate snapshot restore before.backup --unlock-key-file unlock.key; quorate cluster init")
    for node in others:
        token = first.run(f"quorate cluster token create --role manager --node {node.name} -q")
        node.run(f"quorate cluster join --force --yes --token-file - {first.address}", stdin=token.encode())
    fleet.await_healthy()
    until("the database runs", lambda: fleet.running("hello-postgres"))
    expect_equal("the upgraded machines", upgraded(fleet), [])
    passed("the last release restores the upgrade's backup, and serves the application")


def reboot(fleet: Fleet) -> None:
    node = fleet.nodes[1]
    with Load([other for other in fleet.nodes if other != node], fleet.ports) as load:
        node.reboot()
        fleet.await_healthy()
    expect_graceful_stop(node)
    passed(f"the reboot of an upgraded node stops the old tasks in order; {load.expect_no_failures()}")


def single_manager(fleet: Fleet) -> None:
    """A second cluster, whose manager has autolock and whose nodes have the names of the first's."""
    laptop = fleet.client
    with spare(fleet, "m4", "bare") as manager, spare(fleet, "m5", "bare") as agent:
        for machine in (manager, agent):
            copy_packages(machine, "released", "old")
            install_release(machine, from_tarball=True)
        manager.run("QUORATE_NETWORK=off quorate cluster init --name m1 --runtime process")
        token = manager.run("quorate cluster token create -q").encode()
        agent.run(f"quorate cluster join --name m2 --runtime process --token-file - {manager.address}", stdin=token)
        fleet.quorate("context import small -", stdin=manager.run("quorate context export"))
        laptop.write("/root/small.key", manager.run("quorate cluster autolock on -q"), 0o600)
        for machine in (manager, agent):
            expect_refused(fleet, f"{command(machine.address, 'new/*.gz')} --context admin", "not a member")

        options = "--context small --backup-dir /tmp -o json"
        line = f"{command(manager.address, 'new/*.gz')} {options}"
        expect_refused(fleet, line, "--unlock-key-file")
        expect_refused(fleet, f"{line} --unlock-key-file small.key", "fewer than three voters", "--yes")
        report = json.loads(laptop.run(f"{line} --unlock-key-file small.key --yes"))
        expect_equal("the members that are left", report["remaining"], ["m2"])
        expect("is unlocked" in manager.run("quorate cluster autolock"), "the manager is locked")

        line = f"{command(agent.address, 'new/*.gz')} {options}"
        status, output = disturb(fleet, line, is_restarting(agent), lambda: laptop.run(line))
        expect(status == 7 and "taken over" in output, f"the earlier of two runs gave {status}:\n{output}")
        expect_equal("the plan", fleet.document("cluster upgrade-plan --context small")["action"], "done")
        fleet.quorate("context use admin")
        fleet.quorate("context rm small --yes")
    passed("a single manager is unlocked again; its agent follows later, where a second run takes over from the first")


STEPS = {
    "refusals": refusals,
    "way-back": way_back,
    "power-cut": power_cut,
    "upgrade": upgrade,
    "reboot": reboot,
    "restore": restore,
    "single-manager": single_manager,
}

if __name__ == "__main__":
    run_steps("machines-upgrade", "upgrade", set_up, STEPS)
