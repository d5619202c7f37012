"""A node's CPU time per change of the network map, beside no other services and beside thousands."""

import argparse
import os
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from e2e.harness.bed import BED, until
from e2e.harness.checks import exit_on_failure, expect
from e2e.harness.cli import quorate
from e2e.network.benchmark import Api, has_backend

NODE = "n1"
# Changes are this far apart, so that none shares an update with the next.
PERIOD = 0.25
SUBMITTERS = 8


def submit(api: Api, name: str, network: str, constraint: str, replicas: int = 1) -> None:
    spec = {
        "name": name,
        "service": {"replicas": replicas},
        "containers": {"app": {"runtime": "RUNTIME_FAKE"}},
        "placement": {"constraints": [constraint]},
        "taskOptions": {"networks": [{"name": network}]},
    }
    api.call("JobService/ApplyJob", spec=spec)


def vip_of(api: Api, name: str) -> str:
    return str(api.call("NetworkService/GetService", name=name)["service"]["vip"])


def cpu_seconds() -> float:
    """Of the node's agent and network daemon, with the commands that they have run."""
    files = [BED / f"{NODE}.pid", BED / "hosts" / NODE / "var/lib/quorate/node/agent/network/lock"]
    stats = [Path(f"/proc/{int(file.read_text())}/stat").read_text().rpartition(")")[2].split() for file in files]
    return sum(int(ticks) for fields in stats for ticks in fields[11:15]) / os.sysconf("SC_CLK_TCK")


def join(api: Api, network: str) -> None:
    """Runs a task of the network on the node."""
    submit(api, f"local-{network}", network, f"node.name == {NODE}")
    quorate("job", "wait", f"local-{network}")


def measure(api: Api, network: str, changes: int) -> float:
    """Milliseconds of CPU for starting or stopping a task on another node, which includes the node's idle work."""
    name = f"remote-{network}"
    submit(api, name, network, f"node.name != {NODE}", replicas=0)
    vip = vip_of(api, name)
    # The node saves its map up to a second after a change.
    time.sleep(2)
    before = cpu_seconds()
    for replicas in [1, 0] * (changes // 2):
        began = time.monotonic()
        api.call("JobService/ScaleJob", name=name, replicas=replicas)
        while has_backend(NODE, vip) != bool(replicas):
            expect(time.monotonic() - began < 60, f"{NODE} never applied {name}={replicas}")
            time.sleep(0.01)
        time.sleep(max(0, began + PERIOD - time.monotonic()))
    return (cpu_seconds() - before) * 1000 / (changes // 2 * 2)


def fill(count: int) -> None:
    """Runs services of one task each in the default network, on the other nodes."""

    def submit_share(api: Api, first: int) -> None:
        for number in range(first, count, SUBMITTERS):
            submit(api, f"s{number}", "default", f"node.name != {NODE}")

    apis = [Api(f"submitter-{number}") for number in range(SUBMITTERS)]
    with ThreadPoolExecutor(SUBMITTERS) as pool:
        list(pool.map(submit_share, apis, range(SUBMITTERS)))
    for number in range(max(0, count - SUBMITTERS), count):
        quorate("job", "wait", f"s{number}")


def main() -> None:
    parser = argparse.ArgumentParser(prog="chaos/drill.sh network-map-bench", description=__doc__)
    parser.add_argument("--services", type=int, default=4000)
    parser.add_argument("--changes", type=int, default=100)
    arguments = parser.parse_args()
    expect(
        arguments.services >= 1 and arguments.changes >= 2, "--services must be at least 1, and --changes at least 2"
    )
    quorate("network", "create", "own")
    api = Api()
    join(api, "own")
    alone = measure(api, "own", arguments.changes)
    print(f"CPU of a node's agent, network daemon and their commands per change, {arguments.changes} changes")
    print(f"  no other services: {alone:.1f} ms", flush=True)

    def report(where: str, cost: float) -> None:
        print(f"  {arguments.services} services in {where}: {cost:.1f} ms, ratio {cost / alone:.2f}", flush=True)

    fill(arguments.services)
    api.connection.close()
    report("a network that the node does not use", measure(api, "own", arguments.changes))
    join(api, "default")
    vip = vip_of(api, "s0")
    until(f"{NODE} to have the services of its network", lambda: has_backend(NODE, vip))
    report("the network of its task", measure(api, "default", arguments.changes))


if __name__ == "__main__":
    with exit_on_failure():
        main()
