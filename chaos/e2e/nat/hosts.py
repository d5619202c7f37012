"""Managers behind a one-to-one NAT without hairpin. The host n1 is their router."""

from e2e.harness.bed import BED, MANAGERS, address, has_exited, run, spawn, until
from e2e.harness.checks import expect

ROUTER = "n1"
# An address of the router, which drops everything sent to it.
BLACK_HOLE = "10.0.0.99"
NODE_DIR = "var/lib/quorate/node"


def shell(host: str, *lines: str) -> str:
    return run("on", host, "sh", "-ec", "\n".join(lines))


def quorate(host: str, *words: str, stdin: str = "") -> str:
    """Runs the CLI as the host's root does, without naming a manager."""
    return run("on", host, "quorate", *words, stdin=stdin)


def inside(host: str, last: int = 2) -> str:
    return f"192.168.{MANAGERS.index(host) + 1}.{last}"


def wire() -> None:
    """Moves each manager's address to the router, which forwards it for everyone but that manager."""
    shell(
        ROUTER,
        "sysctl -qw net.ipv4.ip_forward=1 net.ipv4.conf.all.send_redirects=0 net.ipv4.conf.eth0.send_redirects=0",
        "iptables -P FORWARD ACCEPT",
        "iptables -t raw -A PREROUTING -d 192.168.0.0/16 -j DROP",
    )
    for outside in (BLACK_HOLE, *map(address, MANAGERS)):
        shell(ROUTER, f"ip address add {outside}/32 dev eth0", f"iptables -A INPUT -d {outside} -j DROP")
    for host in MANAGERS:
        inner = inside(host)
        gateway = inside(host, 1)
        shell(host, "ip address flush dev eth0", f"ip address add {inner}/24 dev eth0")
        shell(host, f"ip route replace default via {gateway}")
        shell(
            ROUTER,
            f"ip address add {gateway}/24 dev eth0",
            f"iptables -t nat -A POSTROUTING -s {inner} -j SNAT --to {address(host)}",
            f"iptables -t nat -A PREROUTING ! -s {inner} -d {address(host)} -j DNAT --to {inner}",
        )


def launch(host: str, *words: str) -> int:
    """Starts the host's node process."""
    pid = spawn(host, host, "quorate", *words)
    (BED / f"{host}.pid").write_text(str(pid))
    return pid


def set_up(host: str, command: str) -> None:
    """Runs `cluster init` or `cluster join` with the right addresses."""
    pid = launch(host, "cluster", *command.split(), "--foreground", "--advertise", address(host), "--listen", "0.0.0.0")
    log = BED / f"{host}.log"
    until(f"{host} to be ready", lambda: has_exited(pid) or " is ready as " in log.read_text())
    expect(not has_exited(pid), f"{host} has exited:\n{log.read_text()}")
