"""The `gateway` drill: TLS from a secret and by ACME, against a Pebble server in the test bed."""

import json
import socket
import ssl
import time
from typing import Any

from e2e.harness.bed import BED, MANAGERS, address, kill, run, self_signed, spawn, start, until
from e2e.harness.checks import exit_on_failure, expect, passed
from e2e.harness.cli import document, leader, quorate

GATEWAY = address("n1")
PEBBLE = address("m1")
# Seconds. A renewal is due after two thirds of it.
VALIDITY = 36
# The curve's identifier, 1.2.840.10045.3.1.7, in DER.
P256_OID = bytes.fromhex("06082a8648ce3d030107")
JOB = """
apiVersion: quorate/v1
name: web
image: quorate-test/web:1
imagePull: never
ports: {http: {container: 8080}}
health: {readiness: {tcp: {port: 8080}, interval: 500ms}}
update: {minHealthy: 0s}
routes:
  - {host: own.test, path: /api, stripPrefix: true, tls: {secret: site}}
  - {host: shop.test, tls: {acme: true}}
  - {host: late.test, tls: {acme: true}}
"""


def served(host: str, root: str, at: tuple[str, int] = (GATEWAY, 443)) -> bytes | None:
    """The host's certificate, if ROOT.pem verifies it."""
    context = ssl.create_default_context(cafile=BED / f"{root}.pem")
    try:
        with context.wrap_socket(socket.create_connection(at, 5), server_hostname=host) as connection:
            return connection.getpeercert(binary_form=True)
    except OSError:
        return None


def curl(root: str, *words: str) -> str:
    return run("curl", "-fsSL", "--noproxy", "*", "--cacert", f"{root}.pem", *words)


def status(host: str) -> Any:
    return next(one for one in document("gateway", "certificates")["certificates"] if one["host"] == host)


def point_at_gateway(host: str) -> None:
    run("on", "m1", "tee", "-a", "/etc/hosts", stdin=f"{GATEWAY} {host}\n")


def from_secret() -> None:
    quorate("secret", "create", "site", stdin=self_signed("other", "DNS:other.test"))
    expect("do not include own.test" in quorate("run", "-", stdin=JOB, fails=True), "no error names the host")
    quorate("secret", "rotate", "site", stdin=self_signed("first", "DNS:own.test"))
    quorate("run", "-", stdin=JOB)
    until("the first certificate", lambda: served("own.test", "first"))
    seen = json.loads(curl("first", "--retry", "3", "--connect-to", f"::{GATEWAY}:", "http://own.test/api/headers"))
    forwarded = seen["path"], seen["headers"]["x-forwarded-proto"], seen["headers"]["x-forwarded-for"]
    expect(forwarded == ("/headers", "https", "10.0.0.254"), f"the task saw {seen}")
    refusal = quorate("secret", "rotate", "site", BED / "first.pem", fails=True)
    expect("private key" in refusal, refusal)
    expect("web" in quorate("secret", "rm", "--yes", "site", fails=True), "no error names the secret's user")
    tasks = quorate("ps", "-q")
    quorate("secret", "rotate", "site", stdin=self_signed("second", "DNS:own.test"))
    until("the rotated certificate", lambda: served("own.test", "second"))
    expect(quorate("ps", "-q") == tasks, "the rotation replaced a task")
    passed("A secret's certificate is served and rotated, and unusable ones are refused")


def start_pebble() -> None:
    self_signed("pebble", f"IP:{PEBBLE}")
    settings = {
        "listenAddress": f"{PEBBLE}:14000",
        "managementListenAddress": f"{PEBBLE}:15000",
        "certificate": str(BED / "pebble.pem"),
        "privateKey": str(BED / "pebble.key"),
        "httpPort": 80,
        "certificateValidityPeriod": VALIDITY,
    }
    (BED / "pebble.json").write_text(json.dumps({"pebble": settings}))
    spawn("m1", "pebble", "PEBBLE_VA_NOSLEEP=1", "PEBBLE_WFE_NONCEREJECT=0", "pebble", "-config", BED / "pebble.json")
    until("Pebble to listen", lambda: served(PEBBLE, "pebble", (PEBBLE, 15000)))
    curl("pebble", "-o", "root.pem", f"https://{PEBBLE}:15000/roots/0")


def by_acme() -> None:
    point_at_gateway("shop.test")
    start_pebble()
    expect("ACME is off" in status("shop.test")["message"], "the status does not say that ACME is off")
    configure = ["gateway", "acme", f"https://{PEBBLE}:14000/dir", "--email", "ops@example.com"]
    quorate(*configure)
    until("the untrusted directory to be refused", lambda: status("shop.test")["state"] == "failed")
    passed(f"An untrusted directory: {status('shop.test')['message']}")
    quorate(*configure, "--directory-ca", BED / "pebble.pem")
    until("a certificate by ACME", lambda: served("shop.test", "root"))
    has_fast_key = P256_OID in (served("shop.test", "root") or b"")
    expect(has_fast_key, "the certificate's key is not P-256, so handshakes are slow")
    curl("root", "--connect-to", f"::{GATEWAY}:", "https://shop.test/health")
    until("the host without an address to fail", lambda: "late.test" in status("late.test").get("message", ""))
    passed(f"A certificate was issued, and a failed order is explained\n{quorate('gateway', 'certificates')}")


def metrics() -> None:
    text = run("on", leader(), "curl", "-fsS", "--noproxy", "*", "http://127.0.0.1:7480/metrics")
    lines = [line.split() for line in text.splitlines() if line.startswith("quorate_gateway_certificate_")]
    series = {name.removeprefix("quorate_gateway_certificate_"): float(value) for name, value in lines}
    for host, source in [("own.test", "secret"), ("shop.test", "acme")]:
        labels = f'{{namespace="default",host="{host}",source="{source}"}}'
        left = series.get(f"expiry_timestamp_seconds{labels}", 0) - time.time()
        expect(0 < left <= series.get(f"lifetime_seconds{labels}", 0) + 1, f"{host} has {left} s left: {series}")
    expect(series.get('failed_orders{namespace="default",host="late.test"}'), f"no failed order: {series}")
    passed("The leader exports each host's expiry and failed orders")


def renewal() -> None:
    point_at_gateway("late.test")
    first, old = served("shop.test", "root"), leader()
    kill(old)
    until("a renewal", lambda: served("shop.test", "root") not in (None, first))
    quorate("gateway", "renew", "late.test")
    until("the corrected host's certificate", lambda: served("late.test", "root"))
    expect((BED / "pebble.log").read_text().count("accounts in memory") == 1, "the account was not reused")
    start(old)
    passed("A new leader renews with the same account")


def without_control_plane() -> None:
    for host in [*MANAGERS, "n1"]:
        kill(host)
    curl("second", "--connect-to", f"::{GATEWAY}:", "https://own.test/api/health")
    line = (BED / "second.key").read_bytes().splitlines()[5]
    files = [path for path in BED.glob("hosts/*/var/lib/quorate/**/*") if path.is_file()]
    leaks = [path for path in [*files, *BED.glob("*.log")] if line in path.read_bytes()]
    expect(files and not leaks, f"the private key is in {leaks}")
    passed(f"HTTPS works without managers and agent, and none of {len(files)} stored files holds the key")


def main() -> None:
    from_secret()
    by_acme()
    metrics()
    renewal()
    without_control_plane()


if __name__ == "__main__":
    with exit_on_failure():
        main()
