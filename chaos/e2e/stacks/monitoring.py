"""Prometheus and HAProxy, which must each find every replica of a service. A record is the samples of a moment."""

import csv
import re
import time
from typing import Any
from urllib.parse import urlencode

from e2e.harness.checks import expect, expect_equal
from e2e.stacks.checks import request
from e2e.stacks.project import Project
from e2e.stacks.stack import Edit, Scaling, Service, Stack

HAPROXY_PORT = 18081
PROMETHEUS_PORT = 19090
# The scrape jobs, and the backends and their paths: by the service's name, and by PROJECT-SERVICE-N.
DISCOVERIES = ("by-service", "by-number")
RECENT_SAMPLES = "replica[3s]"

# The job, the replica's host name and the time.
Sample = tuple[str, str, float]


class Monitoring(Stack):
    edit = Edit("prometheus/prometheus.yml", ("prometheus",), old="first-edition", new="second-edition")
    scaling = Scaling("app", (4, 3))
    crashed = ("prometheus", "app")
    drained = ("app", "prometheus")

    def __init__(self, project: Project) -> None:
        super().__init__(project)
        self.prometheus = project.addresses(PROMETHEUS_PORT)[-1]
        self.moments: dict[str, tuple[float, set[Sample]]] = {}

    def services(self) -> dict[str, Service]:
        return {
            "app": Service(replicas=3, has_data=False),
            "haproxy": Service(has_data=False, is_updated=False),
            "prometheus": Service(),
        }

    def query(self, expression: str, moment: float) -> list[dict[str, Any]]:
        path = f"/api/v1/query?{urlencode({'query': expression, 'time': moment})}"
        return list(request(self.prometheus, path).json()["data"]["result"])

    def samples(self, moment: float) -> set[Sample]:
        return {
            (series["metric"]["job"], series["metric"]["host"], at)
            for series in self.query(RECENT_SAMPLES, moment)
            for at, _ in series["values"]
        }

    def check(self) -> None:
        replicas = sorted(self.project.execute(one, "hostname").strip() for one in self.project.containers("app"))
        for discovery in DISCOVERIES:
            self.check_prometheus(discovery, replicas)
            self.check_haproxy(discovery, replicas)

    def check_prometheus(self, job: str, replicas: list[str]) -> None:
        targets = [series["metric"] for series in self.query(RECENT_SAMPLES, time.time())]
        scraped = [target for target in targets if target["job"] == job]
        expect_equal(f"the replicas that Prometheus scrapes {job}", sorted(one["host"] for one in scraped), replicas)
        # One address that leads to each replica in turn would pass the check above.
        expect_equal(f"Prometheus's number of targets {job}", len({one["instance"] for one in scraped}), len(replicas))

    def check_haproxy(self, backend: str, replicas: list[str]) -> None:
        addresses = self.project.addresses(HAPROXY_PORT)
        rows = csv.DictReader(request(addresses[0], "/stats;csv").text.splitlines())
        servers = [row for row in rows if row["# pxname"] == backend and row["svname"] != "BACKEND"]
        expect_equal(
            f"HAProxy's number of servers {backend}", sum(row["status"] == "UP" for row in servers), len(replicas)
        )
        for address in addresses:
            answers = {request(address, f"/{backend}").text for _ in range(2 * len(replicas))}
            expect_equal(f"the replicas that answer at {address}/{backend}", sorted(answers), replicas)

    def settings(self) -> set[str]:
        return set(re.findall(r"\w+-edition", request(self.prometheus, "/api/v1/status/config").text))

    def write(self, record: str) -> None:
        moment = time.time()
        samples = self.samples(moment)
        expect(samples, "Prometheus has no recent samples")
        self.moments[record] = (moment, samples)

    def read(self) -> dict[str, list[str]]:
        # A scrape that was under way at the moment adds to its samples.
        kept = [record for record, (moment, samples) in self.moments.items() if samples <= self.samples(moment)]
        return {"Prometheus": kept}
