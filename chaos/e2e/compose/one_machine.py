"""Services that assume one machine, on the hosts m1, n1 and n2."""

import json
import shutil
from pathlib import Path
from typing import Any

from e2e.harness import engines
from e2e.harness.bed import BED, HOSTS, TIMEOUT, address, kill, run, start, until
from e2e.harness.checks import exit_on_failure, expect, expect_equal, passed
from e2e.harness.cli import attempt, quorate
from e2e.harness.commands import run_command

SOCKET = "/var/run/docker.sock"
# The hosts share /dev, but each has its own /run.
STICK = "/run/stick"


def service(command: str = "sleep 1d", **keys: object) -> dict[str, Any]:
    quick = {"update": {"minHealthy": "1s"}, "migrate": {"minHealthy": "1s"}}
    base = {"image": "quorate-test/busybox:1", "pull_policy": "never", "init": True, "x-quorate": quick}
    return {**base, "command": command, **keys}


def pinned(host: str, definition: dict[str, Any]) -> dict[str, Any]:
    definition["x-quorate"]["placement"] = {"constraints": [f"node.name == {host}"]}
    return definition


def with_socket(program: str) -> list[str]:
    """The mounts for the host's socket, and for a program of this machine as /PROGRAM."""
    path = Path(shutil.which(program) or program).resolve()
    libraries = [f"{name}:{name}:ro" for name in ("/lib", "/lib64") if Path(name).exists()]
    return [f"{SOCKET}:{SOCKET}", f"{path}:/{program}:ro", *libraries]


class Project:
    def __init__(self, name: str, **services: dict[str, Any]) -> None:
        self.name = name
        self.services = services
        self.file = BED / f"{name}.yaml"

    def compose(self, *words: str, fails: bool = False) -> str:
        self.file.write_text(json.dumps({"name": self.name, "services": self.services}))
        return quorate("compose", "-f", self.file, *words, fails=fails)

    def inside(self, name: str, script: str) -> str:
        """The output of a script in a service, or nothing if it fails."""
        return attempt("compose", "-f", str(self.file), "exec", "-T", name, "sh", "-c", script) or ""

    def hosts(self, *flags: str) -> list[str]:
        label = f"label=com.docker.compose.project={self.name}"
        return [host for host in HOSTS if run("on", host, "docker", "ps", "-q", "--filter", label, *flags)]

    def status(self) -> str:
        return quorate("compose", "ls", "-o", "json")


def check_companions() -> None:
    run("on", "n2", "mknod", STICK, "c", "1", "5")
    project = Project(
        "home",
        radio=service(devices=[f"{STICK}:/dev/ttyUSB0"], container_name="radio"),
        db=service("sh -c 'echo started; exec sleep 1d'", container_name="db"),
        tool=service(volumes=with_socket("curl")),
    )

    def finds_both() -> bool:
        urls = " ".join(f"http://localhost/containers/{name}/json" for name in ("radio", "db"))
        return project.inside("tool", f"/curl -s --unix-socket {SOCKET} {urls}").count('"Running":true') == 2

    for release in ("1", "2"):
        for definition in project.services.values():
            definition["environment"] = {"RELEASE": release}
        project.compose("up")
        expect_equal(f"the hosts that were tried up to release {release}", project.hosts("--all"), ["n2"])
        expect(finds_both(), f"the tool does not find release {release} by name")
    passed("a stack starts at its device, stays there, and hands its container names on")

    before = engines.containers()
    kill("n2")
    start("n2")
    until("a command in a named container", lambda: project.inside("db", "echo here"))
    expect("started" in project.compose("logs", "db"), "a named container has no log")
    engines.expect_untouched("the agent's restart", before)
    passed("a restarted agent adopts named containers")

    kill("n2")
    run("on", "n1", "mknod", STICK, "c", "1", "5")
    until("the stack to follow the device", lambda: "n1" in project.hosts() and finds_both())
    start("n2")
    until("the old containers to stop", lambda: project.hosts() == ["n1"])
    project.compose("down")
    until("the containers to be removed", lambda: not project.hosts("--all"))
    passed("after a node failure, the stack follows the device to another node")


def check_host_network() -> None:
    project = Project(
        "peers",
        server=service("httpd -f -p 127.0.0.1:8123 -h /www", network_mode="host"),
        client=service(network_mode="host"),
    )
    project.compose("up")
    for host in project.hosts():
        quorate("node", "drain", host)
        until("the peers to leave", lambda: len(project.hosts()) == 1)
        expect(host not in project.hosts(), "the drain left the peers on their node")
        quorate("node", "undrain", host)
    expect(project.inside("client", "wget -qO- 127.0.0.1:8123"), "the peers do not meet on localhost")
    pinned("n1", project.services["server"])
    pinned("n2", project.services["client"])
    project.compose("up")
    until("the status to report the split", lambda: "runs-apart" in project.status())
    project.compose("down")
    passed("host-network peers move together, and the status says when they cannot")


def response(host: str, site: str) -> str:
    curl = ["curl", "--noproxy", "*", "-s", "-m", "3", "-o", "/dev/null", "-w", "%{http_code}"]
    return run_command([*curl, "-H", f"Host: {site}", address(host)], TIMEOUT).stdout


def check_traefik() -> None:
    def site(name: str) -> dict[str, Any]:
        labels = {"traefik.enable": "true", f"traefik.http.routers.{name}.rule": f"Host(`{name}.test`)"}
        return service("httpd -f -p 80 -h /www", expose=[80], labels=labels)

    command = (
        "/traefik --global.checknewversion=false --global.sendanonymoususage=false"
        " --entrypoints.web.address=:80 --providers.docker.exposedbydefault=false"
    )
    proxy = service(command, ports=["80:80"], volumes=with_socket("traefik"))
    project = Project(
        "sites", proxy=pinned("m1", proxy), near=pinned("m1", site("near")), far=pinned("n1", site("far"))
    )
    project.compose("up")
    until("both sites", lambda: all(response(h, s) == "200" for h in HOSTS for s in ("near.test", "far.test")))
    expect("site-undiscovered" not in project.status(), "the status reports a site that responds")

    labels = project.services["far"]["labels"]
    labels["traefik.http.routers.far.middlewares"] = "office"
    labels["traefik.http.middlewares.office.ipallowlist.sourcerange"] = "192.0.2.0/24"
    expect("Traefik" in project.compose("up", "far", fails=True), "up does not say that Traefik has old labels")
    project.compose("up")
    until("the middleware to apply", lambda: response("n2", "far.test") == "403")

    before = engines.containers()
    labels["traefik.tcp.routers.far.rule"] = "HostSNI(`*`)"
    expect("publish the TCP" in project.compose("up", fails=True), "up does not name the change")
    engines.expect_untouched("a refused up", before)
    project.compose("down")
    passed("a stack's Traefik serves sites on any node, and up fails where it would not")


if __name__ == "__main__":
    with exit_on_failure():
        check_companions()
        check_host_network()
        check_traefik()
