"""The `application` drill: a web tier, Redis and PostgreSQL on three hosts keep serving through updates and faults.

The managers have hosts of their own, so that each fault hits one role. The stores stay on n1.
"""

import argparse
import json
import signal
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from e2e.application.outages import control_network_cut, hosts_paused, slow_flush_environment, slow_flushes
from e2e.harness.bed import HOSTS, MANAGERS, kill, run, start, until
from e2e.harness.checks import Failure, exit_on_failure, expect, passed
from e2e.harness.cli import attempt, document, leader, quorate, until_healthy
from e2e.harness.engines import containers, expect_untouched
from e2e.harness.load import Load, Result, expect_no_failures, expect_rows_kept, request

HERE = Path(__file__).resolve().parent
NODES = ["n1", "n2", "n3"]
REPLICAS = 3
OUTAGE_SECONDS = (10, 60)
PAUSE_SECONDS = 10
FLUSH_SECONDS = 0.2
# Far above the promised time to a new leader, which the slow-disk benchmark measures.
ELECTION_SECONDS = 30


def deploy(job: str, version: str = "v1") -> None:
    quorate("run", "-", stdin=(HERE / f"{job}.yaml").read_text().replace("VERSION: v1", f"VERSION: {version}"))


def running(*job: str) -> dict[str, str]:
    """The nodes of the running tasks, by task ID and restart count."""
    tasks = [task for task in document("ps", *job)["tasks"] if task["state"] == "TASK_STATE_RUNNING"]
    return {f"{task['id']}/{task.get('restarts', 0)}": task["node"] for task in tasks}


def serves(version: str, gateways: list[str]) -> bool:
    """Whether each gateway reaches all replicas, and only of this version."""
    for gateway in gateways:
        results = [request(gateway, "/") for _ in range(4 * REPLICAS)]
        if any(one.error or one.content["version"] != version for one in results):
            return False
        if len({one.content["host"] for one in results}) != REPLICAS:
            return False
    return True


def until_agents_obey() -> None:
    """Runs a process on every node. An agent that has done so has also received every earlier order to stop a task."""
    until_healthy()
    name = f"roll-call-{time.monotonic_ns()}"
    job = {"apiVersion": "quorate/v1", "name": name, "type": "global-batch", "runtime": "process", "command": ["true"]}
    quorate("run", "-", "--format", "json", stdin=json.dumps(job))
    reached = {task["node"] for task in document("ps", "--all", name)["tasks"]}
    expect(reached == set(NODES), f"only {sorted(reached)} ran a new task")


def takes_writes_within(seconds: int) -> bool:
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        if attempt("config", "create", f"write-{time.monotonic_ns()}", stdin="x") is not None:
            return True
    return False


class Drill:
    """The steps, and what they leave for later ones."""

    def __init__(self, lease: int) -> None:
        self.lease = lease
        self.version = "v1"
        self.gateways = NODES
        self.results: list[Result] = []

    def steps(self) -> dict[str, Callable[[], None]]:
        """In the order in which they run. The dead node does not return, so it comes late."""
        cuts = {"control": self.cut_control, "agents": self.cut_agents, "leader": self.cut_leader}
        return {
            "update": self.update_web,
            "leader-kill": self.kill_leader,
            "agent-restarts": self.restart_agents,
            "manager-loss": self.lose_managers,
            **{
                f"cut-{name}-{seconds}": partial(cut, seconds)
                for name, cut in cuts.items()
                for seconds in OUTAGE_SECONDS
            },
            "pause": self.pause_hosts,
            "slow-disk": self.kill_leader_on_slow_disks,
            "drain": self.drain,
            "node-death": self.lose_node,
            "database-update": self.update_database,
        }

    def outlast_lease(self) -> None:
        """A node that is wrongly declared down, or a map that expires, shows only after a lease."""
        time.sleep(self.lease + 2)

    def until_serving(self) -> None:
        until(f"all replicas to serve {self.version}", lambda: serves(self.version, self.gateways))

    @contextmanager
    def traffic(self, gateways: list[str]) -> Iterator[list[Result]]:
        """Yields the results, which are complete after the block."""
        load = Load(gateways)
        try:
            until("the load to begin", lambda: len(load.results) > 50)
            yield load.results
        finally:
            self.results += load.stop()

    @contextmanager
    def without_failures(self, title: str, replaces_tasks: bool = False) -> Iterator[None]:
        before = containers()
        with self.traffic(NODES) as results:
            yield
        if not replaces_tasks:
            expect_untouched(title, before)
        passed(expect_no_failures(title, results))

    def update_web(self) -> None:
        with self.without_failures("A rolling update", replaces_tasks=True):
            deploy("web", "v2")
        self.version = "v2"

    def kill_leader(self) -> None:
        with self.without_failures("A leader kill"):
            old = leader()
            kill(old)
            until("a new leader", lambda: leader() != old)
            self.outlast_lease()
            start(old)

    def restart_agents(self) -> None:
        with self.without_failures("Agent restarts"):
            for node, how in [("n1", signal.SIGKILL), ("n2", signal.SIGTERM)]:
                kill(node, how)
                start(node)
            self.outlast_lease()

    def lose_managers(self) -> None:
        with self.without_failures("The loss of all managers"):
            for manager in MANAGERS:
                kill(manager)
            self.outlast_lease()
            start(*MANAGERS)
            self.outlast_lease()

    def settle(self) -> None:
        until_agents_obey()
        self.outlast_lease()

    def cut(self, title: str, some: list[str], others: list[str], seconds: int) -> None:
        with self.without_failures(f"{title} for {seconds} s"):
            with control_network_cut(some, others):
                time.sleep(seconds)
            self.settle()

    def cut_control(self, seconds: int) -> None:
        self.cut("No host reaches a manager", HOSTS, MANAGERS, seconds)

    def cut_agents(self, seconds: int) -> None:
        self.cut("The managers have a quorum, but no agent reaches one", NODES, MANAGERS, seconds)

    def cut_leader(self, seconds: int) -> None:
        self.cut("The agents reach only the followers", NODES, [leader()], seconds)

    def pause_hosts(self) -> None:
        title = f"A pause of all hosts for {PAUSE_SECONDS} s"
        before = containers()
        with self.traffic(NODES) as results:
            paused = time.monotonic()
            with hosts_paused():
                frozen = time.monotonic()
                time.sleep(PAUSE_SECONDS)
                thawing = time.monotonic()
            resumed = time.monotonic()
            self.settle()
        served = [one for one in results if not one.error and frozen < one.began and one.ended < thawing]
        expect(not served, f"{title}: {len(served)} requests were served during the pause")
        expect_untouched(title, before)
        outside = [one for one in results if one.ended < paused or one.began > resumed]
        passed(expect_no_failures(f"{title}, outside the pause", outside))

    def kill_leader_on_slow_disks(self) -> None:
        title = f"A leader kill with flushes of {FLUSH_SECONDS} s"
        with self.without_failures(title), slow_flushes(FLUSH_SECONDS):
            old = leader()
            kill(old)
            elected = takes_writes_within(ELECTION_SECONDS)
            self.outlast_lease()
            # Also after a failure, for the steps that may follow. Without a leader, it could only start on a fast disk.
            start(old, environment=slow_flush_environment() if elected else None)
            expect(elected, f"{title}: no write succeeded in {ELECTION_SECONDS} s")
            self.settle()

    def drain(self) -> None:
        with self.without_failures("A drain", replaces_tasks=True):
            expect("n2" in running("web").values(), "n2 runs no web task")
            quorate("node", "drain", "n2")
            expect("n2" not in running().values(), "the drained node still runs a task")
            quorate("node", "undrain", "n2")

    def lose_node(self) -> None:
        expect("n3" in running("web").values(), "n3 runs no web task")
        self.gateways = NODES[:2]
        with self.traffic(self.gateways) as results:
            # Unplugged first, so that no connection is closed or refused.
            run("ip", "link", "set", "to-n3", "down")
            died = time.monotonic()
            kill("n3")
            self.outlast_lease()
            until("the replacements", lambda: sum(node != "n3" for node in running("web").values()) == REPLICAS)
        failed = [one for one in results if one.error]
        last = max((one.ended - died for one in failed), default=0)
        summary = f"{len(failed)} of {len(results)} requests failed, the last after {last:.2f} s (lease {self.lease} s)"
        expect(last <= self.lease + 1, f"{summary}: {failed[-3:]}")
        expect(all(one.row for one in failed), f"a read was not retried: {failed}")
        passed(f"A web node dies: {summary}")

    def update_database(self) -> None:
        # Writes some rows, in case no other step was selected.
        with self.traffic(self.gateways):
            before = running("db")
        deploy("db", "v2")
        expect(running("db").keys().isdisjoint(before), "the database was not replaced")
        self.until_serving()
        passed(f"A database update. {expect_rows_kept('n2', self.results)}")


def main() -> None:
    names = list(Drill(lease=0).steps())
    parser = argparse.ArgumentParser(prog="chaos/drill.sh application", description=__doc__)
    parser.add_argument("lease", type=int, help="the nodes' lease, in seconds")
    parser.add_argument("--steps", nargs="+", choices=names, default=names, help="run only these, in their usual order")
    parser.add_argument("--keep-going", action="store_true", help="run the remaining steps after a failure")
    options = parser.parse_args()
    drill = Drill(options.lease)

    quorate("secret", "create", "db-password", stdin="only-for-this-drill")
    for job in ["db", "redis", "web"]:
        deploy(job)
    drill.until_serving()
    expect(sorted(running("web").values()) == NODES, "the web tier is not on all three hosts")
    passed("The web tier finds Redis and PostgreSQL by name from all three hosts")

    failed = []
    for name, step in drill.steps().items():
        if name not in options.steps:
            continue
        try:
            step()
        except Failure as failure:
            if not options.keep_going:
                raise
            print(f"✗ {failure}", flush=True)
            failed.append(name)
        drill.until_serving()
    expect(not failed, f"these steps failed: {', '.join(failed)}")


if __name__ == "__main__":
    with exit_on_failure():
        main()
