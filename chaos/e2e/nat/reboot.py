"""One host loses its processes and its tmpfs, and comes back while the cluster has no quorum."""

import os
import signal

from e2e.harness.bed import BED, MANAGERS, TIMEOUT, address, has_exited, kill, self_signed, start, until
from e2e.harness.checks import expect, expect_equal, passed
from e2e.harness.commands import run_command
from e2e.harness.tasks import job
from e2e.nat.hosts import NODE_DIR, launch, quorate, shell

HOST = "m3"
OTHERS = [host for host in MANAGERS if host != HOST]
NODE = BED / "hosts" / HOST / NODE_DIR
SECRETS = NODE / "agent/kept-secrets"
KINDS = ("config", "secret")


def serves(scheme: str, kind: str) -> bool:
    """Whether the host's gateway returns the value that the service of this kind was given."""
    route = ("--noproxy", "*", "--connect-to", f"::{address(HOST)}:")
    return run_command(["curl", "-fskm3", *route, f"{scheme}://{kind}.test/value"], TIMEOUT).stdout == kind


def serves_all() -> bool:
    return serves("http", "config") and serves("https", "secret")


def deploy() -> None:
    quorate(HOST, "secret", "create", "tls", stdin=self_signed("site", "DNS:secret.test"))
    for kind in KINDS:
        quorate(HOST, kind, "create", "value", stdin=kind)
        tls = {"tls": {"secret": "tls"}} if kind == "secret" else {}
        fields = {
            f"{kind}s": [{"name": "value", "target": "/site/value"}],
            "ports": {"http": {"container": 8080}},
            "routes": [{"host": f"{kind}.test", **tls}],
        }
        quorate(HOST, "run", str(job(kind, HOST, ["/bin/httpd", "-f", "-p", "8080", "-h", "/site"], **fields)))
    until("both services", serves_all)


def reboot_alone() -> None:
    for host in MANAGERS:
        kill(host)
    network_daemon = int((NODE / "agent/network/lock").read_text())
    os.kill(network_daemon, signal.SIGKILL)
    until("the network daemon to exit", lambda: has_exited(network_daemon))
    shell(HOST, "docker kill $(docker ps -q)", "rm -r /run/quorate-secrets-0")
    launch(HOST, "node", "run")


def by_default() -> None:
    reboot_alone()
    until("the service with a config", lambda: serves("http", "config"))
    expect(not SECRETS.exists() and not serves("https", "secret"), "secrets were kept without the setting")
    start(*OTHERS)
    until("both services", serves_all)
    passed("a service with a config returns alone, and one with a secret when the managers do")


def with_kept_secrets() -> None:
    started = "docker inspect -f '{{.State.StartedAt}}' $(docker ps -q)"
    before = shell(HOST, started)
    settings = NODE / "agent.toml"
    settings.write_text("keep_secrets = true\n" + settings.read_text())
    kill(HOST)
    start(HOST)
    until("the copies", lambda: (SECRETS / "gateway").exists() and any(SECRETS.glob("[0-9]*")))
    expect_equal("the containers' start times", shell(HOST, started), before)
    reboot_alone()
    until("both services", serves_all)
    passed("keep_secrets covers a running task, which then returns alone with HTTPS")


def removal() -> None:
    start(*OTHERS)
    quorate(HOST, "stop", "secret", "--purge", "--yes")
    until("the copies to go", lambda: [path.name for path in SECRETS.iterdir()] == ["keyring"])
    quorate(HOST, "cluster", "leave", "--force", "--yes")
    expect_equal("the copies after leaving", list(NODE.rglob("kept-*")), [])
    passed("copies go with their job, and with the node")
