"""The memory and CPU that a machine spends on a stack that receives no requests."""

import time
from collections.abc import Iterator

from e2e.harness.bed import HOSTS
from e2e.harness.checks import expect_equal
from e2e.peers.endpoints import engine
from e2e.peers.processes import Process, cpu_seconds, pss_bytes, snapshot
from e2e.peers.results import Plan, Sample
from e2e.peers.serving import Observer
from e2e.peers.systems import System, eventually


def containers() -> set[str]:
    return {container["Id"] for host in HOSTS for container in engine(host, "GET", "/containers/json")}


def groups(processes: list[Process]) -> dict[str, list[Process]]:
    found = {"total": processes, "engine": [process for process in processes if process.is_engine]}
    for process in processes:
        found.setdefault(process.name, []).append(process)
    return found


def idle_usage(system: System, observer: Observer, plan: Plan) -> Iterator[Sample]:
    """Yields the means over the hosts, in MiB and in percent of a core."""
    system.deploy_stack([f"service-{number}" for number in range(plan.services)])
    observer.wait(plan.services)
    system.ready()
    # A container can serve before its engine lists it as running.
    eventually(f"{plan.services} running containers", lambda: len(containers()) >= plan.services)
    running = containers()
    # The deployments finish, and the allocators return the memory that those needed.
    time.sleep(plan.idle_seconds)
    for _ in range(plan.rounds):
        before = groups(snapshot())
        began = time.monotonic()
        time.sleep(plan.idle_seconds)
        after = groups(snapshot())
        elapsed = time.monotonic() - began
        memory = {}
        cpu = {}
        for name, processes in after.items():
            memory[name] = round(pss_bytes(processes) / len(HOSTS) / (1 << 20), 1)
            used = cpu_seconds(processes) - cpu_seconds(before.get(name, []))
            cpu[name] = round(100 * used / elapsed / len(HOSTS), 3)
        expect_equal("the running containers", containers(), running)
        yield Sample(f"idle-memory/{plan.services}", memory.pop("total"), memory)
        yield Sample(f"idle-cpu/{plan.services}", cpu.pop("total"), cpu)
