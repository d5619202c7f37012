"""Times the survival checks of 20 nodes and 500 tasks, and the repair of a lost node with and without checks running."""

import argparse
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from functools import partial
from pathlib import Path
from statistics import median

from e2e.harness.checks import expect
from e2e.harness.cluster import LISTENERS, Cluster, temporary, until
from e2e.harness.wait import Wait
from e2e.status_benchmark import deploy, milliseconds

NODES = 20
STACKS = 20
SERVICES = 5
REPLICAS = 5
CHECKERS = 2


def start(cluster: Cluster) -> None:
    cluster.env |= {f"QUORATE_MANAGER_{key.upper()}__LISTEN": cluster.address("m1", key) for key in LISTENERS}
    cluster.env["QUORATE_MANAGERS"] = cluster.address("m1")
    cluster.spawn("m1", "manager run --name m1 --data-dir m1")
    # Each node is a process, so that it can be killed alone.
    for number in range(NODES):
        agents = cluster.address("m1", "agents")
        cluster.spawn(f"n{number}", f"agent fleet --count 1 --prefix n{number}- --managers {agents}")
    until("the nodes", lambda: len(cluster.attempt("node ls -q").stdout.split()) == NODES)


def repair_seconds(cluster: Cluster, process: str) -> float:
    """From when the node is marked down until its last replacement runs, by the cluster's own records."""
    before = cluster.json("ps")["tasks"]
    known = {task["id"] for task in before}
    lost = [task for task in before if task["node"].startswith(f"{process}-")]
    expect(len(lost) > 0, f"{process} runs no task")
    cluster.kill(process)

    def starts() -> list[str] | None:
        new = [task for task in cluster.json("ps")["tasks"] if task["id"] not in known]
        times = [task["runningSince"] for task in new if task.get("runningSince")]
        return times if len(times) >= len(lost) else None

    # Polling more often would itself be load.
    repaired = max(map(datetime.fromisoformat, Wait(120).until("the replacements", starts, interval=7)))
    node = next(node for node in cluster.json("node ls")["nodes"] if node["name"] == lost[0]["node"])
    return (repaired - datetime.fromisoformat(node["statusTime"])).total_seconds()


def repair_under_checks(cluster: Cluster, process: str) -> float:
    done = threading.Event()

    def keep_checking() -> None:
        while not done.is_set():
            result = cluster.attempt("cluster check -o json")
            expect("SURVIVAL_VERDICT" in result.stdout, f"a check has failed: {result.stderr}")

    with ThreadPoolExecutor(CHECKERS) as pool:
        checkers = [pool.submit(keep_checking) for _ in range(CHECKERS)]
        try:
            seconds = repair_seconds(cluster, process)
        finally:
            done.set()
        for checker in checkers:
            checker.result()
    return seconds


def main() -> None:
    parser = argparse.ArgumentParser(prog="chaos/drill.sh check-bench", description=__doc__)
    parser.add_argument("--quorate", type=Path, required=True)
    parser.add_argument("--repairs", type=int, choices=range(1, 6), default=3, help="with checks, and without")
    args = parser.parse_args()
    with temporary(args.quorate) as cluster:
        start(cluster)
        jobs = {f"s{stack}-{service}": f"s{stack}" for stack in range(STACKS) for service in range(SERVICES)}
        deploy(cluster, jobs, REPLICAS)
        print(f"{NODES} nodes, {len(jobs) * REPLICAS} tasks; medians")
        for line in ("compose -p s0 ps", "compose -p s0 check", "cluster check"):
            print(f"{line:28}{milliseconds(partial(cluster.run, line), 9):8.0f} ms", flush=True)
        idle = []
        checked = []
        for number in range(args.repairs):
            idle.append(repair_seconds(cluster, f"n{2 * number}"))
            checked.append(repair_under_checks(cluster, f"n{2 * number + 1}"))
        print(f"{'repair':28}{1000 * median(idle):8.0f} ms")
        print(f"{'repair during checks':28}{1000 * median(checked):8.0f} ms")


if __name__ == "__main__":
    main()
