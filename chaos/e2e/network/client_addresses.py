"""The address that a task sees of a published port's client, on two hosts with strict reverse path filtering.

The task runs on n1, so what enters at m1 crosses the tunnel. The bed plays the public client.
"""

import os
import shutil
import signal
import socket
from ipaddress import ip_address, ip_network
from pathlib import Path

from e2e.harness.bed import BED, HOSTS, TIMEOUT, address, run, spawn, until
from e2e.harness.checks import exit_on_failure, expect, expect_equal, passed
from e2e.harness.cli import cli, quorate
from e2e.harness.commands import run_command
from e2e.harness.tasks import job
from e2e.network.drill import PEER, UPSTREAM, Place
from e2e.network.hosts import shell

CLIENT = "203.0.113.7"
CLIENT_V6 = "2001:db8::7"
# Behind a link that is too narrow for the task's packets.
NARROW_CLIENT = "203.0.113.8"
# A further address of m1, as a floating one is.
SECOND_ADDRESS = "10.0.0.100"
PSEUDO_ADDRESSES = ip_network("192.88.99.0/24")
PROTOCOLS = ("tcp", "udp")
PORT = 8000


def address_v6(host: str) -> str:
    return f"2001:db8::{HOSTS.index(host) + 1}"


def wire() -> None:
    bridge = run("ip", "-brief", "address", "show", "to", UPSTREAM).split()[0]
    run("ip", "address", "add", f"{CLIENT_V6}/64", "dev", bridge, "nodad")
    for client in (CLIENT, NARROW_CLIENT):
        run("ip", "address", "add", client, "dev", "lo")
    for host in HOSTS:
        shell(host, f"ip address add {address_v6(host)}/64 dev eth0 nodad; sysctl -qw net.ipv4.conf.all.rp_filter=1")
        shell(host, f"ip route add {CLIENT} via {UPSTREAM}; ip route add {NARROW_CLIENT} via {UPSTREAM} mtu lock 1200")
    shell("m1", f"ip address add {SECOND_ADDRESS}/32 dev eth0")
    shutil.copy(Path(__file__).with_name("peer.py"), BED / "bin")


def deploy(name: str, port: int, **fields: object) -> str:
    """Returns what the CLI printed."""
    ingress = {"container": 7000, "publish": {"mode": "ingress", "port": port}}
    ports = {protocol: ingress | {"protocol": protocol} for protocol in PROTOCOLS}
    file = job(name, "n1", [*PEER, "serve"], ports=ports, **fields)
    return run_command([*cli(), "run", file], TIMEOUT).checked().output


def seen(protocol: str, source: str, entry: str, port: int = PORT, place: Place = ()) -> str:
    """The client's address in the first response."""
    words = (*place, *PEER, protocol, entry, str(port), "", source)
    return until(f"a response to {source} from {entry} over {protocol}", lambda: run(*words).split()[1:])[0]


def check_paths(tunnel: str) -> None:
    for protocol in PROTOCOLS:
        for entry in (*map(address, HOSTS), SECOND_ADDRESS):
            expect_equal(f"the {protocol} client through {entry}", seen(protocol, CLIENT, entry), CLIENT)
        for host in HOSTS:
            found = seen(protocol, address(host), address("m1"), place=("on", host))
            expect_equal(f"{host} as a {protocol} client", found, address(host))
    expect_equal("the client behind a narrow link", seen("tcp", NARROW_CLIENT, address("m1")), NARROW_CLIENT)
    passed(f"{tunnel}: TCP and UDP clients keep their address through every node and address")

    aliases = {seen(protocol, CLIENT_V6, address_v6(host)) for protocol in PROTOCOLS for host in HOSTS}
    expect(len(aliases) == 1 and ip_address(min(aliases)) in PSEUDO_ADDRESSES, f"an IPv6 client appeared as {aliases}")
    expect(not ip_address(min(aliases)).is_private, "a pseudo address counts as private")
    passed(f"{tunnel}: a public IPv6 client has one pseudo address, {min(aliases)}")


def check_shared_source_port(tunnel: str) -> None:
    with socket.socket(type=socket.SOCK_DGRAM) as client:
        client.settimeout(TIMEOUT)
        client.bind((CLIENT, 0))
        for entry in [*map(address, HOSTS), SECOND_ADDRESS] * 2:
            # It takes several fragments.
            client.sendto(bytes(4000), (entry, PORT))
            response, (sender, _) = client.recvfrom(100)
            expect_equal("the client and the responding node", (response.decode().split()[1], sender), (CLIENT, entry))
    passed(f"{tunnel}: a client with one source port gets each response from the address that it asked")


def until_served(keeps_address: bool) -> None:
    """Waits until connections cross the tunnel, with or without their client's address."""
    until("the port's new path", lambda: (seen("tcp", CLIENT, address("m1")) == CLIENT) == keeps_address)


def check_transit_obstacles() -> None:
    rules = "table inet own { chain input { type filter hook input priority 0; udp dport 7422 drop; }; }"
    run("on", "n1", "nft", rules)
    until_served(keeps_address=False)
    until("the firewall's warning", lambda: "inet own input" in quorate("network", "status"))
    until("the transit device to go", lambda: "qr-in" not in shell("n1", "ip link"))
    listen = "import signal, socket; udp = socket.socket(type=socket.SOCK_DGRAM); udp.bind(('', 7422)); signal.pause()"
    listener = spawn("n1", "listener", "/usr/bin/python3", "-c", listen)
    until("the port's warning", lambda: "7422 is in use" in quorate("network", "status"))
    shell("n1", "nft delete table inet own")
    until_served(keeps_address=False)
    os.kill(listener, signal.SIGKILL)
    until_served(keeps_address=True)
    passed("WireGuard: a node whose transit port is blocked or taken says so, and still serves")


def check_host_network() -> None:
    output = deploy("bare", PORT + 1, network="host")
    expect("client's address" in output and "mode: host" in output, f"there was no warning:\n{output}")
    found = seen("tcp", CLIENT, address("n1"), PORT + 1)
    expect(ip_address(found) in PSEUDO_ADDRESSES, f"a task on the host's network saw {found}")
    passed("a job on the host's network is warned, and its own node gives a public client a pseudo address")


def main() -> None:
    wire()
    # As in a Compose service, the task has a stable address.
    output = deploy("echo", PORT, service={"replicaName": "echo"})
    expect("client's address" not in output, f"there was a needless warning:\n{output}")
    check_paths("VXLAN")
    check_shared_source_port("VXLAN")
    quorate("network", "configure", "--tunnel", "wireguard", "--yes")
    until("the new tunnel", lambda: all("qr-in" in shell(host, "ip route") for host in HOSTS))
    # The task has learned the narrow link's MTU.
    quorate("job", "restart", "echo")
    check_paths("WireGuard")
    check_shared_source_port("WireGuard")
    check_transit_obstacles()
    check_host_network()


if __name__ == "__main__":
    with exit_on_failure():
        main()
