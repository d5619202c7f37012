"""Quotas, runs, devices and placement explanations."""

from e2e.harness.cluster import Cluster
from e2e.ui.browser import Tab


def devices_and_placement(cluster: Cluster, tab: Tab) -> None:
    cluster.add_node("n4", "agent", "--label quorate.pool=lab --set agent.devices.gpu=2")
    resources = {"devices": ["gpu"], "reserve": {"cpu": "500m", "memory": "256MiB"}}
    cluster.submit("model", namespace="lab", image="model:1", resources=resources, placement={"pool": "lab"})
    tab.go("nodes")
    tab.sees("1 of 2 gpu")
    tab.look("nodes-devices")
    tab.go("nodes/n4")
    tab.sees("lab/model[0]", "free", within="Devices")
    tab.look("node-devices")
    tab.named("Devices").get_by_role("link").click()
    tab.sees("gpu 0")
    tab.button("Explain").click()
    tab.sees("current", "excluded", within="Ranking")
    tab.look("task-placement")


def runs(cluster: Cluster, tab: Tab) -> None:
    periodic = {"cron": "0 3 29 2 *", "timeZone": "Europe/Berlin"}
    parameters = {"region": {"default": "eu"}}
    cluster.submit("report", namespace="lab", type="batch", image="report:1", periodic=periodic, parameters=parameters)
    tab.go("jobs/lab/report")
    tab.sees("Europe/Berlin", "Next run", "No runs")
    tab.act("Run now", "job dispatch lab/report -p region=eu")
    cluster.run("job dispatch lab/report -d -p region=<b>us</b>")
    tab.sees("region=eu", "region=<b>us</b>", within="Runs")
    tab.act("Pause", "job pause lab/report")
    tab.sees("paused")
    tab.act("Resume", "job resume lab/report")
    tab.look("job-runs")
    tab.named("Runs").get_by_role("link").first.click()
    tab.sees("Run of")


def quotas(cluster: Cluster, tab: Tab) -> None:
    tab.go("quotas")
    tab.sees("No quotas")
    cluster.run("quota set lab --cpu 2 --memory 1GiB --device gpu=1")
    cluster.run("quota set team --tasks 0")
    tab.sees("0.5 of 2 cores", "full", "exceeded")
    tab.look("quotas")
    tab.go("quotas/lab")
    tab.sees("lab/model", within="Largest jobs")
    tab.look("quota")
    tab.go("")
    tab.sees("above the tasks limit")
    tab.go("jobs/lab/model")
    tab.button("Scale").click()
    tab.named("Replicas").fill("2")
    tab.page.keyboard.press("Enter")
    tab.sees("exceeds the quota", within="Scale lab/model")
    tab.button("Cancel").click()
    cluster.run("quota rm team")


STEPS = (devices_and_placement, runs, quotas)
