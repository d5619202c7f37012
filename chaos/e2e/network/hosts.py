"""The hosts of the network drill, and the faults that it applies to them."""

from collections.abc import Iterator
from contextlib import contextmanager

from e2e.harness.bed import BED, run


def shell(host: str, line: str) -> str:
    return run("on", host, "sh", "-ec", line)


def daemon(host: str) -> int:
    return int((BED / "hosts" / host / "var/lib/quorate/node/agent/network/lock").read_text() or 0)


@contextmanager
def dropping(host: str, rule: str) -> Iterator[None]:
    shell(host, f"iptables -I {rule} -j DROP")
    yield
    shell(host, f"iptables -D {rule} -j DROP")


@contextmanager
def n2_behind_router(prefix: str) -> Iterator[None]:
    """Moves n2's data interface to PREFIX.2. The bed is its router, and lets in only responses."""
    unsolicited = "FORWARD -o data-n2 -m conntrack --ctstate NEW -j DROP"
    run("sh", "-ec", f"ip link set data-n2 nomaster; ip address add {prefix}.1/24 dev data-n2")
    run("sh", "-ec", f"iptables -I {unsolicited}; sysctl -qw net.ipv4.ip_forward=1")
    shell("n2", f"ip -4 address flush dev eth1; ip address add {prefix}.2/24 dev eth1")
    shell("n2", f"ip route add 10.1.0.0/24 via {prefix}.1")
    yield
    shell("n2", "ip -4 address flush dev eth1; ip address add 10.1.0.3/24 dev eth1")
    run("sh", "-ec", f"iptables -D {unsolicited}; ip -4 address flush dev data-n2; ip link set data-n2 master data")


@contextmanager
def translating(inside: str, outside: str) -> Iterator[None]:
    """Gives the router an outside address. Like many, it does not keep source ports."""
    rule = f"POSTROUTING -s {inside} -j SNAT --to {outside} --random"
    run("sh", "-ec", f"ip address add {outside}/32 dev data; iptables -t nat -I {rule}; conntrack -F")
    yield
    run("sh", "-ec", f"ip address delete {outside}/32 dev data; iptables -t nat -D {rule}")
