"""The cluster and jobs that the drill shows."""

from e2e.harness.cluster import Cluster, until

MANAGERS = ("m1", "m2", "m3")
MARKUP = "<img src=x onerror=alert(1)><b>bold</b>"
SECRET = "never-on-a-page"
RESOURCES = {"reserve": {"cpu": "150m", "memory": "512MiB"}}
QUICK = {"minHealthy": "100ms", "parallelism": "all"}


def start_managers(cluster: Cluster) -> None:
    for name in MANAGERS:
        cluster.add_node(name, "manager", "--dedicated")
    until("three voters", lambda: cluster.run("cluster members -o json").count("MANAGER_ROLE_VOTER") == 3)


def deploy_web(cluster: Cluster, tag: str, flags: str = "-d") -> None:
    cluster.submit(
        "shop-web",
        flags,
        stack="shop",
        image=f"shop/web:{tag}",
        replicas=6,
        resources=RESOURCES,
        update={"canary": 1, **QUICK},
        migrate=QUICK,
    )


def write_log(cluster: Cluster, line: str) -> None:
    with (cluster.home / "output").open("a") as output:
        print(line, file=output)


def populate(cluster: Cluster) -> None:
    for name, zone in (("n1", "a"), ("n2", "a"), ("n3", "b")):
        cluster.add_node(name, "agent", f"--label zone={zone}")
    cluster.run(f"network configure --mode bridge --http-port {cluster.port('gateway', 'http')}")
    cluster.run("secret create db-password -", SECRET)
    cluster.run("volume create uploads")
    write_log(cluster, MARKUP)
    # It ends with its agent.
    follow = ["tail", f"--pid={cluster.processes['n1'].pid}", "-f", str(cluster.home / "output")]
    cluster.submit(
        "logger",
        runtime="process",
        command=follow,
        labels={"note": MARKUP},
        placement={"constraints": ["node.name == n1"]},
    )
    cluster.submit("mailer", "-d", image="mailer:3", env={"FAKE_FAIL_PULL": "manifest for mailer:3 not found"})
    cluster.submit("trainer", "-d", image="trainer:1", resources={"reserve": {"memory": "4TiB"}})
    cluster.submit("wiki", namespace="team", image="wiki:2", migrate=QUICK)
    # No gateway reaches simulated tasks, so the job with the route is failing.
    cluster.submit(
        "shop-api",
        stack="shop",
        image="shop/api:2.1",
        replicas=4,
        resources=RESOURCES,
        migrate=QUICK,
        ports={"http": {"container": 8080}},
        routes=[{"host": "shop.test", "port": "http"}],
    )
    deploy_web(cluster, "1.4", flags="")
