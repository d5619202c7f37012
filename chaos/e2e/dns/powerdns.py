"""PowerDNS, whose HTTP API takes the same path through Quorate as the hosted providers."""

import secrets

from e2e.harness.bed import BED, run, spawn_outside
from e2e.harness.knot import until_serving


def start(zone: str, address: str) -> str:
    """Serves a zone in which `taken` has an address, and returns the credentials."""
    directory = BED / "powerdns"
    directory.mkdir()
    key = secrets.token_hex()
    settings = {
        "launch": "lmdb",
        "lmdb-filename": directory / "zones",
        "lmdb-shards": 1,
        "socket-dir": directory,
        "local-address": address,
        "api": "yes",
        "api-key": key,
        "webserver-address": address,
        "webserver-allow-from": "10.0.0.0/24",
        "cache-ttl": 0,
        "query-cache-ttl": 0,
        "negquery-cache-ttl": 0,
        # Turns off its check for updates.
        "security-poll-suffix": "",
    }
    (directory / "pdns.conf").write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    config = f"--config-dir={directory}"
    run("pdnsutil", config, "create-zone", zone, f"ns.{zone}")
    run("pdnsutil", config, "add-record", zone, "ns", "A", address)
    run("pdnsutil", config, "add-record", zone, "taken", "A", "192.0.2.1")
    spawn_outside("powerdns", "pdns_server", config)
    until_serving(address, zone)
    return f"PDNS_API_URL=http://{address}:8081\nPDNS_API_KEY={key}\n"
