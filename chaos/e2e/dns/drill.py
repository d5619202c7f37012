"""The `dns` drill: records and DNS-01 on three hosts, judged by what Knot, PowerDNS and Pebble see."""

import json
import socket
import time
from datetime import datetime
from typing import Any

from e2e.dns import powerdns
from e2e.harness.bed import BED, HOSTS, address, kill, run, start, until
from e2e.harness.checks import exit_on_failure, expect, expect_equal, passed
from e2e.harness.cli import document, leader, quorate, until_healthy
from e2e.harness.knot import Knot, lookup
from e2e.harness.pebble import Pebble

ZONE = "example.test"
SHOP = f"shop.{ZONE}"
TTL = 3
ALL = {address(host) for host in HOSTS}
FOREIGN = "192.0.2.1"
SECONDARY = "10.0.0.253"
POWERDNS = "10.0.0.252"
MANY = [f"site{number}.{ZONE}" for number in range(30)]
# The seconds from a node being marked down until no record has it.
MAX_DELAY = 2


def deploy(name: str, hosts: list[str], namespace: str = "default", fails: bool = False, **tls: bool) -> str:
    """The gateways respond by themselves, so the job needs no task."""
    routes = [{"host": host, "rules": [{"respond": 200}], **({"tls": tls} if tls else {})} for host in hosts]
    job = {"apiVersion": "quorate/v1", "name": name, "namespace": namespace, "image": "quorate-test/web:1"}
    text = json.dumps({**job, "imagePull": "never", "replicas": 0, "routes": routes})
    return quorate("run", "--detach", "-", stdin=text, fails=fails)


def set_zone(*words: str, zone: str = ZONE, stdin: str = "", fails: bool = False) -> str:
    return quorate("gateway", "dns", "set", zone, *words, stdin=stdin, fails=fails)


def add_zone(zone: str, provider: str, credentials: str, *words: str, fails: bool = False) -> str:
    settings = ["--provider", provider, "--credentials", "-", "--grant", "default", "--ttl", str(TTL)]
    return set_zone(*settings, *words, zone=zone, stdin=credentials, fails=fails)


def record(host: str) -> Any:
    return next(one for one in document("gateway", "dns", "records")["records"] if one["host"] == host)


def until_state(host: str, state: str) -> None:
    until(f"{host} to be {state}", lambda: record(host)["state"] == state)


def label(host: str, value: str, fails: bool = False) -> None:
    quorate("node", "label", host, f"public-address={value}", fails=fails)


class Drill:
    def __init__(self) -> None:
        for extra in (SECONDARY, POWERDNS):
            run("ip", "address", "add", f"{extra}/32", "dev", "lo")
        self.knot = Knot(ZONE)
        self.pebble = Pebble(self.knot.address)

    def until_resolves(self, host: str, wanted: set[str], kind: str = "A") -> None:
        until(f"{host} to resolve to {wanted}", lambda: self.knot.lookup(host, kind) == wanted)

    def names(self, host: str) -> list[str]:
        return self.pebble.served_names(host, address("m1"))

    def bad_input(self) -> None:
        self.knot.update(f"add shop 600 A {FOREIGN}", "add shop 60 MX 1 mail.test.", "add www 60 CNAME cdn.test.")
        deploy("shop", [SHOP])
        before = self.knot.records()
        good = self.knot.credentials.read_text()
        silent = socket.create_server((SECONDARY, 5353))
        for zone, credentials, reason in [
            (ZONE, good.replace(self.knot.secret, "d3Jvbmc="), "BADSIG"),
            (ZONE, good.replace("=quorate", "=other"), "BADKEY"),
            (ZONE, good.replace(self.knot.secret, "?"), "base64"),
            (ZONE, good.replace(self.knot.address, SECONDARY), "no response"),
            (ZONE, good.replace(self.knot.address, f"{SECONDARY}:5353"), "over TCP: timed out"),
            ("other.test", good, "has the zone"),
            (ZONE, good, f"does not own ({FOREIGN})"),
        ]:
            error = add_zone(zone, "rfc2136", credentials, fails=True)
            expect(reason in error and self.knot.secret not in error, f"expected {reason}: {error}")
            passed(f"Refused: {error.strip()}")
        silent.close()
        expect_equal("the stored zones", quorate("gateway", "dns", "ls", "-q").strip(), "")
        expect_equal("the zone after the refusals", self.knot.records(), before)

    def ownership(self) -> None:
        as_typed = "\ufeff" + self.knot.credentials.read_text().replace("\n", " \r\n")
        add_zone("Example.Test.", "RFC2136", as_typed, "--take-over", SHOP)
        self.until_resolves(SHOP, ALL)
        expect_equal("the MX record", self.knot.lookup(SHOP, "MX"), {"1 mail.test."})
        self.knot.update(f"add old 60 A {FOREIGN}", "add _quorate.theirs 60 TXT quorate-cluster=other")
        before = self.knot.records()
        taken = [f"{name}.{ZONE}" for name in ("old", "www", "theirs")]
        deploy("guest", [f"guest.{ZONE}"], namespace="guest")
        deploy("taken", taken)
        for host in taken:
            until_state(host, "conflict")
        until_state(f"guest.{ZONE}", "unmanaged")
        refusal = deploy("wild", [f"*.guest.{ZONE}"], namespace="guest", fails=True, acme=True)
        expect("--grant guest" in refusal, refusal)
        table = quorate("gateway", "dns", "records")
        deploy("taken", [])
        until("the hosts to be forgotten", lambda: "removing" not in quorate("gateway", "dns", "records"))
        expect_equal("the zone after the conflicts", self.knot.records(), before)
        passed(f"Others' records stay, and a namespace without a grant gets none\n{table}")

        self.knot.update(f"add *.parked 60 A {FOREIGN}")
        before = self.knot.records()
        deploy("brief", [f"a.parked.{ZONE}"])
        self.until_resolves(f"a.parked.{ZONE}", ALL)
        deploy("brief", [])
        until("the route's records to go", lambda: self.knot.records() == before)
        passed("Someone's wildcard is no conflict, and a removed route leaves nothing")

    def certificates(self) -> None:
        secondary = Knot(ZONE, SECONDARY)
        self.knot.update("add @ 60 NS ns2", f"add ns2 60 A {SECONDARY}")
        challenge = f"_acme-challenge.{ZONE}"
        quorate("gateway", "acme", *self.pebble.arguments)
        deploy("shop", [SHOP, ZONE], acme=True, wildcard=True)
        until("the challenges of the domain and its wildcard", lambda: len(self.knot.lookup(challenge, "TXT")) == 2)
        old = leader()
        kill(old)
        start(old)
        until_healthy()
        expect("POST /chalZ" not in self.pebble.log.read_text(), "validation began before the secondary had the record")

        def transfer_and_check() -> bool:
            for value in self.knot.lookup(challenge, "TXT"):
                secondary.update(f'add _acme-challenge 1 TXT "{value}"')
            return self.names(SHOP) == [f"*.{ZONE}"] and self.names(ZONE) == [ZONE]

        until("both certificates", transfer_and_check)
        expect("POST /chalZ" in self.pebble.log.read_text(), "Pebble does not log validations")
        self.until_resolves(challenge, set(), "TXT")
        self.knot.update("del ns2 A", f"add ns2 60 A {self.knot.address}")
        secondary.stop()
        passed("Orders wait for a late secondary and survive the leader, and no challenge is left")

        deploy("apps", [f"*.apps.{ZONE}"], acme=True)
        until("the wildcard host's certificate", lambda: self.names(f"x.apps.{ZONE}") == [f"*.apps.{ZONE}"])
        self.until_resolves(f"x.apps.{ZONE}", ALL)
        self.knot.update(f"add guest 60 A {address('m1')}")
        deploy("guest", [f"guest.{ZONE}"], namespace="guest", acme=True, wildcard=True)
        expect_equal("the guest's", until("a certificate", lambda: self.names(f"guest.{ZONE}")), [f"guest.{ZONE}"])
        passed(f"Only a namespace with the zone gets a wildcard\n{quorate('gateway', 'certificates')}")

    def provider_api(self) -> None:
        credentials = powerdns.start("hosted.test", POWERDNS)
        deploy("hosted", ["*.apps.hosted.test", "taken.hosted.test"])
        wrong = credentials.replace("KEY=", "KEY=x")
        for text, reason in [(wrong, "refused the credentials"), (credentials, "does not own")]:
            error = add_zone("hosted.test", "pdns", text, fails=True)
            expect(reason in error, error)
        add_zone("hosted.test", "pdns", credentials, "--exclude", "taken.hosted.test")
        until("the records", lambda: lookup(POWERDNS, "x.apps.hosted.test") == ALL)
        set_zone("--records", "192.0.2.9", zone="hosted.test")
        until("the fixed address", lambda: lookup(POWERDNS, "x.apps.hosted.test") == {"192.0.2.9"})
        deploy("hosted", [])
        until("the marker to go", lambda: not lookup(POWERDNS, "_quorate-wildcard.apps.hosted.test", "TXT"))
        expect_equal("the removed host", lookup(POWERDNS, "x.apps.hosted.test"), set())
        expect_equal("the excluded host", lookup(POWERDNS, "taken.hosted.test"), {FOREIGN})
        expect_equal("the probe", lookup(POWERDNS, "_acme-challenge.hosted.test", "TXT"), set())
        passed("Records are created, changed and removed through PowerDNS's API")

    def hosts_at(self, node: str) -> set[str]:
        names = {name.rstrip(".") for name, *_, value in self.knot.records() if value == address(node)}
        return names & set(MANY)

    def unplug(self, role: str, node: str) -> None:
        until(f"all hosts to have {node}", lambda: self.hosts_at(node) == set(MANY))
        run("ip", "link", "set", f"to-{node}", "down")
        until(f"no host to have {node}", lambda: not self.hosts_at(node), interval=0.05)
        withdrawn = time.time()
        witness = next(host for host in HOSTS if host != node)
        # The CLI needs the link of m1, but the node must stay down until its time is read.
        kill(node)
        run("ip", "link", "set", f"to-{node}", "up")
        expect_equal(f"the hosts at {witness}", self.hosts_at(witness), set(MANY))
        down = next(one for one in document("node", "ls")["nodes"] if one["name"] == node)
        delay = withdrawn - datetime.fromisoformat(down["statusTime"]).timestamp()
        summary = f"The {role} is unplugged: {len(MANY)} hosts drop it {delay:.2f} s after it is marked down"
        expect(delay < MAX_DELAY, summary)
        passed(summary)
        start(node)
        until_healthy()
        self.until_resolves(SHOP, ALL)

    def failures(self) -> None:
        deploy("many", MANY)
        self.unplug("follower", next(host for host in HOSTS if host != leader()))
        self.unplug("leader", leader())
        deploy("many", [])

    def drain(self) -> None:
        self.knot.stop()
        quorate("node", "drain", "--detach", HOSTS[1])
        until_state(SHOP, "failed")
        draining = next(one for one in document("node", "ls")["nodes"] if one["name"] == HOSTS[1])
        expect(not draining["drain"].get("complete"), "the drain completed while DNS had the node")
        began = time.monotonic()
        self.knot.start()
        quorate("node", "drain", HOSTS[1])
        expect(time.monotonic() - began >= TTL, "the drain did not wait for resolvers")
        expect_equal("the addresses after the drain", self.knot.lookup(SHOP), ALL - {address(HOSTS[1])})
        quorate("node", "undrain", HOSTS[1])
        self.until_resolves(SHOP, ALL)
        passed("A drain outlasts an outage of the DNS server, and then the TTL")

    def public_addresses(self) -> None:
        label("m1", "203.0.113", fails=True)
        label("m1", "203.0.113.1,2001:db8::1")
        self.until_resolves(SHOP, {"203.0.113.1"})
        self.until_resolves(SHOP, {"2001:db8::1"}, "AAAA")
        set_zone("--ttl", "7s")
        until("the new TTL", lambda: (f"{SHOP}.", "7", "IN", "A", "203.0.113.1") in self.knot.records())
        for host in reversed(HOSTS):
            label(host, "none")
        until_state(SHOP, "failed")
        # Otherwise the host would order its own certificate by HTTP-01, at an address outside the test bed.
        quorate("gateway", "acme", "off")
        quorate("gateway", "dns", "rm", ZONE)
        expect_equal("the last addresses", self.knot.lookup(SHOP), {"203.0.113.1"})
        passed("Labels choose the addresses, and the last ones stay")
        listed = document("gateway", "certificates")["certificates"]
        expect_equal("the certificate's state", next(one["state"] for one in listed if one["host"] == SHOP), "valid")
        expect_equal("the served certificate", self.names(SHOP), [f"*.{ZONE}"])
        passed("A host keeps the wildcard of a removed zone")

    def secrecy(self) -> None:
        files = [path for path in BED.glob("hosts/*/var/lib/quorate/**/*") if path.is_file()]
        leaks = [path for path in [*files, *BED.glob("*.log")] if self.knot.secret.encode() in path.read_bytes()]
        expect(files and not leaks, f"the key is in {leaks}")
        passed(f"None of {len(files)} stored files holds the key")


def main() -> None:
    drill = Drill()
    drill.bad_input()
    drill.ownership()
    drill.certificates()
    drill.provider_api()
    drill.failures()
    drill.drain()
    drill.public_addresses()
    drill.secrecy()


if __name__ == "__main__":
    with exit_on_failure():
        main()
