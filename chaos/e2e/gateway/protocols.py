"""Slow peers, unusual messages, and tasks that speak TLS or gRPC. Each probe gives one result through both proxies."""

import json
import socket
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from http.client import HTTPResponse
from pathlib import Path

from e2e.gateway.cases import labels
from e2e.harness.checks import expect, passed
from e2e.harness.commands import run_command

APP = Path(__file__).with_name("quirky_app.py").read_text()
# Longer than the minute after which proxies commonly give up.
PAUSE = 70
NGINX = """
daemon off; events {}
http {
  gzip on; gzip_min_length 1; default_type text/html; ssl_certificate /task.pem; ssl_certificate_key /task.key;
  server {
    listen 8080; listen 8081 http2; listen 8443 ssl http2;
    location / { return 200 "$scheme $ssl_server_name"; }
    location /Echo/ {
      # The filter removes Content-Length, with which curl would not wait for trailers.
      ssi on; ssi_types *;
      default_type application/grpc; add_trailer grpc-status 0; return 200 $server_protocol;
    }
  }
}
"""
# For the host NAME.test: nginx's port, the scheme and the transport.
BACKENDS = {
    "nginx": ("8080", "http", ""),
    "h2c": ("8081", "h2c", ""),
    "verified": ("8443", "https", "verified@file"),
    "misnamed": ("8443", "https", "misnamed@file"),
    "untrusted": ("8443", "https", "untrusted@file"),
    "lax": ("8443", "https", "lax@file"),
}
# Traefik reads these from its file provider, and Quorate from `x-quorate`.
TRANSPORTS = {
    "verified": {"serverName": "inner.test", "rootCAs": ["ca.pem"]},
    "misnamed": {"serverName": "other.test", "rootCAs": ["ca.pem"]},
    "untrusted": {"serverName": "inner.test"},
    "lax": {"serverName": "other.test", "insecureSkipVerify": True},
}
TRAEFIK_FLAG = "--providers.file.filename=transports.yaml"


def prepare(home: Path) -> dict[str, dict[str, object]]:
    """Writes the project's files, and returns its services."""
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1"
    issued = "-CA ca.pem -CAkey ca.key -addext subjectAltName=DNS:inner.test -addext basicConstraints=CA:FALSE"
    for name, options in (("ca", ""), ("task", issued)):
        words = f"{new} -subj /CN={name} -out {name}.pem -keyout {name}.key {options}".split()
        run_command(words, 60, directory=home).checked()
    (home / "nginx.conf").write_text(NGINX)
    (home / "transports.yaml").write_text(json.dumps({"http": {"serversTransports": TRANSPORTS}}, indent=2))
    (home / "upload").write_bytes(bytes(5_000_000))
    common = {"pull_policy": "never", "stop_signal": "SIGKILL"}
    return {
        "quirky": {
            **common,
            "image": "quorate-test/web:1",
            "command": ["python3", "-c", APP, str(PAUSE)],
            "labels": route("quirky", "8080", "http", ""),
        },
        "nginx": {
            **common,
            "image": "quorate-test/nginx:1",
            "volumes": ["./nginx.conf:/etc/nginx.conf:ro", "./task.pem:/task.pem:ro", "./task.key:/task.key:ro"],
            "labels": {key: value for name, how in BACKENDS.items() for key, value in route(name, *how).items()},
        },
    }


def route(name: str, port: str, scheme: str, transport: str) -> dict[str, str]:
    router = {"rule": f"Host(`{name}.test`)", "service": name}
    balancer = {"server.port": port, "server.scheme": scheme} | ({"serversTransport": transport} if transport else {})
    return labels(f"routers.{name}", router) | labels(f"services.{name}.loadbalancer", balancer)


@dataclass(frozen=True)
class Proxy:
    port: int
    home: Path

    def curl(self, url: str, *flags: str) -> str:
        words = ["curl", "-sSg", "--noproxy", "*", "--connect-to", f"::127.0.0.1:{self.port}", *flags, f"http://{url}"]
        done = run_command(words, PAUSE * 3, directory=self.home)
        return done.stdout + done.stderr

    def report(self, url: str, template: str, *flags: str) -> str:
        return self.curl(url, "-o", "/dev/null", "-w", template, *flags)

    def upload(self, path: str) -> str:
        flags = ("-T", "upload", "-H", "Expect: 100-continue", "--expect100-timeout", "60")
        return self.report(f"quirky.test{path}", "%{http_code} %{size_upload}", *flags)

    def grpc(self, host: str) -> str:
        """The body and the trailers."""
        flags = ("--http2-prior-knowledge", "-H", "Content-Type: application/grpc", "-H", "TE: trailers", "-d", "")
        return self.curl(f"{host}/Echo/Say", "-i", *flags).strip().splitlines()[-1]

    def get(self, target: bytes) -> socket.socket:
        connection = socket.create_connection(("127.0.0.1", self.port), PAUSE * 3)
        connection.sendall(b"GET %s HTTP/1.1\r\nHost: quirky.test\r\nConnection: close\r\n\r\n" % target)
        return connection

    def raw(self, target: bytes) -> str:
        with self.get(target) as connection:
            return connection.makefile("rb").read().decode().lower()

    def paused_download(self) -> int:
        with self.get(b"/large") as connection:
            response = HTTPResponse(connection)
            response.begin()
            time.sleep(PAUSE)
            return len(response.read())


# Each with the result that is expected.
PROBES: dict[str, tuple[Callable[[Proxy], object], object]] = {
    "a slow response": (lambda proxy: proxy.curl("quirky.test/slow"), "/slow"),
    "a paused download": (Proxy.paused_download, 50_000_000),
    "an upload that the task invites": (lambda proxy: proxy.upload("/invited"), "201 5000000"),
    "an upload to a task that ignores Expect": (lambda proxy: proxy.upload("/silent"), "201 5000000"),
    "an upload that the task refuses": (lambda proxy: proxy.upload("/refused"), "401 0"),
    "an unescaped target": (lambda proxy: proxy.curl('quirky.test/<`>?a={"b":"<c>"}'), '/<`>?a={"b":"<c>"}'),
    "a query in Latin-1": (lambda proxy: proxy.raw(b"/?a=\xe9").splitlines()[-1], "/?a=é"),
    "many cookies": (lambda proxy: proxy.raw(b"/cookies").count("set-cookie"), 300),
    "a long header": (lambda proxy: "a" * 200_000 in proxy.raw(b"/long-header"), True),
    "a folded header": (lambda proxy: proxy.report("quirky.test/folded", "%header{x-folded}"), "a b"),
    "a response without a length": (lambda proxy: proxy.curl("quirky.test/bare"), "until the end"),
    "a response after early hints": (lambda proxy: proxy.curl("quirky.test/hints"), "final"),
    "nginx's gzip": (lambda proxy: proxy.report("nginx.test", "%header{content-encoding}", "--compressed"), "gzip"),
    "a verified task": (lambda proxy: proxy.curl("verified.test"), "https inner.test"),
    "an unverified task": (lambda proxy: proxy.curl("lax.test"), "https other.test"),
    # Traefik responds with 500, and the gateway with 502.
    "a task with another name": (lambda proxy: proxy.report("misnamed.test", "%{http_code}") in ("500", "502"), True),
    "a task of an unknown CA": (lambda proxy: proxy.report("untrusted.test", "%{http_code}") in ("500", "502"), True),
    "gRPC in clear text": (lambda proxy: proxy.grpc("h2c.test"), "HTTP/2.0grpc-status: 0"),
    "gRPC over TLS": (lambda proxy: proxy.grpc("verified.test"), "HTTP/2.0grpc-status: 0"),
}


def compare(gateway: Proxy, peer: Proxy) -> None:
    # Four threads wait in the slow probes, while the fifth runs the others.
    with ThreadPoolExecutor(5) as pool:
        runs = {name: [pool.submit(probe, proxy) for proxy in (gateway, peer)] for name, (probe, _) in PROBES.items()}
    differences = []
    for name, (_, expected) in PROBES.items():
        ours, theirs = (run.exception() or run.result() for run in runs[name])
        if not ours == theirs == expected:
            differences.append(f"{name}: expected {expected!r}; the gateway gives {ours!r}, and Traefik {theirs!r}")
    expect(not differences, "\n".join(differences))
    passed(f"{len(PROBES)} probes of slow peers, unusual messages, TLS and gRPC have the same results")
