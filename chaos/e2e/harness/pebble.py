"""Pebble, an ACME authority, beside the hosts of the test bed."""

import json
import socket
import ssl

from e2e.harness.bed import BED, OUTSIDE, run, self_signed, spawn_outside
from e2e.harness.checks import Failure
from e2e.harness.wait import Wait


class Pebble:
    """Runs from its creation until the drill ends, and resolves names only at `name_server`."""

    def __init__(self, name_server: str) -> None:
        self_signed("pebble", f"IP:{OUTSIDE}")
        directory_ca = str(BED / "pebble.pem")
        # The arguments of `quorate gateway acme`.
        self.arguments = [f"https://{OUTSIDE}:14000/dir", "--directory-ca", directory_ca]
        # Verifies the certificates that it issues.
        self.root = BED / "pebble-root.pem"
        self.log = BED / "pebble.log"
        settings = {
            "listenAddress": f"{OUTSIDE}:14000",
            "managementListenAddress": f"{OUTSIDE}:15000",
            "certificate": directory_ca,
            "privateKey": str(BED / "pebble.key"),
            "httpPort": 80,
        }
        config = BED / "pebble.json"
        config.write_text(json.dumps({"pebble": settings}))
        variables = ["PEBBLE_VA_NOSLEEP=1", "PEBBLE_WFE_NONCEREJECT=0", "PEBBLE_AUTHZREUSE=0"]
        spawn_outside("pebble", "env", *variables, "pebble", "-config", config, "-dnsserver", f"{name_server}:53")
        fetch = ["curl", "-fsS", "--noproxy", "*", "--cacert", directory_ca, f"https://{OUTSIDE}:15000/roots/0"]
        self.root.write_text(Wait(60, tolerated=(Failure,)).until("Pebble to listen", lambda: run(*fetch)))

    def served_names(self, host: str, gateway: str) -> list[str]:
        """The names in the certificate that a gateway presents for a host. Empty unless a visitor would accept it."""
        context = ssl.create_default_context(cafile=self.root)
        try:
            with context.wrap_socket(socket.create_connection((gateway, 443), 5), server_hostname=host) as connection:
                certificate = connection.getpeercert() or {}
        except OSError:
            return []
        return [str(entry[1]) for entry in certificate.get("subjectAltName", ())]
