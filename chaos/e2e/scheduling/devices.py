"""Counted devices, with harmless device nodes in place of hardware."""

from typing import Any

from e2e.harness.checks import passed
from e2e.harness.cluster import until
from e2e.harness.local_cluster import DOCKER, LocalCluster, job_file, local_cluster

OFFER = """
[devices]
seat = 3
card = {ids = ["zero", "full"], paths = ["/dev/{id}:/dev/card-{id}"], env = ["CARDS"]}
"""


def holders(c: LocalCluster) -> dict[str, str]:
    return {one["id"]: one.get("task", "") for one in c.json("node inspect n1")["node"]["devices"]}


def check_container(c: LocalCluster, task: Any) -> None:
    (card,) = (one["id"] for one in task["devices"])
    script = "echo $QUORATE_DEVICE_CARD $CARDS /dev/card-*; head -c 4 /dev/card-* | wc -c"
    seen = c.run(f"exec {task['id']} -- sh -c '{script}'").split()
    assert seen == [card, card, f"/dev/card-{card}", "4"], seen
    assert holders(c)[card] == task["id"]
    assert f"card {card}" in c.run(f"task inspect {task['id']}")


def check_input(c: LocalCluster) -> None:
    for same in ([{"kind": "Seat", "count": "2"}], {"seat": {"count": 2}}, {"card": 0, "seat": 2}):
        c.submit("solver", "-d", resources={"devices": same}, env={"QUORATE_DEVICE_SEAT": "2"})
    assert c.json("job inspect solver")["job"]["version"] == 1
    mistakes: list[tuple[object, str]] = [
        ({"seat": -1}, "count"),
        ({"seat": 257}, "256"),
        (["seat", "seat"], "listed twice"),
        (["a b"], "only a-z"),
        ([{"count": 1}], "kind is missing"),
    ]
    for devices, words in mistakes:
        c.refused("run - -d", 5, words, stdin=job_file("bad", resources={"devices": devices}))
    assert "bad" not in c.run("job ls")
    passed("equivalent requests change nothing, and malformed ones are refused")


def drill() -> None:
    with local_cluster(managers=3, settings={"nodes.lease": "30s"}) as c:
        c.add_agent("n1", runtime="docker,process", toml=OFFER)
        c.submit("train", "-d", replicas=3, resources={"devices": ["card"]}, **DOCKER)
        tasks = c.wait_running("train", 2)
        for task in tasks:
            check_container(c, task)
        assert "need 1 card, best free 0" in c.run("ps train")
        passed("two containers read their own device node and lack the other; a third waits")

        c.submit("solver", resources={"devices": {"seat": 2}}, env={"QUORATE_DEVICE_SEAT": "2"})
        (solver,) = c.wait_running("solver", 1)
        assert c.run(f"exec {solver['id']} -- printenv QUORATE_DEVICE_SEAT").strip() == "0,1"
        passed("a process gets its IDs, and a job cannot choose others")
        check_input(c)

        before = holders(c)
        c.kill_leader()
        c.kill("n1")
        c.restart("n1")
        until("the agent's session", lambda: c.attempt(f"exec {solver['id']} -- true").returncode == 0)
        assert holders(c) == before
        assert {one["instance"] for one in c.wait_running("train", 2)} == {one["instance"] for one in tasks}
        c.run(f"task restart {tasks[1]['id']}")
        c.run(f"task stop {tasks[0]['id']} --yes")
        until("the device's next task", lambda: holders(c)[tasks[0]["devices"][0]["id"]] not in ("", tasks[0]["id"]))
        until("the restart", lambda: any(one.get("restarts") and one.get("ready") for one in c.running("train")))
        for task in c.wait_running("train", 2):
            check_container(c, task)
        passed("assignments survive a failover and restarts of agent and task; a freed device is reused")
