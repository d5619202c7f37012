"""The node among the machine's other software: apt, needrestart and the journal."""

from e2e.harness.checks import expect, passed
from e2e.machines.fleet import Fleet, main_pid
from e2e.machines.machine import Machine, until

CONTAINERS = "docker ps --quiet --no-trunc | sort"
BYSTANDER = "/usr/local/bin/bystander"


def install_again(fleet: Fleet, machine: Machine, environment: str = "") -> str:
    machine.copy(fleet.client.root / "root/quorate.deb", "/var/tmp/quorate.deb")
    return machine.run(
        f"{environment} DEBIAN_FRONTEND=noninteractive apt-get install -y --reinstall /var/tmp/quorate.deb"
    )


def needrestart(fleet: Fleet) -> None:
    node = fleet.nodes[0]
    before = fleet.instances()
    daemon = main_pid(node)
    # Another service with a replaced executable shows that needrestart does act.
    node.run(f"cp /usr/bin/sleep {BYSTANDER}")
    node.write("/etc/systemd/system/bystander.service", f"[Service]\nType=exec\nExecStart={BYSTANDER} infinity\n")
    bystander_pid = "systemctl show --property MainPID --value bystander"
    bystander = node.run(f"systemctl daemon-reload; systemctl restart bystander; {bystander_pid}")
    node.run(f"cp --remove-destination /usr/bin/sleep {BYSTANDER}")
    install_again(fleet, node, "NEEDRESTART_MODE=a")
    expect(node.run(bystander_pid) != bystander, "needrestart restarted nothing")
    expect(main_pid(node) == daemon, "needrestart restarted Quorate")
    expect("(deleted)" in node.run(f"readlink /proc/{daemon}/exe"), "the executable was not replaced")
    fleet.expect_instances(before)
    node.run("systemctl stop bystander")
    passed("needrestart in automatic mode restarts another service, but neither Quorate nor a task")


def journal(fleet: Fleet) -> None:
    node = fleet.nodes[0]
    since = node.run("date '+%F %T'")
    read = f"journalctl --quiet --unit quorate --identifier quorate --output cat --since '{since}'"
    node.run("systemctl stop docker.socket docker")
    try:
        warnings = until("the lost engine is logged", lambda: node.run(f"{read} --priority warning")).splitlines()
    finally:
        node.run("systemctl start docker")
    fleet.await_healthy()
    expect(not any(line.startswith("{") for line in warnings), f"the journal has JSON: {warnings}")
    expect(node.run(f"{read} --priority info..info"), "nothing has the priority info")
    passed(f"`journalctl -p warning` shows: {warnings[0][:120]}")


def remove(fleet: Fleet) -> None:
    node = next(node for node in fleet.nodes if node.run(CONTAINERS))
    listeners = "ss --no-header --listening --tcp --numeric 'sport = :80'"
    expect(node.run(listeners), "nothing listens on port 80 before the removal")
    node.run("DEBIAN_FRONTEND=noninteractive apt-get remove -y quorate")
    expect(not node.run(listeners), "port 80 is still taken")
    remains = node.run(
        "set +e; docker ps --all --quiet --filter label=quorate.cluster; pgrep --list-name keepalived;"
        " find /etc/systemd/system -path '*.wants/quorate*'; ip -oneline link | grep ' qr-';"
        " nft list tables | grep quorate; iptables --list-rules | grep qr-; true"
    )
    expect(not remains, f"the removal left:\n{remains}")
    install_again(fleet, node)
    node.run("systemctl enable --now quorate")
    fleet.await_healthy()
    passed("`apt remove` leaves no container, device or rule; after reinstalling, the node returns")
