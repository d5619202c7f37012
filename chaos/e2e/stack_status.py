"""A port that a node cannot open fails `up`, and shows on every manager, in the metrics and in a notification.

Three agents share the machine, and none takes another's listener for such a fault.
"""

import signal
import socket
from urllib.request import urlopen

from e2e.harness.checks import exit_on_failure, expect, expect_equal, passed
from e2e.harness.local_cluster import LocalCluster, local_cluster
from e2e.harness.wait import Wait
from e2e.notifications.receiver import Receiver

until = Wait(150, interval=0.5).until

AGENTS = ("n1", "n2", "n3")
SHOP = """\
name: shop
services:
  web:
    image: quorate-test/busybox:1
    pull_policy: never
    init: true
    command: [httpd, -f, -p, "8080", -h, /www]
    ports: [{{target: 8080, published: "{port}", host_ip: 127.0.0.1, mode: ingress}}]
"""


def metrics(cluster: LocalCluster) -> str:
    with urlopen(f"http://{cluster.address(cluster.leader(), 'admin')}/metrics", timeout=30) as response:
        return str(response.read().decode())


def a_taken_port_shows_everywhere(cluster: LocalCluster, receiver: Receiver, port: int) -> None:
    (cluster.home / "compose.yaml").write_text(SHOP.format(port=port))
    problem = f"port {port}/tcp: it is not open on {', '.join(AGENTS)}"
    cluster.refused("compose up", 4, problem)
    for command in ("compose ps", "compose ls", "status"):
        cluster.refused(command, 0, "down", problem)
    shown = {
        cluster.refused(f"status shop --manager {cluster.address(name)} --consistency stale", 4, problem)
        for name in cluster.managers
    }
    expect(len(shown) == 1, f"the managers disagree: {shown}")
    series = 'quorate_stack_health{namespace="default",stack="shop",health="down"} 1'
    expect(series in metrics(cluster), f"the leader does not export {series}")
    [event] = until("the alert", lambda: receiver.matching("firing", "stack-unhealthy", "stack shop"))
    expect(problem in event["message"], f"the alert says: {event['message']}")
    passed("up, ps, ls, status, the metrics and the webhook report the port")


def the_next_leader_reports_the_recovery(cluster: LocalCluster, receiver: Receiver) -> None:
    until("the recovery", lambda: receiver.matching("resolved", "stack-unhealthy", "stack shop"))
    alerts = {event["id"] for event in receiver.matching("firing", "stack-unhealthy", "stack shop")}
    expect_equal("the number of alerts", len(alerts), 1)
    expect("is healthy" in cluster.run("status shop"), "the stack is not healthy")
    cluster.run("compose down")
    expect("quorate_stack_health{" not in metrics(cluster), "the removed stack still has a series")
    passed("the stack recovers once the port is free, and its series end with it")


def responds(port: int) -> bool:
    try:
        with urlopen(f"http://127.0.0.1:{port}/", timeout=5) as response:
            return bool(response.read() == b"quorate\n")
    except OSError:
        return False


def the_port_outlives_any_agent(cluster: LocalCluster, port: int) -> None:
    cluster.run("compose up")
    for name in AGENTS:
        cluster.kill(name)
        until(f"the port to respond without {name}", lambda: responds(port))
        cluster.restart(name)
        cluster.wait_node(name)
    until("the stack to be healthy", lambda: "is healthy" in cluster.attempt("status shop").stdout)
    passed("another agent takes the port over when one dies")


def main() -> None:
    # Unwind on SIGTERM, so that the cluster is removed.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with exit_on_failure(), local_cluster(3, {"nodes.lease": "30s"}) as cluster:
        cluster.run("network configure --mode bridge")
        for name in AGENTS:
            cluster.add_agent(name, runtime="docker")
        receiver = Receiver()
        cluster.run(f"notify set ops {receiver.url} --group-wait 1s")
        with socket.create_server(("127.0.0.1", 0)) as rival:
            port = rival.getsockname()[1]
            a_taken_port_shows_everywhere(cluster, receiver, port)
            cluster.kill_leader()
        the_next_leader_reports_the_recovery(cluster, receiver)
        the_port_outlives_any_agent(cluster, port)


if __name__ == "__main__":
    main()
