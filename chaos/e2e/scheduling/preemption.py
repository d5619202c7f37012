"""Preemption by priority, with a failover while the victims stop."""

from typing import Any

from e2e.harness.checks import passed
from e2e.harness.cluster import until
from e2e.harness.local_cluster import LocalCluster, job_file, local_cluster


def cpu(amount: str) -> dict[str, Any]:
    return {"reserve": {"cpu": amount}}


def victims(c: LocalCluster) -> list[Any]:
    return [task for task in c.tasks("-a") if "preemptedBy" in task]


def drill() -> None:
    with local_cluster(managers=3) as c:
        c.add_agent("n1", settings={"node.capacity.cpu": 2, "node.capacity.memory": "1GiB"})
        # These tasks ignore SIGTERM, so the drill decides when each victim ends.
        stubborn = ["sh", "-c", "trap '' TERM; exec sleep 3600"]
        c.submit("low", priority=20, replicas=3, resources=cpu("500m"), command=stubborn, stop={"grace": "5m"})
        c.submit("mid", priority=25, resources=cpu("500m"))
        c.submit("high", "-d", priority=29, resources=cpu("1"))
        assert "is off" in c.run("cluster preemption")
        c.refused("cluster preemption maybe", 2, "maybe")
        c.run("cluster preemption on")
        until("the explanation", lambda: "best free" in c.run("ps high"))
        assert "preempted: 2 of default/low" in c.run("plan -", job_file("high", priority=90, resources=cpu("1")))
        foreign = c.run("plan -", job_file("high", namespace="shop", priority=90, resources=cpu("1")))
        assert "preempted: 2 in other namespaces" in foreign and "low" not in foreign, foreign
        assert not victims(c)
        passed("preemption is off at first; neither a gap of 9 nor a plan stops anything")

        c.submit("high", "-d", priority=90, resources=cpu("1"))
        until("the victims", lambda: len(victims(c)) == 2)
        first, second = (task["id"] for task in victims(c))
        c.run(f"task signal {first} KILL")
        c.wait_running("low", 2)
        c.kill_leader()
        assert "preempting" in c.run("ps high")
        until("the agent's session", lambda: c.attempt(f"task signal {second} KILL").returncode == 0)
        (high,) = c.wait_running("high", 1)
        assert [(task["job"], task["preemptedBy"]) for task in victims(c)] == [("low", high["id"])] * 2
        assert "preempted by default/high" in c.run(f"task inspect {first}")
        passed("two tasks of the lowest job make room, which stays held through a failover")

        c.run("job stop high --yes")
        assert not any(task.get("attempt") for task in c.wait_running("low", 3))
        passed("the victims are replaced without using a reschedule attempt")
