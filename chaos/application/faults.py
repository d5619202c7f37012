"""The `application` drill: a web tier, Redis and PostgreSQL on three hosts keep serving through updates and faults.

The managers have hosts of their own, so that each fault hits one role. The stores stay on n1.
"""

import signal
import sys
import time
from collections.abc import Callable

from load import Load, Result, request
from testbed import HERE, MANAGERS, document, expect, kill, leader, passed, quorate, run, start, until

NODES = ["n1", "n2", "n3"]
REPLICAS = 3
LEASE = int(sys.argv[1])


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


def outlast_lease() -> None:
    """A node that is wrongly declared down, or a map that expires, shows only after a lease."""
    time.sleep(LEASE + 2)


def kill_leader() -> None:
    old = leader()
    kill(old)
    until("a new leader", lambda: leader() != old)
    outlast_lease()
    start(old)


def restart_agents() -> None:
    for node, how in [("n1", signal.SIGKILL), ("n2", signal.SIGTERM)]:
        kill(node, how)
        start(node)
    outlast_lease()


def lose_managers() -> None:
    for manager in MANAGERS:
        kill(manager)
    outlast_lease()
    start(*MANAGERS)
    outlast_lease()


def drain() -> None:
    expect("n2" in running("web").values(), "n2 runs no web task")
    quorate("node", "drain", "n2")
    expect("n2" not in running().values(), "the drained node still runs a task")
    quorate("node", "undrain", "n2")


def without_failures(title: str, action: Callable[[], None], replaces_tasks: bool = False) -> list[Result]:
    tasks, load = running(), Load(NODES)
    until("the load to begin", lambda: len(load.results) > 20)
    action()
    results = load.stop()
    failed = [one for one in results if one.error]
    expect(not failed, f"{title}: {len(failed)} of {len(results)} requests failed: {failed[:5]}")
    expect(replaces_tasks or running() == tasks, f"{title}: tasks were restarted or moved")
    slowest = max(one.ended - one.began for one in results)
    passed(f"{title}: none of {len(results)} requests failed; the slowest took {slowest:.2f} s")
    return results


def lose_node() -> list[Result]:
    expect("n3" in running("web").values(), "n3 runs no web task")
    load = Load(NODES[:2])
    until("the load to begin", lambda: len(load.results) > 50)
    # Unplugged first, so that no connection is closed or refused.
    run("ip", "link", "set", "to-n3", "down")
    died = time.monotonic()
    kill("n3")
    outlast_lease()
    until("the lost tasks to be replaced", lambda: sum(node != "n3" for node in running("web").values()) == REPLICAS)
    results = load.stop()
    failed = [one for one in results if one.error]
    last = max((one.ended - died for one in failed), default=0)
    summary = f"{len(failed)} of {len(results)} requests failed, the last after {last:.2f} s (lease {LEASE} s)"
    expect(last <= LEASE + 1, f"{summary}: {failed[-3:]}")
    expect(all(one.row for one in failed), f"a read was not retried: {failed}")
    until("all replicas to serve", lambda: serves("v2", NODES[:2]))
    passed(f"A web node dies: {summary}")
    return results


def update_database(results: list[Result]) -> None:
    before = running("db")
    deploy("db", "v2")
    expect(running("db").keys().isdisjoint(before), "the database was not replaced")
    until("the web tier to reconnect", lambda: serves("v2", NODES[:2]))
    rows = request("n2", "/rows").content["rows"]
    acknowledged = {one.row for one in results if one.row and not one.error}
    expect(acknowledged and acknowledged <= set(rows), f"{len(acknowledged - set(rows))} rows were lost")
    expect(len(rows) == len(set(rows)), "a write was applied twice")
    passed(f"A database update: all {len(acknowledged)} acknowledged rows survived, each once")


def main() -> None:
    quorate("secret", "create", "db-password", stdin="only-for-this-drill")
    for job in ["db", "redis", "web"]:
        deploy(job)
    until("every gateway to serve", lambda: serves("v1", NODES))
    expect(sorted(running("web").values()) == NODES, "the web tier is not on all three hosts")
    passed("The web tier finds Redis and PostgreSQL by name from all three hosts")
    results = without_failures("A rolling update", lambda: deploy("web", "v2"), replaces_tasks=True)
    until("the new version to serve", lambda: serves("v2", NODES))
    results += without_failures("A leader kill", kill_leader)
    results += without_failures("Agent restarts", restart_agents)
    results += without_failures("The loss of all managers", lose_managers)
    results += without_failures("A drain", drain, replaces_tasks=True)
    update_database(results + lose_node())


if __name__ == "__main__":
    main()
