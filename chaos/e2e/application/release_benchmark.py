"""The gateway's throughput and the time of a healthy rollout, as ratios to the last release.

Each build runs a cluster of one host. Short rounds alternate between them, and each build goes first in half of the rounds.
"""

import argparse
import json
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from statistics import median, quantiles

from e2e.application.benchmark import PORTS, rate
from e2e.harness.bed import BED, enroll, run, self_signed
from e2e.harness.checks import exit_on_failure

HEALTH_CHECKS = {
    "without a health check": {"disable": True},
    "with a health check": {"test": "wget -qO- http://127.0.0.1:8080/", "interval": "1s"},
}


@dataclass(frozen=True)
class Cluster:
    host: str
    executable: str

    def quorate(self, *words: str | Path, stdin: str = "") -> str:
        return run("on", self.host, self.executable, *words, stdin=stdin)

    def roll_out(self, replicas: int, health_check: object) -> float:
        """Replaces every replica, and returns how many seconds `up` took."""
        service = {
            "image": "quorate-test/nginx:1",
            "pull_policy": "never",
            "expose": [8080],
            "environment": {"RELEASE": str(time.monotonic_ns())},
            "healthcheck": health_check,
            "deploy": {"replicas": replicas, "update_config": {"monitor": "1s"}},
            "x-quorate": {"routes": [{"path": "/", "tls": {"secret": "site", "allowHttp": True}}]},
        }
        file = BED / f"{self.host}.json"
        file.write_text(json.dumps({"name": "site", "services": {"web": service}}))
        began = time.monotonic()
        self.quorate("compose", "-f", file, "up", "--wait")
        return time.monotonic() - began

    def rate(self, scheme: str, connections: int, seconds: int) -> float:
        return rate(scheme, PORTS[scheme][0], connections, seconds, machine=self.host)


def compare(title: str, clusters: tuple[Cluster, Cluster], rounds: int, measure: Callable[[Cluster], float]) -> None:
    pairs = []
    for number in range(rounds):
        order = clusters if number % 2 == 0 else clusters[::-1]
        figures = {cluster: measure(cluster) for cluster in order}
        pairs.append([figures[cluster] for cluster in clusters])
    current, released = (median(figures) for figures in zip(*pairs, strict=True))
    low, middle, high = quantiles([ours / theirs for ours, theirs in pairs], method="inclusive")
    print(
        f"{title}: {current:.1f}, last release {released:.1f}, ratio {middle:.3f} (quartiles {low:.3f} and {high:.3f})",
        flush=True,
    )


def main() -> None:
    parser = argparse.ArgumentParser(prog="chaos/drill.sh release-bench", description=__doc__)
    parser.add_argument("released", help="the last release's executable; chaos/drill.sh passes it")
    parser.add_argument("--rounds", type=int, default=20, help="of throughput; at least 2")
    parser.add_argument("--rollouts", type=int, default=6, help="at least 2")
    parser.add_argument("--seconds", type=int, default=2)
    parser.add_argument("--connections", type=int, nargs="+", default=[16, 64])
    options = parser.parse_args()
    clusters = (Cluster("m1", "quorate"), Cluster("m2", options.released))
    certificate = self_signed("site", "DNS:site.test")
    for cluster in clusters:
        enroll(cluster.host, "init", executable=cluster.executable)
        cluster.quorate("secret", "create", "site", stdin=certificate)
        cluster.roll_out(1, HEALTH_CHECKS["without a health check"])
    for scheme in PORTS:
        for connections in options.connections:
            load = partial(Cluster.rate, scheme=scheme, connections=connections, seconds=options.seconds)
            compare(f"{scheme}, {connections} connections, requests/s", clusters, options.rounds, load)
    for title, health_check in HEALTH_CHECKS.items():
        roll_out = partial(Cluster.roll_out, replicas=3, health_check=health_check)
        for cluster in clusters:
            roll_out(cluster)
        compare(f"rollout of 3 replicas {title}, seconds", clusters, options.rollouts, roll_out)


if __name__ == "__main__":
    with exit_on_failure():
        main()
