"""A site that visitors cannot reach says so in every command and to a webhook, and a bad label takes none down."""

import json
import os
import signal
from pathlib import Path

from e2e.harness.bed import BED, HOSTS, OUTSIDE, TIMEOUT, address, spawn, until
from e2e.harness.checks import exit_on_failure, expect, expect_equal, passed
from e2e.harness.cli import cli, document, quorate
from e2e.harness.commands import run_command
from e2e.harness.knot import Knot
from e2e.notifications.receiver import Receiver

IMAGE = "quorate-test/busybox:1"
SERVER = ["httpd", "-f", "-p", "8080", "-h", "/www"]
FLOATING = "10.0.0.100"
PROJECT = BED / "compose.json"
ROUTER = {"traefik.http.routers.web.rule": "Host(`shop.test`)"}
STACK_VIEWS = ("status", "status shop-web", "compose -p shop ps", "gateway routes")
JOB_VIEWS = ("status", "status blog", "gateway routes")


def output(command: str, stdin: str = "") -> str:
    return run_command([*cli(), *command.split()], TIMEOUT, stdin=stdin).output


def all_say(text: str, commands: tuple[str, ...]) -> None:
    until(f"the routes to say {text!r}", lambda: text in output("gateway routes"))
    for command in commands:
        shown = output(command)
        expect(text in shown, f"{command} does not say {text!r}:\n{shown}")


def announced(receiver: Receiver, status: str, kind: str, subject: str, text: str = "") -> None:
    until(
        f"{status} {kind} of {subject}",
        lambda: any(text in event["message"] for event in receiver.matching(status, kind, subject)),
    )


def serves(host: str, site: str = "shop.test") -> bool:
    request = ["curl", "--fail", "--noproxy", "*", "--max-time", "2", "--header", f"Host: {site}"]
    return run_command([*request, f"http://{address(host)}/"], TIMEOUT).succeeded


def up(labels: dict[str, str], status: int = 0, says: str = "") -> None:
    web = {"image": IMAGE, "pull_policy": "never", "init": True, "command": SERVER, "expose": [8080], "labels": labels}
    settings = {"update": {"minHealthy": "1s"}, "placement": {"constraints": ["node.name == m1"]}}
    PROJECT.write_text(json.dumps({"name": "shop", "services": {"web": web}, "x-quorate": settings}))
    done = run_command([*cli(), "compose", "-f", PROJECT, "up"], TIMEOUT)
    expect(done.status == status and says in done.output, f"up exited with {done.status}:\n{done.output}")


def taken_port(receiver: Receiver) -> None:
    empty = BED / "empty"
    empty.mkdir()
    others = {host: spawn(host, "other", "python3", "-m", "http.server", "-d", empty, "80") for host in HOSTS}
    until("other programs to listen", lambda: all(serves(host) for host in HOSTS))
    up(ROUTER, 4, "gateway port 80")
    all_say("not open on m1, n1", STACK_VIEWS)
    announced(receiver, "firing", "gateway-failed", "node n1", "port 80")
    os.kill(others["m1"], signal.SIGTERM)
    all_say("not open on n1", STACK_VIEWS)
    os.kill(others["n1"], signal.SIGTERM)
    announced(receiver, "resolved", "gateway-failed", "node n1")
    expect(all(serves(host) for host in HOSTS), "the alert was resolved, but the site is not served")
    passed("a taken port fails `up`, and is shown and announced until it is free")


def break_daemon(host: str) -> Path:
    """Kills a host's network daemon. No other can start until the returned directory, in place of its lock, is gone."""
    lock = next((BED / "hosts" / host / "var/lib/quorate").glob("**/network/lock"))
    daemon = int(lock.read_text())
    lock.unlink()
    lock.mkdir()
    os.kill(daemon, signal.SIGKILL)
    return lock


def dead_daemon(receiver: Receiver) -> None:
    lock = break_daemon("n1")
    all_say("cannot start the network daemon", STACK_VIEWS)
    announced(receiver, "firing", "gateway-failed", "node n1", "network daemon")
    lock.rmdir()
    until("the site to recover", lambda: serves("n1") and "is healthy" in output("status --stack shop"))
    passed("a network daemon that cannot start is shown and announced")


def address_without_holder(receiver: Receiver) -> None:
    subject = f"floating address {FLOATING}"
    quorate("gateway", "address", "add", FLOATING)
    locks = [break_daemon(host) for host in HOSTS]
    all_say(subject, STACK_VIEWS)
    announced(receiver, "firing", "gateway-failed", subject, "no node holds it")
    for lock in locks:
        lock.rmdir()
    announced(receiver, "resolved", "gateway-failed", subject)
    passed("a floating address that no node holds is shown and announced")


def no_records() -> None:
    knot = Knot("example.test")
    knot.update("add taken 60 A 192.0.2.1")
    provider = "--provider", "rfc2136", "--credentials", knot.credentials
    quorate("gateway", "dns", "set", knot.zone, *provider, "--grant", "default")
    up({"traefik.http.routers.web.rule": "Host(`taken.example.test`)"}, 4, "--take-over")
    knot.stop()
    up({"traefik.http.routers.web.rule": "Host(`new.example.test`)"}, says="DNS records")
    all_say("DNS records cannot be created", STACK_VIEWS)
    passed("someone else's DNS record fails `up`, and records that cannot be written are shown")


def bad_label() -> None:
    version = document("job", "inspect", "shop-web")["job"]["version"]
    up(ROUTER | {"traefik.http.routers.web.middlewares": "headers@file"}, 5, "live route shop.test")
    up({"traefik.http.routers.web.rule": "Host(`${UNSET_DOMAIN}`)"}, 5, "live route shop.test")
    expect_equal("the version", document("job", "inspect", "shop-web")["job"]["version"], version)
    expect(serves("m1"), "a refused change took the site down")
    up({})
    until("the route to be removed", lambda: not serves("m1"))
    passed("a label that would drop a live route is refused; deleting the labels removes it")


def no_certificate(receiver: Receiver) -> None:
    up(ROUTER | {"traefik.http.routers.web.tls.certresolver": "le"}, says="quorate gateway acme")
    all_say("host shop.test: it has no certificate", STACK_VIEWS)
    job = {
        "apiVersion": "quorate/v1",
        "name": "blog",
        "image": IMAGE,
        "imagePull": "never",
        "command": SERVER,
        "ports": {"http": 8080},
        "routes": [{"host": "blog.test", "tls": {"acme": True}}],
    }
    shown = output("run -", json.dumps(job))
    expect("ACME is off" in shown, f"run does not warn:\n{shown}")
    all_say("host blog.test: it has no certificate, because ACME is off", JOB_VIEWS)
    announced(receiver, "firing", "site-unhealthy", "job blog", "ACME is off")

    # Nothing listens there, so no account can be registered.
    quorate("gateway", "acme", "https://127.0.0.1:9/directory")
    all_say("host blog.test: it has no certificate: ", JOB_VIEWS)
    announced(receiver, "firing", "site-unhealthy", "job blog", "it has no certificate: ")
    announced(receiver, "firing", "stack-unhealthy", "stack shop", "it has no certificate")
    passed("a missing authority and a failed first order are shown and announced, in a stack and outside")


def main() -> None:
    receiver = Receiver(host=OUTSIDE)
    quorate("notify", "set", "ops", receiver.url, "--group-wait", "1s")
    taken_port(receiver)
    dead_daemon(receiver)
    address_without_holder(receiver)
    bad_label()
    no_records()
    no_certificate(receiver)


if __name__ == "__main__":
    with exit_on_failure():
        main()
