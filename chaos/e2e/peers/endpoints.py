"""JSON APIs over TLS or an engine's socket, and the certificates of the systems that issue none."""

import http.client
import json
import socket
import ssl
from contextlib import closing
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import Any

from e2e.harness.bed import BED, TIMEOUT, run

CA = BED / "ca.pem"
FAILURES = (OSError, http.client.HTTPException)


@dataclass
class Endpoint:
    address: str
    port: int
    ca: Path
    # The client's certificate and key.
    identity: Path | None = None
    headers: dict[str, str] = field(default_factory=dict)

    @cached_property
    def context(self) -> ssl.SSLContext:
        context = ssl.create_default_context(cafile=self.ca)
        if self.identity:
            context.load_cert_chain(self.identity)
        return context

    def connect(self) -> http.client.HTTPSConnection:
        connection = http.client.HTTPSConnection(self.address, self.port, context=self.context, timeout=60)
        connection.connect()
        return connection

    def call(self, method: str, path: str, body: object = None) -> Any:
        with closing(self.connect()) as connection:
            return exchange(connection, method, path, body, self.headers)


def exchange(
    connection: http.client.HTTPConnection, method: str, path: str, body: object, headers: dict[str, str]
) -> Any:
    content = None if body is None else json.dumps(body).encode()
    connection.request(method, path, content, headers | {"Content-Type": "application/json"})
    response = connection.getresponse()
    text = response.read().decode()
    if response.status >= http.client.MULTIPLE_CHOICES:
        raise http.client.HTTPException(f"{method} {path}: {response.status} {text}")
    return json.loads(text or "null")


def engine(host: str, method: str, path: str, body: object = None) -> Any:
    """Calls the Docker engine of a test-bed host."""
    with closing(http.client.HTTPConnection(host)) as connection:
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.settimeout(TIMEOUT)
        connection.sock.connect(str(BED / "hosts" / host / "docker.sock"))
        return exchange(connection, method, path, body, {})


def issue(name: str, alternative_names: str) -> Path:
    """Returns a file with a new P-256 certificate, signed by `CA`, and its key."""
    new = ("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes")
    if not CA.exists():
        run(*new, "-subj", "/CN=benchmark", "-addext", "keyUsage=keyCertSign", "-keyout", "ca.key", "-out", CA)
    extensions = ("-addext", "basicConstraints=CA:FALSE", "-addext", f"subjectAltName={alternative_names}")
    file = BED / f"{name}.pem"
    certificate = run(*new, "-subj", f"/CN={name}", *extensions, "-CA", CA, "-CAkey", "ca.key", "-keyout", file)
    file.write_text(certificate + file.read_text())
    return file
