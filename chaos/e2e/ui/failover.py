"""The page while managers fail. No step reloads it unless it says so."""

import signal
import time

from playwright.sync_api import expect

from e2e.harness.cluster import Cluster
from e2e.ui.browser import Tab
from e2e.ui.workload import MANAGERS, MARKUP, deploy_web, write_log


def serving_manager(tab: Tab) -> str:
    tab.sees("Live", within="Connection")
    return str(tab.named("Connection").inner_text().split("via ")[1].strip())


def kill_the_leader_that_served_the_page_and_roll_back(cluster: Cluster, tab: Tab) -> None:
    deploy_web(cluster, "1.6")
    old = cluster.leader()
    tab.page.goto(f"https://{cluster.address(old)}/ui/#/jobs/default/logger/logs")
    tab.log_in(cluster.run("auth token create on-call --policy operator"))
    tab.sees(MARKUP, within="Output")
    tab.sees(f"Leader {old} · via {old}", within="Connection")

    start = time.monotonic()
    cluster.kill(old)
    write_log(cluster, "written during the election")
    new = cluster.leader()
    assert new != old
    tab.sees(f"Leader {new}", within="Connection")
    print(f"  {new} is shown as the leader {time.monotonic() - start:.1f} s after {old} was killed")
    tab.sees("written during the election", within="Output")
    assert tab.named("Output").inner_text().count(MARKUP) == 1
    tab.go("topology")
    tab.sees("leader", within=f"Manager {new}")
    tab.sees("unreachable", within=f"Manager {old}")
    tab.look("leader-lost")

    tab.go("jobs/default/shop-web")
    tab.sees("awaiting promotion")
    tab.act("Roll back", "deployment rollback default/shop-web@3", "shop/web:1.5")
    tab.sees("rolls back version 3", "successful", within="Deployment")
    assert "shop/web:1.5" in cluster.run("job inspect shop-web")
    assert "ControlDeployment" in cluster.run("audit --user on-call")


def lose_the_quorum_and_then_every_manager(cluster: Cluster, tab: Tab) -> None:
    cluster.kill(serving_manager(tab))
    tab.sees("The cluster has no quorum")
    expect(tab.button("Scale")).to_be_disabled()
    (last,) = (name for name in MANAGERS if name in cluster.processes)
    tab.go("")
    tab.sees("Lost", "shop-web")
    tab.look("no-quorum")
    cluster.kill(last)
    tab.sees("No manager can be reached", "shop-web")
    tab.look("disconnected")
    for name in MANAGERS:
        cluster.restart(name)
    tab.sees("3 of 3")
    cluster.submit("after-outage", "-d", image="any:1")
    tab.sees("after-outage")


def local_link_survives_a_frozen_manager_and_reloads_without_a_quorum(cluster: Cluster, tab: Tab) -> None:
    url = cluster.start("ui", "ui")["url"]
    tab.page.goto(url.split("#")[0])
    tab.sees("open the whole link")
    tab.page.goto(url)
    frozen = serving_manager(tab)
    assert "key=" not in tab.page.url
    tab.go("nodes/n2")
    tab.sees("zone=a")
    cluster.processes[frozen].send_signal(signal.SIGSTOP)
    tab.act("Cordon", "node cordon n2")
    tab.sees("cordoned")
    cluster.kill(serving_manager(tab))
    cluster.kill(frozen)
    tab.page.reload()
    tab.sees("The cluster has no quorum", "shop-web[")


STEPS = (
    kill_the_leader_that_served_the_page_and_roll_back,
    lose_the_quorum_and_then_every_manager,
    local_link_survives_a_frozen_manager_and_reloads_without_a_quorum,
)
