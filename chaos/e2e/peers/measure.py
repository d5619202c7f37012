"""Measures one system in an empty test bed: SYSTEM PLAN RESULT_FILE. Started by compare.py."""

import json
import os
import random
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import asdict
from pathlib import Path

from e2e.harness.bed import BED, HOSTS, MANAGERS, address, run
from e2e.harness.checks import exit_on_failure, expect, expect_equal
from e2e.peers.endpoints import engine
from e2e.peers.idle import idle_usage
from e2e.peers.leader_loss import FAULTS, lose_leader
from e2e.peers.power_loss import interruption
from e2e.peers.processes import cpu_by_program, snapshot
from e2e.peers.results import RELEASED, Plan, Sample
from e2e.peers.serving import Observer, fetch
from e2e.peers.system_engine import Engine
from e2e.peers.system_nomad import Nomad
from e2e.peers.system_quorate import Quorate
from e2e.peers.system_swarm import Swarm
from e2e.peers.systems import WORKERS, Orchestrator, System, eventually

SYSTEMS: dict[str, Callable[[], System]] = {
    "quorate": lambda: Quorate("overlay"),
    RELEASED: lambda: Quorate("overlay"),
    "quorate-no-overlay": lambda: Quorate("off"),
    "nomad": Nomad,
    "swarm": Swarm,
    "engine": Engine,
}
Samples = Iterator[Sample]
# Nomad evaluates jobs after it has acknowledged them, and the backlog of one round would slow down the next.
MAX_BACKLOG_SECONDS = 90


def settle(system: System, max_seconds: int = 10) -> None:
    """Lets the background work of the last round end: waits until less than half a core is busy."""

    def idle() -> float:
        return float(Path("/proc/uptime").read_text().split()[1])

    for _ in range(max_seconds * 4):
        before = idle()
        time.sleep(0.25)
        if (idle() - before) / 0.25 > (os.cpu_count() or 1) - 0.5:
            break
    else:
        print(f"  warning: the machine is still busy after {max_seconds} s, which distorts the next sample", flush=True)
    system.ready()


def verify(system: System, name: str, replicas: int) -> set[tuple[str, int]]:
    """Fetches the page through each replica's published port."""
    ports: set[tuple[str, int]] = eventually(
        f"{replicas} running replicas", lambda: found if len(found := system.published(name)) == replicas else None
    )
    for host, port in ports:
        fetch(host, port)
    return ports


def remove(system: System, name: str) -> None:
    system.remove(name)
    eventually(f"{name} to stop", lambda: not any(engine(host, "GET", "/containers/json") for host in WORKERS))


def start(system: System, observer: Observer, name: str, replicas: int) -> float:
    began = observer.begin()
    system.submit(name, replicas)
    elapsed: float = observer.wait(replicas) - began
    verify(system, name, replicas)
    return elapsed


def starts(system: System, observer: Observer, plan: Plan) -> Samples:
    start(system, observer, "warm-up", len(WORKERS))
    remove(system, "warm-up")
    for number in range(plan.rounds):
        for replicas in plan.containers:
            name = f"start-{replicas}-{number}"
            settle(system)
            yield Sample(f"start/{replicas}", start(system, observer, name, replicas))
            remove(system, name)


def node_deaths(system: Orchestrator, observer: Observer, plan: Plan) -> Samples:
    start(system, observer, "survivor", 1)
    # Until the first deployment has succeeded, a replacement would follow other rules.
    time.sleep(11)
    for _ in range(plan.rounds):
        yield Sample("node-death", unplug(system, observer, "survivor"))
    remove(system, "survivor")


def unplug(system: Orchestrator, observer: Observer, name: str) -> float:
    """Disconnects the host of a job's only replica until its replacement serves."""
    [(old, _)] = verify(system, name, 1)
    victim = next(host for host in WORKERS if address(host) == old)
    # The failure should not be in step with the heartbeats.
    time.sleep(random.uniform(0, 5))
    run("ip", "link", "set", f"to-{victim}", "down")
    began = observer.begin()
    elapsed: float = observer.wait(1) - began
    verify(system, name, 1)
    run("ip", "link", "set", f"to-{victim}", "up")
    system.ready()
    return elapsed


def failovers(system: Orchestrator, row: str, plan: Plan) -> Samples:
    for number in range(plan.rounds):
        for host in MANAGERS:
            system.endpoints[host].call("POST", system.submit_path, system.job(f"pre-{row}-{number}-{host}", 0))
        time.sleep(random.uniform(1, 2))
        settle(system)
        yield Sample(row, lose_leader(system, FAULTS[row], f"{row}-{number}"))


def submissions(system: Orchestrator, plan: Plan) -> Samples:
    def send(prefix: str, requests: int) -> Sample:
        api = system.api
        load = {
            "address": f"{api.address}:{api.port}",
            "ca": api.ca,
            "identity": api.identity,
            "path": system.submit_path,
            "headers": api.headers | {"Content-Type": "application/json"},
            "body": json.dumps(system.job(prefix + "-{n}", 0)),
            "clients": plan.clients,
            "requests": requests,
        }
        before = snapshot()
        report = json.loads(run(os.environ["CHAOS"], "https-load", stdin=json.dumps(load, default=str)))
        usage = cpu_by_program(before, snapshot())
        return Sample(f"submissions/{plan.clients}", requests / report["elapsed"], usage)

    settle(system)
    send("warm-up", plan.clients)
    for number in range(plan.rounds):
        settle(system, MAX_BACKLOG_SECONDS)
        yield send(f"load-{number}", plan.jobs)
    stored = sum(name.startswith("load-") for name in system.job_names())
    expect(stored == plan.rounds * plan.jobs, f"{stored} of {plan.rounds * plan.jobs} acknowledged jobs are stored")


def measure(system: System, plan: Plan) -> Samples:
    """The order matters: a new leader extends the nodes' deadlines, and the submissions leave a large state."""
    observer = Observer()
    if "idle" in plan.rows:
        yield from idle_usage(system, observer, plan)
    if "start" in plan.rows:
        yield from starts(system, observer, plan)
    if isinstance(system, Orchestrator):
        if "node-death" in plan.rows:
            yield from node_deaths(system, observer, plan)
        for row in FAULTS:
            if row in plan.rows:
                yield from failovers(system, row, plan)
        if "submissions" in plan.rows:
            yield from submissions(system, plan)
        if "power-loss" in plan.rows:
            system.serve_site()
            settle(system)
            yield Sample("power-loss", interruption(system))


def describe_engine(host: str) -> dict[str, str]:
    info = engine(host, "GET", "/info")
    components = {one["Name"]: one["Version"] for one in engine(host, "GET", "/version")["Components"]}
    has_containerd_store = ["driver-type", "io.containerd.snapshotter.v1"] in (info["DriverStatus"] or [])
    return {
        "version": info["ServerVersion"],
        "store": "containerd" if has_containerd_store else "classic",
        "driver": info["Driver"],
        "containerd": components.get("containerd", ""),
        "runc": components.get("runc", ""),
    }


def verify_engines(plan: Plan) -> dict[str, str]:
    """Describes the engine that all hosts run, including Swarm's managers."""
    used = describe_engine(WORKERS[0])
    for host in HOSTS:
        if (BED / "hosts" / host / "docker.sock").exists():
            expect_equal(f"the engine of {host}", describe_engine(host), used)
    if plan.engine == "docker28":
        expect_equal("the engine's major version", used["version"].partition(".")[0], "28")
        expect_equal("the image store", used["store"], "containerd")
    return used


def main(name: str, encoded_plan: str, output: str) -> None:
    expect(not run("ip", "route", "show", "default"), "the test bed must have no route out")
    plan = Plan(**json.loads(encoded_plan))
    system = SYSTEMS[name]()
    version = system.form()
    system.ready()
    used = verify_engines(plan)
    samples = []
    for sample in measure(system, plan):
        print(f"  {name} {sample.key}: {sample.value:.3f}", flush=True)
        samples.append(asdict(sample))
    result = {"version": version, "engine": used, "samples": samples}
    Path(output).write_text(json.dumps(result))


if __name__ == "__main__":
    with exit_on_failure():
        main(*sys.argv[1:])
