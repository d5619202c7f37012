"""A private registry on the bed's bridge, behind a proxy that can misbehave."""

import base64
import hashlib
import http.client
import json
import shutil
import ssl
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from e2e.harness.bed import BED, HOSTS, run, self_signed, until
from e2e.harness.commands import run_command
from e2e.harness.tasks import IMAGE

BRIDGE = "10.0.0.254"
PULL_PORT = 5000
PUSH_PORT = 5001
ADDRESS = f"{BRIDGE}:{PULL_PORT}"
USER = "ci"
# It builds the images and runs Docker Compose, and never joins the cluster.
BUILDER = "n2"
CERTIFICATE = BED / "registry.pem"
KEY = BED / "registry.key"
STORAGE = BED / "registry"
CHUNK_BYTES = 16 << 10


@dataclass
class Behaviour:
    """What the proxy does with the next requests."""

    password: str = "first"
    # One of "hang", "limit" and "damage", or empty. Lookups still work, so that the node's pull meets it.
    fault: str = ""
    bytes_per_second: int = 0


behaviour = Behaviour()


class Proxy(BaseHTTPRequestHandler):
    def log_message(self, *_: object) -> None:
        pass

    def refuse(self, status: int, code: str, message: str) -> None:
        body = json.dumps({"errors": [{"code": code, "message": message}]}).encode()
        self.send_response(status)
        self.send_header("WWW-Authenticate", 'Basic realm="drill"')
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(body)

    def do_GET(self) -> None:
        login = base64.b64encode(f"{USER}:{behaviour.password}".encode()).decode()
        fault = behaviour.fault if "/blobs/" in self.path else ""
        if self.headers.get("Authorization") != f"Basic {login}":
            self.refuse(401, "UNAUTHORIZED", "authentication required")
        elif fault == "limit":
            self.refuse(429, "TOOMANYREQUESTS", "You have reached your pull rate limit")
        elif fault == "hang":
            while behaviour.fault == "hang":
                time.sleep(0.2)
        else:
            # An engine that gives up closes its connection.
            with suppress(OSError):
                self.forward(damages=fault == "damage")

    do_HEAD = do_GET

    def forward(self, damages: bool) -> None:
        backend = http.client.HTTPSConnection(BRIDGE, PUSH_PORT, context=ssl.create_default_context(cafile=CERTIFICATE))
        backend.request(self.command, self.path, headers={"Accept": ", ".join(self.headers.get_all("Accept", []))})
        response = backend.getresponse()
        self.send_response(response.status)
        for name, value in response.getheaders():
            self.send_header(name, value)
        self.end_headers()
        while chunk := response.read(CHUNK_BYTES):
            is_layer = len(chunk) == CHUNK_BYTES
            self.wfile.write(chunk[::-1] if damages and is_layer else chunk)
            if behaviour.bytes_per_second:
                time.sleep(len(chunk) / behaviour.bytes_per_second)


@contextmanager
def misbehaving(fault: str = "", bytes_per_second: int = 0) -> Iterator[None]:
    behaviour.fault, behaviour.bytes_per_second = fault, bytes_per_second
    try:
        yield
    finally:
        behaviour.fault, behaviour.bytes_per_second = "", 0


@contextmanager
def serving() -> Iterator[None]:
    """Runs a registry that every engine trusts, and destroys it with all its images afterwards."""
    if not CERTIFICATE.exists():
        self_signed("registry", f"IP:{BRIDGE}")
    for host in HOSTS:
        for port in (PULL_PORT, PUSH_PORT):
            run("on", host, "install", "-D", CERTIFICATE, f"/etc/docker/certs.d/{BRIDGE}:{port}/ca.crt")
    listener = {"addr": f"{BRIDGE}:{PUSH_PORT}", "tls": {"certificate": str(CERTIFICATE), "key": str(KEY)}}
    settings = {"version": "0.1", "storage": {"filesystem": {"rootdirectory": str(STORAGE)}}, "http": listener}
    (BED / "registry.json").write_text(json.dumps(settings))
    with (BED / "registry.log").open("a") as log:
        backend = subprocess.Popen(["docker-registry", "serve", BED / "registry.json"], stdout=log, stderr=log)
    proxy = ThreadingHTTPServer((BRIDGE, PULL_PORT), Proxy)
    proxy.handle_error = lambda *_: None  # type: ignore[method-assign]
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(CERTIFICATE, KEY)
    proxy.socket = tls.wrap_socket(proxy.socket, server_side=True, do_handshake_on_connect=False)
    threading.Thread(target=proxy.serve_forever, daemon=True).start()
    try:
        probe = ["curl", "--silent", "--cacert", str(CERTIFICATE), f"https://{BRIDGE}:{PUSH_PORT}/v2/"]
        until("the registry to start", lambda: run_command(probe, 10).succeeded)
        yield
    finally:
        proxy.shutdown()
        proxy.server_close()
        backend.kill()
        backend.wait()
        shutil.rmtree(STORAGE, ignore_errors=True)


def push(name: str, text: str, padding: int = 0, shares_base: bool = False) -> str:
    """Publishes an image that serves `text` and its variable SETTING. No engine has it afterwards.

    Every engine has loaded the shared base, so the containerd store pulls an image on top of it incompletely.
    """
    docker = ("on", BUILDER, "docker")
    fill = f"printf %s {text} >/text; head -c {padding} /dev/urandom >/padding"
    serve = 'echo "$(cat /text)$SETTING" >/www/index.html; exec httpd -f -p 8080 -h /www'
    pushed = f"{BRIDGE}:{PUSH_PORT}/{name}"
    run(*docker, "run", "--name", "base", "--pull", "never", "--network", "none", IMAGE, "sh", "-c", fill)
    command = f"CMD {json.dumps(['sh', '-c', serve])}"
    if shares_base:
        run(*docker, "commit", "--change", command, "base", pushed)
    else:
        run("on", BUILDER, "sh", "-c", 'docker export base | docker import --change "$0" - "$1"', command, pushed)
    run(*docker, "rm", "base")
    run(*docker, "push", pushed)
    run(*docker, "rmi", pushed)
    return f"{ADDRESS}/{name}"


def push_for_another_platform(name: str) -> str:
    """Writes the archive itself, because `docker import` of Docker 20.10 ignores `--platform`."""
    docker = ("on", BUILDER, "docker")
    pushed = f"{BRIDGE}:{PUSH_PORT}/{name}"
    run("tar", "--create", "--file", "layer.tar", "registry.json")
    layer = hashlib.sha256((BED / "layer.tar").read_bytes()).hexdigest()
    settings = {
        "architecture": "s390x",
        "os": "linux",
        "config": {"Cmd": ["true"]},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{layer}"]},
    }
    manifest = [{"Config": "settings.json", "RepoTags": [pushed], "Layers": ["layer.tar"]}]
    (BED / "settings.json").write_text(json.dumps(settings))
    (BED / "manifest.json").write_text(json.dumps(manifest))
    run("tar", "--create", "--file", "foreign.tar", "manifest.json", "settings.json", "layer.tar")
    run(*docker, "load", "--input", BED / "foreign.tar")
    run(*docker, "push", pushed)
    run(*docker, "rmi", pushed)
    return f"{ADDRESS}/{name}"


def log_in(host: str) -> None:
    """Logs a host's Docker client in, with a file that the host's node does not read."""
    words = ("docker", "login", "--username", USER, "--password-stdin", ADDRESS)
    run("on", host, client_setting(), *words, stdin=behaviour.password)


def client_setting() -> str:
    return f"DOCKER_CONFIG={BED / 'docker-client'}"
