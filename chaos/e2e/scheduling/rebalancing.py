"""Rebalancing, `task explain` and outage plans."""

from collections import Counter
from typing import Any

from e2e.harness.checks import passed
from e2e.harness.cluster import until
from e2e.harness.local_cluster import LocalCluster, job_file, local_cluster

CAPACITY = {"node.capacity.cpu": 2, "node.capacity.memory": "4GiB"}


def reserving(cpu: float) -> dict[str, Any]:
    return {"resources": {"reserve": {"cpu": cpu}}}


def spread(cluster: LocalCluster, job: str) -> list[int]:
    return sorted(Counter(task["node"] for task in cluster.running(job)).values())


def on_command(cluster: LocalCluster) -> None:
    assert "a new task would now go to n2" in cluster.run("task explain web[0]")
    cluster.refused("rebalance plan --exit-code", 10, "4 tasks would move", "Skipped fixed")
    cluster.run("rebalance start -d")
    until("the first replacement", lambda: len(spread(cluster, "web")) > 1)
    assert "running" in cluster.run("rebalance status")
    cluster.restart(cluster.kill_leader())

    def balanced() -> bool:
        counts = spread(cluster, "web")
        assert sum(counts) in (6, 7), f"replicas per node: {counts}"
        return counts == [2, 2, 2]

    until("an even spread", balanced, 120)
    until("the end of the rebalance", lambda: "complete" in cluster.run("rebalance status web"))
    assert cluster.json("rebalance status web")["rebalances"][0]["moved"] == 4
    assert "Nothing to move" in cluster.run("rebalance plan --exit-code")
    assert spread(cluster, "fixed") == [2]
    passed("6/0/0 became 2/2/2 in four moves across a leader kill, with 6 or 7 replicas running")


def explanations(cluster: LocalCluster) -> None:
    cluster.submit("zonal", placement={"constraints": ["node.labels.zone == b"]}, **reserving(0.1))
    assert "node.labels.zone == b is not satisfied" in cluster.run("task explain zonal[0] --node n1")
    assert "worse: 2 other tasks of the job" in cluster.run("task explain web[0] -o wide")
    passed("task explain names the filter or score that decides")

    before = [task["id"] for task in cluster.tasks()]
    assert "Everything fits without n2" in cluster.run("plan --without-node n2")
    cluster.refused("plan --without-zone b", 11, "zonal[0]", "1 task would not run")
    cluster.refused("plan - --without-node n1", 11, "big[", "CPU", stdin=job_file("big", replicas=3, **reserving(1.2)))
    cluster.refused("plan --without-node m1,m2", 12, "Quorum would be lost")
    cluster.refused("plan --without-zone a", 12, "3 of 3 voters")
    assert [task["id"] for task in cluster.tasks()] == before
    passed("outage plans exit with 0, 11 and 12, and change nothing")


def bad_input(cluster: LocalCluster) -> None:
    cluster.refused("plan", 2, "FILE")
    cluster.refused("plan --without-zone c", 6, "the zones are a, b")
    cluster.refused("plan --without-node n9", 6, "n9")
    cluster.refused("task explain web[0] --node n9", 6, "n9")
    cluster.refused("task explain web", 5, "web[1]")
    cluster.refused("rebalance start wbe", 6, "wbe")
    cluster.refused("run -", 5, "auto", stdin=job_file("bad", migrate={"rebalance": "always"}))
    single = job_file("bad", migrate={"rebalance": "auto"}, onNodeLoss={"singleInstance": True})
    cluster.refused("run -", 5, "singleInstance", stdin=single)
    passed("bad input is named")


def returned_node(cluster: LocalCluster) -> None:
    migrate = {"rebalance": "auto", "rebalanceAfter": "2s", "minHealthy": "1s"}
    cluster.submit("auto", replicas=3, migrate=migrate, **reserving(0.1))
    cluster.kill("n3")
    cluster.wait_node("n3", "down")
    until("the replacements", lambda: sum(task["node"] != "n3" for task in cluster.running("auto")) == 3)
    cluster.restart("n3")
    until("an automatic move", lambda: "complete" in cluster.run("rebalance status auto"))
    assert (spread(cluster, "auto"), spread(cluster, "web")) == ([1, 1, 1], [3, 3])
    passed("only the job that opted in moved back to a returned node")

    cluster.run("rebalance start web")
    assert spread(cluster, "web") == [2, 2, 2]
    passed("rebalance start waits for its moves")


def drill() -> None:
    with local_cluster(managers=3, settings={"nodes.lease": "5s", "node.zone": "a"}) as cluster:
        cluster.add_agent("n1", {"zone": "a"}, settings=CAPACITY)
        cluster.submit("web", replicas=6, migrate={"minHealthy": "2s"}, **reserving(0.1))
        cluster.submit("fixed", replicas=2, migrate={"rebalance": "never"}, **reserving(0.05))
        for name in ("n2", "n3"):
            cluster.add_agent(name, {"zone": "b"}, settings=CAPACITY)
        on_command(cluster)
        explanations(cluster)
        bad_input(cluster)
        returned_node(cluster)
