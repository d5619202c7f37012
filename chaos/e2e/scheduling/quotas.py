"""Namespace quotas on every path that raises usage, and the warning about a zone with a quorum."""

from typing import Any

from e2e.harness.checks import passed
from e2e.harness.cluster import until
from e2e.harness.local_cluster import LocalCluster, job_file, local_cluster

WEB: dict[str, Any] = {
    "resources": {"reserve": {"cpu": "100m", "memory": "32MiB"}},
    "update": {"order": "start-first", "minHealthy": "100ms"},
}
EXCEEDED = "exceeds the quota of namespace default"


def bad_input(c: LocalCluster) -> None:
    c.refused("quota set default", 2, "--cpu")
    for flags in ("--cpu lots", "--memory 5x", "--tasks -1", "--device gpu"):
        c.refused(f"quota set default {flags}", 5, flags.split()[0])
    c.refused("quota set 'a b' --tasks 1", 5, "namespace")
    c.refused("quota rm default", 6, "has no quota")
    assert c.run("quota ls").splitlines()[0] == "no quotas"
    passed("malformed limits are named and store nothing")


def services(c: LocalCluster) -> None:
    c.submit("web", replicas=2, **WEB)
    c.run("quota set default --cpu 200m --memory 1GiB --tasks 3 --device gpu=0")
    before = c.json("job inspect web")["job"]["etag"]
    for line in ("plan -", "run -", "scale web=3"):
        c.refused(line, 1, EXCEEDED, "cpu: needs 0.1 more", stdin=job_file("web", replicas=3, **WEB))
    c.refused("run -", 1, "device/gpu", stdin=job_file("train", resources={"devices": ["gpu"]}))
    service = "{image: 'quorate-test/busybox:1', pull_policy: never, network_mode: none}"
    (c.home / "compose.yaml").write_text(f"name: shop\nservices:\n  a: {service}\n  b: {service}\n")
    c.refused("compose up -d", 1, EXCEEDED)
    assert [job["etag"] for job in c.json("job ls")["jobs"]] == [before]
    passed("plan, run, scale and a stack are refused, with nothing changed")

    tasks = {task["id"] for task in c.running("web")}
    assert "over its cpu limit" in c.run("quota set default --cpu 100m")
    assert {task["id"] for task in c.running("web")} == tasks
    c.submit("web", replicas=2, env={"RELEASE": "2"}, **WEB)
    assert tasks.isdisjoint(task["id"] for task in c.wait_running("web", 2))
    passed("a lowered quota stops nothing, and allows a start-first update")


def global_jobs(c: LocalCluster) -> None:
    c.submit("logs", type="global")
    c.add_agent("n2")
    until("the job to wait", lambda: "waiting for quota" in c.run("status logs"))
    assert "1 more node" in c.run("quota inspect")
    assert len(c.tasks("logs")) == 1
    c.restart(c.kill_leader())
    c.run("scale web=1")
    c.wait_running("logs", 2)
    c.refused("job revert web 1", 1, EXCEEDED)
    passed("a global job takes a new node once there is room, under a new leader")


def runs(c: LocalCluster) -> None:
    c.submit("report", type="batch", command=["true"], periodic={"cron": "*/2 * * * * *"})
    c.refused("job trigger report", 1, EXCEEDED)
    until("a skipped run", lambda: EXCEEDED in c.json("job runs report")["template"].get("lastSkipReason", ""))
    c.run("quota rm default")
    until("a run", lambda: bool(c.json("job runs report").get("runs")))
    passed("runs are refused or skipped until there is room")


def zones(c: LocalCluster) -> None:
    assert "zone" not in c.run("cluster status")
    c.add_node("m2", "manager", "--dedicated --label zone=a")
    c.add_node("n1", "manager", "--runtime process --label zone=a")
    c.managers += ["m2", "n1"]
    c.wait_node("n1")
    warning = "zone a holds a quorum of the 3 voters (m2, n1)"
    until("the warning", lambda: warning in c.attempt("cluster status").stdout)
    c.run("node label n1 zone=b")
    assert "zone" not in c.run("cluster status")
    passed("cluster status names the zone with a quorum, counting a dedicated manager")


def drill() -> None:
    with local_cluster() as c:
        for step in (zones, bad_input, services, global_jobs, runs):
            step(c)
