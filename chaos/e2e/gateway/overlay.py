"""Authentication through the network daemons of two hosts, one of which runs no task and shares no network with any."""

import json
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Event

from e2e.gateway.cases import USERS
from e2e.harness.bed import HOSTS, address, kill, run, start, until
from e2e.harness.checks import exit_on_failure, expect, expect_equal, passed
from e2e.harness.cli import quorate

APP = Path(__file__).with_name("app.py").read_text()
LOGGED_IN = "--cookie", "login=ann"
PASSWORD = "--user", "bcrypt:test"
ROUTES = [
    {"host": "sso.test", "rules": [{"forwardAuth": {"url": "http://auth:9091/", "responseHeaders": ["Remote-User"]}}]},
    {"host": "basic.test", "rules": [{"basicAuth": "staff"}, {"rewrite": {"match": "^/v1/(.*)", "to": "/v2/$1"}}]},
]


def deploy(name: str, port: int, **fields: object) -> None:
    job = {
        "apiVersion": "quorate/v1",
        "name": name,
        "image": "quorate-test/web:1",
        "imagePull": "never",
        "command": ["python3", "-c", APP, str(port)],
        "placement": {"constraints": ["node.name == m1"]},
        "update": {"minHealthy": "1s"},
    }
    quorate("run", "-", stdin=json.dumps(job | fields))


def head(host: str, site: str, *flags: str) -> str:
    url = f"http://{address(host)}/v1/a"
    return run(
        "curl", "--silent", "--dump-header", "-", "--output", "/dev/null", "--header", f"Host: {site}", *flags, url
    )


def until_everywhere(status: int, site: str, *flags: str) -> None:
    until(f"{site} to respond with {status}", lambda: all(f" {status} " in head(host, site, *flags) for host in HOSTS))


def change_limit() -> None:
    many = [word for number in range(30) for word in ("--header", f"X-{number}: 1")]
    until_everywhere(401, "basic.test", *many)
    applied = Event()

    def keep_requesting() -> None:
        while not applied.is_set():
            expect_equal("the status during the change", head("m1", "basic.test").split()[1], "401")

    with ThreadPoolExecutor(1) as pool:
        requests = pool.submit(keep_requesting)
        try:
            kill("m1")
            start("m1", environment={"QUORATE_AGENT_NETWORK__MAX_HEADER_FIELDS": "20"})
            until("the new limit", lambda: " 431 " in head("m1", "basic.test", *many))
        finally:
            applied.set()
    requests.result()
    passed("a limit changes without failing a request")


def main() -> None:
    quorate("secret", "create", "staff", stdin=USERS.replace(",", "\n"))
    deploy("auth", 9091, namespace="other")
    deploy("web", 8080, ports={"http": 8080}, routes=ROUTES)
    until_everywhere(200, "basic.test", *PASSWORD)
    until_everywhere(503, "sso.test", *LOGGED_IN)
    listed = quorate("gateway", "routes")
    expect("auth is not a job of this namespace" in listed, listed)
    passed("a job of another namespace does not authenticate, and the deployment does not wait")

    deploy("auth", 9091)
    until_everywhere(200, "sso.test", *LOGGED_IN)
    passed("every gateway finds an authentication service that starts later")

    kill("m1")
    for host in HOSTS:
        expect('"remote-user": "ann"' in head(host, "sso.test", *LOGGED_IN), f"{host} sent no identity")
        expect('"target": "/v2/a"' in head(host, "basic.test", *PASSWORD), f"{host} did not rewrite the path")
        expect_equal(
            "the statuses", [head(host, site).split()[1] for site in ("sso.test", "basic.test")], ["302", "401"]
        )
    passed("the rules hold without a manager")

    start("m1")
    series = 'quorate_gateway_requests_total{namespace="default",job_name="web",host="sso.test",path="/",code="3xx"} 1'
    scrape = "curl", "--silent", "http://127.0.0.1:7481/metrics"
    until("the metrics", lambda: all(series in run("on", host, *scrape) for host in HOSTS))
    passed("each agent exports the totals of its daemon")
    change_limit()


if __name__ == "__main__":
    with exit_on_failure():
        main()
