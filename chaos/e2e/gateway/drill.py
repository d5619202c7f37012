"""Real Traefik and the gateway serve the same containers by the same labels, and must give the same status and headers."""

import json
import secrets
from pathlib import Path
from urllib.request import urlopen

from e2e.gateway import protocols
from e2e.gateway.cases import CASES, USERS, Case, login, service_labels
from e2e.gateway.client import send
from e2e.gateway.traefik import traefik
from e2e.harness.checks import exit_on_failure, expect, expect_equal, passed
from e2e.harness.local_cluster import LocalCluster, job_file, local_cluster
from e2e.harness.wait import Wait

APP = Path(__file__).with_name("app.py").read_text()
BALANCER = "127.0.0.7"
until = Wait(120, tolerated=(OSError,)).until


def compose_file(project: str, home: Path) -> str:
    def service(name: str, labels: dict[str, str]) -> dict[str, object]:
        return {
            "image": "quorate-test/web:1",
            "pull_policy": "never",
            "command": ["python3", "-c", APP, "9091" if name == "auth" else "8080"],
            "stop_signal": "SIGKILL",
            "scale": 2 if name == "sticky" else 1,
            "labels": labels,
        }

    services = {name: service(name, labels) for name, labels in service_labels().items()}
    services |= protocols.prepare(home)
    settings = {"serversTransports": protocols.TRANSPORTS}
    return json.dumps({"name": project, "x-quorate": settings, "services": services}, indent=2)


def until_status(port: int, case: Case) -> None:
    until(f"{case.url} to respond with {case.status}", lambda: send(port, case).status == case.status)


def until_serving(port: int) -> None:
    until_status(port, Case(200, "basic.test/", login("sha:test")))
    until_status(port, Case(302, "sso.test/"))
    until_status(port, Case(200, "quirky.test/"))
    until_status(port, Case(200, "lax.test/"))
    until(
        "both replicas",
        lambda: len({send(port, Case(200, "sticky.test/")).header("x-task") for _ in range(4)} - {""}) == 2,
    )


def compare(gateway: int, peer: int) -> None:
    differences = []
    for case in CASES:
        ours = send(gateway, case)
        theirs = send(peer, case)
        lines = [f"  only the gateway: {fact}" for fact in sorted(ours.comparable() - theirs.comparable())]
        lines += [f"  only Traefik: {fact}" for fact in sorted(theirs.comparable() - ours.comparable())]
        if lines or ours.status != case.status:
            differences += [f"{case}: {ours.status}", *lines]
    expect(not differences, "\n".join(["the proxies differ:", *differences]))
    passed(f"{len(CASES)} requests get the same status and headers, and reach the task alike")
    for port in (gateway, peer):
        first = send(port, Case(200, "sticky.test/"))
        again = Case(200, "sticky.test/", {"Cookie": first.header("set-cookie").split(";")[0]})
        expect_equal("tasks", {send(port, again).header("x-task") for _ in range(6)}, {first.header("x-task")})
    passed("a cookie keeps its task")


def observe(cluster: LocalCluster, gateway: int) -> None:
    behind_balancer = Case(200, "allow.test/balanced?token=1", source=BALANCER)
    for client, status in (("198.51.100.1", 403), ("192.0.2.1", 200)):
        header = f"PROXY TCP4 {client} 192.0.2.9 4711 80\r\n".encode()
        expect_equal(f"the status for {client}", send(gateway, behind_balancer, header).status, status)

    def logged() -> list[tuple[str, int]]:
        entries = map(json.loads, (cluster.home / "access.log").read_text().split("\n")[:-1])
        return sorted((entry["client"], entry["status"]) for entry in entries if entry["path"] == "/balanced")

    until("the access log", lambda: logged() == [("192.0.2.1", 200), ("198.51.100.1", 403)])

    def has_series() -> bool:
        with urlopen(f"http://{cluster.address('n1', 'agent')}/metrics", timeout=60) as response:
            return b'host="allow.test",path="/",code="4xx"} 2\n' in response.read()

    until("the route's metrics", has_series)
    passed("a balancer names its client, and the access log and the metrics have the requests")


def change_users(cluster: LocalCluster, gateway: int) -> None:
    routes = {one["route"]["host"]: one["route"] for one in cluster.json("gateway routes")["routes"]}
    secret = routes["basic.test"]["rules"][0]["basicAuth"]["secret"]
    expect("$apr1$" not in json.dumps(routes), "the routes show a password hash")
    cluster.refused(f"secret rotate {secret}", 5, "entry 1", "htpasswd", stdin="apr:test")
    cluster.run(f"secret rotate {secret}", USERS.split(",")[0])
    until_status(gateway, Case(401, "basic.test/", login("sha:test")))
    until_status(gateway, Case(200, "basic.test/", login("apr:test")))
    passed("a malformed hash is refused, and a removed user loses access")


def lose_authenticator(cluster: LocalCluster, gateway: int, project: str) -> None:
    cluster.run(f"job scale {project}-auth=0")
    until_status(gateway, Case(503, "sso.test/", {"Cookie": "login=ann"}))
    listed = cluster.run("gateway routes")
    expect(f"the authentication service {project}-auth has no ready task" in listed, listed)
    passed("without its authentication service a route is closed, and `gateway routes` says why")


def keep_hosts_apart(cluster: LocalCluster, gateway: int) -> None:
    def routed(**route: str) -> str:
        return job_file("guest", namespace="other", replicas=0, routes=[{**route, "rules": [{"respond": 202}]}])

    cluster.refused("run -", 5, "taken by a route of namespace", stdin=routed(host="*.deep.test", hostPattern="^x"))
    cluster.run("run -", routed(hostPattern=".+"))
    until_status(gateway, Case(202, "unknown.test/"))
    for case in (Case(200, "a.b.deep.test/"), Case(404, "a1.two.test/")):
        expect_equal(f"the status of {case.url}", send(gateway, case).status, case.status)
    passed("a pattern takes no host of another namespace")


def run(cluster: LocalCluster, project: str) -> None:
    gateway = cluster.port("gateway", "http")
    peer = cluster.port("traefik", "http")
    up = cluster.attempt("compose up --detach --strict")
    expect(up.returncode == 0, up.stderr)
    until_serving(gateway)
    with traefik(project, peer, cluster.home / "traefik.log", protocols.TRAEFIK_FLAG):
        until_serving(peer)
        compare(gateway, peer)
        protocols.compare(protocols.Proxy(gateway, cluster.home), protocols.Proxy(peer, cluster.home))
    until("the report of failing TLS", lambda: "TLS with its tasks fails" in cluster.run("gateway routes"))
    observe(cluster, gateway)
    tasks = {task["id"] for task in cluster.running()}
    cluster.run("compose up --detach")
    change_users(cluster, gateway)
    expect_equal("the tasks after applying the file again", {task["id"] for task in cluster.running()}, tasks)
    lose_authenticator(cluster, gateway, project)
    keep_hosts_apart(cluster, gateway)


def main() -> None:
    project = f"rules-{secrets.token_hex(3)}"
    with local_cluster(settings={"nodes.lease": "60s"}) as cluster:
        settings = {"network.access_log": cluster.home / "access.log", "network.proxy_protocol": BALANCER}
        cluster.add_agent("n1", runtime="docker", settings=settings)
        ports = f"--http-port {cluster.port('gateway', 'http')} --https-port {cluster.port('gateway', 'https')}"
        cluster.run(f"network configure --mode bridge {ports}")
        (cluster.home / "compose.yaml").write_text(compose_file(project, cluster.home))
        try:
            run(cluster, project)
        finally:
            cluster.attempt("compose down --yes")


if __name__ == "__main__":
    with exit_on_failure():
        main()
