"""The `entry` drill: a client that knows one HTTPS name is served while each of three machines is unplugged in turn."""

import random
import socket
import ssl
import threading
import time
from functools import partial

from e2e.entry import site
from e2e.entry.site import FLOATING, MAX_OUTAGE, NAME, ZONE
from e2e.entry.visitors import TIMEOUT, Visits, visiting
from e2e.harness.bed import HOSTS, address, run, until
from e2e.harness.checks import Failure, exit_on_failure, expect, passed
from e2e.harness.cli import quorate
from e2e.harness.knot import Knot
from e2e.harness.pebble import Pebble
from e2e.harness.wait import Wait

TTL = 2
ALL = {address(host) for host in HOSTS}
# Like a browser, the client soon gives up on an address if it has another.
FALLBACK_SECONDS = 0.3


class Client:
    """Knows the name, its name server and the authority's root, and caches records for their TTL."""

    def __init__(self, knot: Knot, pebble: Pebble) -> None:
        self.knot = knot
        self.tls = ssl.create_default_context(cafile=pebble.root)
        self.lock = threading.Lock()
        self.order = random.Random(1)
        self.cached: set[str] = set()
        self.expiry = 0.0

    def resolve(self) -> set[str]:
        with self.lock:
            if time.monotonic() >= self.expiry:
                self.cached = self.knot.lookup(NAME)
                self.expiry = time.monotonic() + TTL
            return self.cached

    def dial(self) -> socket.socket:
        addresses = sorted(self.resolve())
        if not addresses:
            raise socket.gaierror(f"{NAME} has no address")
        self.order.shuffle(addresses)
        for candidate in addresses[:-1]:
            try:
                return socket.create_connection((candidate, 443), FALLBACK_SECONDS)
            except OSError:
                continue
        return socket.create_connection((addresses[-1], 443), TIMEOUT)

    def connect(self) -> socket.socket:
        connection = self.dial()
        connection.settimeout(TIMEOUT)
        return self.tls.wrap_socket(connection, server_hostname=NAME)

    def until_resolves(self, wanted: set[str]) -> None:
        until(f"{NAME} to resolve to {wanted}", lambda: self.resolve() == wanted)


def judge(what: str, visits: Visits, cut: float) -> bool:
    outage = visits.served_again(cut)
    late = visits.last_failure(cut)
    is_in_time = max(outage, late) <= MAX_OUTAGE
    figures = f"served again after {outage:.2f} s, no failure began after {late:.2f} s; {visits}"
    print(f"{'✓' if is_in_time else '✗'} {what}: {figures}", flush=True)
    return is_in_time


def until_recovered() -> None:
    """Every manager answers a consistent read by itself, so the next one can be unplugged."""
    for host in HOSTS:
        read = partial(run, "on", "m1", "quorate", "-m", f"{address(host)}:7420", "--balanced", "node", "ls")
        Wait(90, tolerated=(Failure,)).until(f"{host} to follow the leader", read)
    site.until_all_tasks_serve()


def by_floating_address(client: Client, host: str) -> bool:
    site.move_to(host)
    with visiting(client.connect, NAME) as visits:
        with site.unplugged(host) as cut:
            # Long enough for the node to be marked down.
            for _ in range(4):
                visits.until_steady()
        until_recovered()
        expect(site.until_settled() != host, "the address moved back without need")
    return judge(f"floating address, {host} unplugged", visits, cut)


def by_dns(client: Client, host: str) -> bool:
    with visiting(client.connect, NAME) as visits:
        with site.unplugged(host) as cut:
            others = ALL - {address(host)}
            until(f"the record of {host} to go", lambda: client.knot.lookup(NAME) == others)
            withdrawn = time.monotonic() - cut
            client.until_resolves(others)
            visits.until_steady()
        until_recovered()
        client.until_resolves(ALL)
    return judge(f"DNS, {host} unplugged and out of the zone after {withdrawn:.1f} s", visits, cut)


def main() -> None:
    knot = Knot(ZONE)
    pebble = Pebble(knot.address)
    client = Client(knot, pebble)
    quorate("gateway", "acme", *pebble.arguments)
    quorate("gateway", "address", "add", FLOATING)
    provider = ["--provider", "rfc2136", "--credentials", str(knot.credentials)]
    quorate("gateway", "dns", "set", ZONE, *provider, "--grant", "default", "--ttl", str(TTL), "--records", FLOATING)
    site.deploy(tls={"acme": True, "wildcard": True})
    until("the wildcard certificate", lambda: all(pebble.served_names(NAME, one) == [f"*.{ZONE}"] for one in ALL))
    passed(f"every gateway serves {NAME} under *.{ZONE}")

    client.until_resolves({FLOATING})
    in_time = [by_floating_address(client, host) for host in HOSTS]

    quorate("gateway", "dns", "set", ZONE, "--records", "gateways")
    client.until_resolves(ALL)
    quorate("gateway", "address", "rm", FLOATING)
    in_time += [by_dns(client, host) for host in HOSTS]
    expect(all(in_time), f"visitors were not always served within {MAX_OUTAGE} s")


if __name__ == "__main__":
    with exit_on_failure():
        main()
