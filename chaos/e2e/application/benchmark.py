"""Requests per second through the gateway and through nginx, on one host and to the same task, in alternating rounds.

The last rows compare a route with headers, an allow list and the access log to a route without any.
"""

import argparse
import re
from statistics import median

from e2e.harness.bed import BED, address, kill, run, self_signed, spawn, start, until
from e2e.harness.checks import exit_on_failure, expect
from e2e.harness.cli import document, quorate, until_healthy

JOB = """
apiVersion: quorate/v1
name: web
image: quorate-test/nginx:1
imagePull: never
ports: {http: {container: 8080}}
routes:
  - {path: /, tls: {secret: site, allowHttp: true}}
  - host: rules.test
    rules:
      - allow: [192.0.2.0/24, 198.51.100.0/24, CLIENTS]
      - requestHeaders: {X-Tenant: shop}
      - responseHeaders: {X-Frame-Options: DENY, X-Content-Type-Options: nosniff}
health: {readiness: {tcp: {port: 8080}, interval: 1s}}
update: {minHealthy: 1s}
"""
# The same work as the gateway's: all cores, pooled connections, forwarding headers and no access log.
NGINX = """
daemon off; worker_processes auto; pid /run/nginx.pid; error_log stderr notice;
events { worker_connections 4096; }
http {
  access_log off; keepalive_requests 100000000;
  upstream web { server TASK:8080; keepalive 1024; keepalive_requests 100000000; }
  server {
    listen 81 reuseport;
    listen 444 ssl reuseport;
    ssl_protocols TLSv1.3; ssl_certificate SITE.pem; ssl_certificate_key SITE.key;
    location / {
      proxy_pass http://web; proxy_http_version 1.1;
      proxy_set_header Connection ""; proxy_set_header Host $http_host;
      proxy_set_header X-Forwarded-For $remote_addr; proxy_set_header X-Real-IP $remote_addr;
      proxy_set_header X-Forwarded-Host $http_host; proxy_set_header X-Forwarded-Proto $scheme;
    }
  }
}
"""
# The gateway's port and nginx's.
PORTS = {"http": (80, 81), "https": (443, 444)}


def rate(scheme: str, port: int, connections: int, seconds: int, host: str = "site.test", machine: str = "m1") -> float:
    url = f"{scheme}://{address(machine)}:{port}/"
    printed = run("wrk", "-t1", f"-c{connections}", f"-d{seconds}s", f"-HHost: {host}", url)
    expect("Non-2xx" not in printed and "Socket errors" not in printed, f"requests failed:\n{printed}")
    requests = float(re.findall(r"Requests/sec:\s+(\S+)", printed)[0])
    expect(requests > 0, f"{url} completed no request on {connections} connections in {seconds} s: raise --seconds")
    return requests


def compare(scheme: str, connections: int, count: int, seconds: int) -> None:
    rounds = [[rate(scheme, port, connections, seconds) for port in PORTS[scheme]] for _ in range(count)]
    gateway, nginx = (median(rates) for rates in zip(*rounds, strict=True))
    ratios = [ours / theirs for ours, theirs in rounds]
    print(
        f"{scheme}, {connections} connections: gateway {gateway:.0f} requests/s, nginx {nginx:.0f}, "
        f"ratio {median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})",
        flush=True,
    )


def ratio_to_nginx(host: str, connections: int, count: int, seconds: int) -> float:
    gateway, nginx = PORTS["http"]
    return median(
        rate("http", gateway, connections, seconds, host) / rate("http", nginx, connections, seconds)
        for _ in range(count)
    )


def compare_rules(connections: list[int], count: int, seconds: int) -> None:
    """The access log is a setting of the node, so the two routes cannot alternate. nginx relates them."""
    plain = [ratio_to_nginx("site.test", one, count, seconds) for one in connections]
    log = BED / "access.log"
    kill("m1")
    start("m1", environment={"QUORATE_AGENT_NETWORK__ACCESS_LOG": str(log)})
    until_healthy()
    until("the access log", lambda: run("curl", "--silent", f"http://{address('m1')}/") and log.exists())
    for one, without in zip(connections, plain, strict=True):
        ratio = ratio_to_nginx("rules.test", one, count, seconds) / without
        print(f"rules and access log, {one} connections: ratio to none {ratio:.2f} (the target is 0.85)", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(prog="chaos/drill.sh gateway-bench", description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    # On a slow machine, 256 TLS handshakes alone take two seconds.
    parser.add_argument("--seconds", type=int, default=8)
    parser.add_argument("--connections", type=int, nargs="+", default=[16, 64, 256])
    options = parser.parse_args()
    quorate("secret", "create", "site", stdin=self_signed("site", "DNS:site.test"))
    quorate("run", "-", stdin=JOB.replace("CLIENTS", f"{address('m1')}/16"))
    task = document("ps", "web")["tasks"][0]["address"]
    (BED / "nginx.conf").write_text(NGINX.replace("TASK", task).replace("SITE", str(BED / "site")))
    run("on", "m1", "mkdir", "/var/lib/nginx")
    spawn("m1", "nginx", "nginx", "-c", BED / "nginx.conf")
    until("nginx to start", lambda: "start worker process" in (BED / "nginx.log").read_text())
    for scheme in PORTS:
        for connections in options.connections:
            compare(scheme, connections, options.rounds, options.seconds)
    compare_rules(options.connections, options.rounds, options.seconds)


if __name__ == "__main__":
    with exit_on_failure():
        main()
