"""The faults of the soak. Each is healed before the next, and none restarts m1 or n1."""

import signal
import time
from collections import Counter

from e2e.harness.cluster import until
from e2e.harness.local_cluster import LocalCluster


def lead(cluster: LocalCluster, name: str) -> None:
    def leads() -> bool:
        cluster.attempt(f"cluster transfer-leader {name}")
        return cluster.leader() == name

    until(f"{name} to lead", leads, 120)


def kill_leader(cluster: LocalCluster, number: int) -> None:
    name = f"m{number}"
    lead(cluster, name)
    cluster.kill(name)
    lead(cluster, "m1")
    cluster.restart(name)


def kill_agent(cluster: LocalCluster, number: int) -> None:
    name = f"n{number}"
    cluster.kill(name)
    cluster.wait_node(name, "down")
    cluster.restart(name)
    cluster.wait_node(name)


def pause_leader(cluster: LocalCluster, _number: int) -> None:
    process = cluster.processes[cluster.leader()]
    process.send_signal(signal.SIGSTOP)
    # Longer than an election takes.
    time.sleep(6)
    process.send_signal(signal.SIGCONT)
    lead(cluster, "m1")


def pause_agent(cluster: LocalCluster, number: int) -> None:
    name = f"n{number}"
    cluster.processes[name].send_signal(signal.SIGSTOP)
    cluster.wait_node(name, "down")
    cluster.processes[name].send_signal(signal.SIGCONT)
    cluster.wait_node(name)


def drain(cluster: LocalCluster, number: int) -> None:
    cluster.run(f"node drain n{number} --deadline 30s --yes")
    cluster.run(f"node undrain n{number}")


FAULTS = (kill_leader, kill_agent, pause_leader, pause_agent, drain)


def inject(cluster: LocalCluster, counts: Counter[str], turn: int) -> None:
    exited = [name for name, process in cluster.processes.items() if process.poll() is not None]
    assert not exited, f"exited without being killed: {exited}"
    fault = FAULTS[turn % len(FAULTS)]
    fault(cluster, 2 + turn % 2)
    counts[fault.__name__.replace("_", " ")] += 1
