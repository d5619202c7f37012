"""Knot, an authoritative DNS server that takes RFC 2136 updates, beside the hosts of the test bed."""

import base64
import os
import subprocess

from e2e.harness.bed import BED, OUTSIDE, run, spawn_outside
from e2e.harness.checks import Failure
from e2e.harness.wait import Wait

CONFIG = """
server:
  listen: {address}@53
  rundir: {directory}
database:
  storage: {directory}
log:
  - target: stderr
    any: info
key:
  - id: quorate
    algorithm: hmac-sha256
    secret: {secret}
acl:
  - id: cluster
    key: quorate
    action: [update, transfer]
zone:
  - domain: {zone}
    storage: {directory}
    file: zone
    acl: cluster
"""


def lookup(server: str, name: str, kind: str = "A") -> set[str]:
    lines = run("kdig", f"@{server}", "+short", "+noidn", "+time=2", "-q", name, "-t", kind).splitlines()
    return {line.strip('"') for line in lines if line}


def until_serving(server: str, zone: str) -> None:
    Wait(30, tolerated=(Failure,)).until(f"{server} to serve {zone}", lambda: lookup(server, zone, "SOA"))


class Knot:
    """Serves one zone from its creation until the drill ends."""

    def __init__(self, zone: str, address: str = OUTSIDE) -> None:
        self.zone = zone
        self.address = address
        self.secret = base64.b64encode(os.urandom(32)).decode()
        self.key = f"hmac-sha256:quorate:{self.secret}"
        self.directory = BED / f"knot-{address}"
        self.directory.mkdir()
        config = CONFIG.format(address=address, directory=self.directory, secret=self.secret, zone=zone)
        (self.directory / "knot.conf").write_text(config)
        (self.directory / "zone").write_text(f"$TTL 60\n@ SOA ns admin 1 60 60 600 1\n@ NS ns\nns A {address}\n")
        # The file for `quorate gateway dns set --credentials`.
        self.credentials = self.directory / "credentials.env"
        self.credentials.write_text(
            f"RFC2136_NAMESERVER={address}\nRFC2136_TSIG_KEY=quorate\nRFC2136_TSIG_SECRET={self.secret}\n"
        )
        self.process: subprocess.Popen[bytes]
        self.start()

    def start(self) -> None:
        self.process = spawn_outside(self.directory.name, "knotd", "-c", self.directory / "knot.conf")
        until_serving(self.address, self.zone)

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait()

    def lookup(self, name: str, kind: str = "A") -> set[str]:
        return lookup(self.address, name, kind)

    def update(self, *changes: str) -> None:
        """Edits the zone as another writer would. A change reads `add www 60 A 192.0.2.1` or `del www A`."""
        script = [f"server {self.address}", f"zone {self.zone}.", f"origin {self.zone}.", *changes, "send", ""]
        run("knsupdate", "-y", self.key, stdin="\n".join(script))

    def records(self) -> set[tuple[str, ...]]:
        """The whole zone at one moment, without its SOA: name, TTL, class, type and value."""
        text = run("kdig", f"@{self.address}", "-y", self.key, "+noall", "+answer", "+noidn", self.zone, "AXFR")
        rows = [tuple(line.split(maxsplit=4)) for line in text.splitlines() if line]
        return {row for row in rows if row[3] not in ("SOA", "TSIG")}
