"""Machines against services, for a stack and for the cluster."""

import json

from playwright.sync_api import Locator, expect

from e2e.harness.cluster import Cluster
from e2e.ui.browser import Tab
from e2e.ui.workload import MARKUP

MATRIX = "Machines against services"
PROMISED = """\
name: notes
x-quorate: {survive: node-loss}
services:
  app: {image: "notes:1", restart: always, x-quorate: {runtime: fake}}
"""


def cell(tab: Tab, service: str, lost: str) -> Locator:
    # Unlike get_by_text, this matches the name beside a badge in the same cell.
    row = tab.named(MATRIX).locator("tr").filter(has=tab.page.locator(f':text-is("{service}")'))
    return row.locator(f'[data-label="Without {lost}"]')


def machines_against_services(cluster: Cluster, tab: Tab) -> None:
    cluster.submit("till-web", stack="till", image="web:1", replicas=3)
    cluster.submit("till-printer", stack="till", image="printer:1", placement={"constraints": ["node.name == n3"]})
    report = json.loads(cluster.attempt("compose -p till check -o json").stdout)
    tab.go("stacks/default/till/survival")
    expect(cell(tab, "till-printer", "n3")).to_contain_text("stays down")
    expect(cell(tab, "till-printer", "n1")).to_be_empty()
    expect(cell(tab, "till-web", "n1")).to_contain_text("continues")
    tab.sees(report["summary"], within="If a machine dies")
    tab.sees(report["gaps"][0]["remedy"], within="Gaps")
    tab.look("survival-stack")

    tab.page.keyboard.type("gu")
    expect(cell(tab, "till-printer", "zone b")).to_contain_text("stays down")
    expect(tab.named(MATRIX).locator("tr", has_text="trainer")).to_contain_text("needs action")
    tab.look("survival-cluster")
    cluster.run("compose -p till down")
    expect(tab.named(MATRIX)).not_to_contain_text("till-printer")


def forecast_of_a_promise(cluster: Cluster, tab: Tab) -> None:
    tab.go("submit")
    tab.page.locator(".editor textarea").fill(PROMISED)
    tab.button("Plan").click()
    tab.sees("Forecast", "Survives the loss of any one machine", within="Plan for stack notes")
    tab.look("survival-forecast")


def large_survival_report(cluster: Cluster, tab: Tab) -> None:
    """This cluster has few nodes and no standby copies. The response is therefore replaced."""
    services = [{"namespace": "default", "job": f"service-{n}", "service": f"service-{n}"} for n in range(100)]
    recovery = {"effect": "LOSS_EFFECT_RECOVERS", "interruption": "34.100s", "lossMessage": "up to 15s"}
    machine = {"kind": "machine", "verdict": "SURVIVAL_VERDICT_SURVIVES"}
    scenarios = [
        {**machine, "name": f"n{n}", "impacts": [one | recovery for one in services[n % 5 :: 5]]} for n in range(39)
    ]
    down = services[-1] | {"effect": "LOSS_EFFECT_STAYS_DOWN"}
    fails = {"verdict": "SURVIVAL_VERDICT_FAILS"}
    scenarios.append({**machine, **fails, "name": "n39", "impacts": [down]})
    gap = {**services[-1], "severity": "GAP_SEVERITY_FATAL", "machines": ["n39"], "message": MARKUP, "remedy": MARKUP}
    report = {**fails, "summary": MARKUP, "services": services, "scenarios": scenarios, "gaps": [gap]}
    tab.page.route("**/CheckCluster", lambda route: route.fulfill(json={"report": report}))
    tab.go("survival")
    expect(cell(tab, "service-99", "n39")).to_contain_text("stays down")
    expect(cell(tab, "service-99", "n39")).to_be_in_viewport()
    tab.sees("outage ~35s", "writes lost: up to 15s", "10 more machines", MARKUP)
    expect(tab.page.locator("main :is(img, b)")).to_have_count(0)
    tab.look("survival-large")
    tab.page.unroute("**/CheckCluster")


STEPS = (machines_against_services, forecast_of_a_promise, large_survival_report)
