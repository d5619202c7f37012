"""Times the status of one stack beside few and many others in its namespace, and that of a stack with a huge job."""

import argparse
import json
import time
from collections.abc import Callable
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from statistics import median

from e2e.harness.checks import expect
from e2e.harness.cluster import LISTENERS, Cluster, temporary, until

NODES = 50
SERVICES = 20
FEW = 10
JOBS_PER_FILE = 100


def start(cluster: Cluster) -> None:
    cluster.env |= {f"QUORATE_MANAGER_{key.upper()}__LISTEN": cluster.address("m1", key) for key in LISTENERS}
    cluster.env["QUORATE_MANAGER_NODES__LEASE"] = "60s"
    cluster.spawn("m1", "manager run --name m1 --data-dir m1")
    cluster.spawn("fleet", f"agent fleet --count {NODES} --managers {cluster.address('m1', 'agents')}")
    cluster.env["QUORATE_MANAGERS"] = cluster.address("m1")
    until("the nodes", lambda: len(cluster.attempt("node ls -q").stdout.split()) == NODES)


def deploy(cluster: Cluster, stacks_by_job: dict[str, str], replicas: int = 1) -> None:
    common = f"apiVersion: quorate/v1\nruntime: fake\nimage: app:1\nreplicas: {replicas}\n"
    files = [f"{common}name: {job}\nstack: {stack}\n" for job, stack in stacks_by_job.items()]
    for first in range(0, len(files), JOBS_PER_FILE):
        cluster.run("run - -d", "---\n".join(files[first : first + JOBS_PER_FILE]))
    until("the stacks", lambda: all(one["health"] == "healthy" for one in cluster.json("compose ls")["stacks"]), 300)


def milliseconds(work: Callable[[], object], runs: int) -> float:
    times = []
    for _ in range(runs):
        began = time.monotonic()
        work()
        times.append(time.monotonic() - began)
    return 1000 * median(times)


def measure(cluster: Cluster, title: str, stack: str) -> None:
    with closing(HTTPConnection(cluster.address("m1"), timeout=30)) as connection:

        def get_stack() -> bytes:
            path = "/api/quorate.api.v1.StackService/GetStack"
            connection.request("POST", path, json.dumps({"name": stack}).encode(), {"Content-Type": "application/json"})
            body = connection.getresponse().read()
            expect(b"STACK_HEALTH_HEALTHY" in body, f"stack {stack} is not healthy: {body!r}")
            return body

        size = len(get_stack())
        call = milliseconds(get_stack, 200)
    command = milliseconds(lambda: cluster.run(f"compose -p {stack} ps"), 20)
    print(f"{title:36}{call:9.2f} ms{size:9} B{command:10.1f} ms", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(prog="chaos/drill.sh status-bench", description=__doc__)
    parser.add_argument("--quorate", type=Path, required=True)
    parser.add_argument("--stacks", type=int, default=1000, help="the larger number of other stacks")
    parser.add_argument("--replicas", type=int, default=5000, help="of the huge job")
    args = parser.parse_args()
    with temporary(args.quorate) as cluster:
        start(cluster)
        deploy(cluster, {f"shop-{number}": "shop" for number in range(SERVICES)})
        print(f"{'median':36}{'GetStack':>12}{'response':>11}{'compose ps':>13}")
        for others in (FEW, args.stacks):
            deploy(cluster, {f"other-{number}": f"other-{number}" for number in range(others)})
            measure(cluster, f"{SERVICES} services beside {others} stacks", "shop")
        deploy(cluster, {"huge": "huge"}, args.replicas)
        measure(cluster, f"1 service of {args.replicas} replicas", "huge")


if __name__ == "__main__":
    main()
