"""A stack of private images serves through changes and failures after its registry was destroyed."""

import time

from e2e.harness.bed import MANAGERS, address, enroll, start, until
from e2e.harness.checks import expect, expect_equal, passed
from e2e.harness.cli import quorate, until_healthy
from e2e.images import registry, site
from e2e.images.registry import push

WEB_PORT = 8003
WORKER_PORT = 8004
NEWCOMER = "n1"
# Two replicas leave no gap. This allows for a request that was on its way to a stopping one.
MAX_GAP_SECONDS = 2


def services(web: str, worker: str, setting: str = "") -> dict[str, site.Service]:
    environment = {"SETTING": setting}
    single = {"x-quorate": {"update": {"minHealthy": "1s"}, "migrate": {"minHealthy": "1s"}}}
    return {
        "web": site.service(web, WEB_PORT, environment=environment, deploy={"replicas": 2}, **single),
        "worker": site.service(worker, WORKER_PORT, environment=environment, **single),
    }


def until_both_serve(web: str, worker: str) -> None:
    site.until_serves(WEB_PORT, web)
    site.until_serves(WORKER_PORT, worker)


def run() -> None:
    with registry.serving():
        old, new, worker = push("web:1", "one"), push("web:2", "two"), push("worker:1", "work", 20_000_000)
        registry.log_in("m1")
        # The clients and the visitors are on m1, so the machine that dies must be another.
        quorate("node", "cordon", "m1")
        site.up("shop", services(old, worker), "--with-registry-auth").checked()
        site.up("shop", services(new, worker)).checked()
        quorate("node", "uncordon", "m1")
        site.until_kept(old, new, worker)
    passed("the stack is deployed, and its registry is destroyed")

    with site.visited(WEB_PORT) as visits:
        site.up("shop", services(new, worker, "!")).checked()
        until_both_serve("two!", "work!")
        passed("a setting was changed")
        quorate("job", "revert", "shop-web", "1")
        until_both_serve("one", "work!")
        passed("a service went back to its previous image")
        [drained] = site.nodes_of("shop-worker")
        quorate("node", "drain", drained, "--yes")
        until_both_serve("one", "work!")
        expect(drained not in site.nodes_of("shop-web") + site.nodes_of("shop-worker"), "a task has stayed")
        passed(f"{drained} was drained")
    expect(visits.longest_gap() < MAX_GAP_SECONDS, f"the site was away for {visits.longest_gap():.1f} s")
    quorate("node", "undrain", drained)
    if site.nodes_of("shop-worker") == ["m1"]:
        quorate("node", "drain", "m1", "--yes")
        quorate("node", "undrain", "m1")
    site.until_kept(old, worker)

    [dead] = site.nodes_of("shop-worker")
    began = time.monotonic()
    site.destroy(dead)
    until("the replacements", lambda: site.page(WORKER_PORT) and dead not in site.nodes_of("shop-worker"))
    until("both replicas", lambda: len([node for node in site.nodes_of("shop-web") if node != dead]) == 2)
    until_both_serve("one", "work!")
    passed(f"{dead} died, and everything was back after {time.monotonic() - began:.1f} s")

    token = quorate("cluster", "token", "create", "--role", "agent", "-q").strip()
    enroll(NEWCOMER, "join", address("m1"), "--token", token)
    others = [host for host in MANAGERS if host != dead]
    for host in others:
        quorate("node", "cordon", host)
    quorate("scale", "shop-web=3", "shop-worker=2")
    arrived = [site.nodes_of(job).count(NEWCOMER) for job in ("shop-web", "shop-worker")]
    expect_equal("the new replicas", arrived, [1, 1])
    passed(f"{NEWCOMER} joined, and got both images from the cluster")

    for host in others:
        quorate("node", "uncordon", host)
    site.down("shop")
    start(dead)
    until_healthy()
