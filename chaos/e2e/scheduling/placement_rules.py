"""Constraints, spread, affinities and pools, through an update, a drain and a label change."""

import json
from typing import Any

from e2e.harness.checks import passed
from e2e.harness.cluster import until
from e2e.harness.local_cluster import LocalCluster, job_file, local_cluster

NODES = {
    "a1": {"zone": "a"},
    "a2": {"zone": "a", "disk": "ssd"},
    "b1": {"zone": "b"},
    "g1": {"zone": "b", "quorate.pool": "gpu"},
}
QUICK: dict[str, Any] = {
    "update": {"order": "start-first", "minHealthy": "200ms"},
    "migrate": {"minHealthy": "200ms"},
    "resources": {"reserve": {"cpu": "10m", "memory": "8MiB"}},
}


def expect(cluster: LocalCluster, job: str, nodes: str) -> None:
    until(f"{job} to run on {nodes}", lambda: sorted(task["node"] for task in cluster.running(job)) == nodes.split())


def place(cluster: LocalCluster, job: str, nodes: str, **placement: object) -> None:
    cluster.submit(job, replicas=len(nodes.split()), placement=placement, **QUICK)
    expect(cluster, job, nodes)


def preferences(cluster: LocalCluster) -> None:
    constraints = [
        "node.name =~ /1$/",
        "node.resources.memory >= 64MiB",
        "node.runtime.process.healthy == true",
        {"attribute": "node.kernel", "operator": "version", "value": ">= 3.10"},
        {"attribute": "node.zone", "operator": "not in", "value": ["a", "c"]},
    ]
    place(cluster, "picky", "b1 b1", constraints=constraints)
    passed("constraints in both forms select by reported facts")
    place(cluster, "shares", "a1 a2 b1 b1 b1", spread=[{"attribute": "node.zone", "targets": {"b": "60%"}}])
    place(cluster, "fast", "a2 a2 b1 b1", spread=["node.zone"], affinities=["node.labels.disk == ssd"])
    passed("targets set the shares, and an affinity chooses within a zone")


def pools(cluster: LocalCluster) -> None:
    place(cluster, "train", "g1 g1", pool="gpu")
    for job, pool, nodes in [("logs", "default", "a1 a2 b1"), ("monitor", "all", "a1 a2 b1 g1")]:
        cluster.submit(job, "-d", type="global", placement={"pool": pool})
        expect(cluster, job, nodes)
    passed("a pool takes only the jobs that ask for it")


def required_rules(cluster: LocalCluster) -> None:
    rules = {"constraints": [{"distinct": "node.zone"}], "affinities": "node.name == a1", "jobAntiAffinities": "noisy"}
    place(cluster, "db", "a1 b1", **rules)
    place(cluster, "cache", "a1 b1", jobAffinities="db")
    cluster.submit("db", replicas=2, placement=rules, env={"ROUND": "2"}, **QUICK)
    expect(cluster, "db", "a1 b1")
    cluster.run("node drain a1")
    expect(cluster, "db", "a2 b1")
    until("cache to be beside db", lambda: sum(task["node"] != "a1" for task in cluster.running("cache")) == 2)
    passed("distinct needs no spare zone for a start-first update or a drain")
    cluster.submit("noisy", "-d")
    until("the explanation", lambda: "jobAntiAffinities of db" in json.dumps(cluster.tasks("noisy")))
    assert "placement.pool" in cluster.run("ps noisy")
    cluster.run("node undrain a1")
    expect(cluster, "noisy", "a1")
    passed("anti-affinity is symmetric, and the pending task says so")
    cluster.run("node label g1 quorate.pool=default")
    cluster.run("node label b1 quorate.pool=gpu")
    expect(cluster, "db", "a2 g1")
    expect(cluster, "train", "b1 b1")
    passed("tasks move when nodes change pools")


def bad_input(cluster: LocalCluster) -> None:
    cases: list[tuple[dict[str, object], str]] = [
        ({"constraints": "node.zone in [a, b"}, "column 19"),
        ({"affinities": "node.name =~ /(/"}, "column 15"),
        ({"affinities": [{"match": "node.zone == a", "weight": 101}]}, "-100 to 100"),
        ({"spread": [{"attribute": "node.zone", "targets": {"a": 70, "b": 70}}]}, "add up to 140"),
        ({"jobAntiAffinities": "bad"}, "distinct_hosts"),
    ]
    for placement, words in cases:
        cluster.refused("run -", 5, words, stdin=job_file("bad", placement=placement))
    assert "bad" not in cluster.run("job ls").split()
    passed("malformed rules are refused with their position")


def drill() -> None:
    with local_cluster() as cluster:
        for name, labels in NODES.items():
            cluster.add_agent(name, labels)
        bad_input(cluster)
        preferences(cluster)
        pools(cluster)
        required_rules(cluster)
