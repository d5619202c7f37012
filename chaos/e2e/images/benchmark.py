"""The interruption of an update beside Docker Compose's, failover by image size, and the memory of a transfer."""

import shutil
import statistics
import threading
import time
from pathlib import Path

from e2e.harness.bed import BED, MANAGERS, address, enroll, run, start, until
from e2e.harness.checks import expect, passed
from e2e.harness.cli import leader, quorate, until_healthy
from e2e.images import registry, site
from e2e.images.registry import BUILDER, client_setting, misbehaving, push
from e2e.images.updates import database, log_in
from e2e.images.without_registry import NEWCOMER

PORT = 8001
ROUNDS = 3
PULL_SECONDS = 20
SLOW_BYTES = 4_000_000
LARGE_BYTES = 500_000_000


def compose(services: dict[str, site.Service], *words: str) -> None:
    program = shutil.which("docker-compose") or "docker-compose"
    run("on", BUILDER, client_setting(), program, "-f", site.write("peer", services), *words)


def update_interruption() -> None:
    registry.log_in(BUILDER)
    first = database(push("slow:0", "v0"))
    site.up("slow", first).checked()
    compose(first, "up", "--detach")
    ours, theirs = [], []
    for number in range(1, ROUNDS + 1):
        services = database(push(f"slow:{number}", f"v{number}", SLOW_BYTES))
        with misbehaving(bytes_per_second=SLOW_BYTES // PULL_SECONDS):
            with site.visited(PORT) as visits:
                site.up("slow", services).checked()
                site.until_serves(PORT, f"v{number}")
            ours.append(visits.longest_gap())
            with site.visited(PORT, BUILDER) as visits:
                compose(services, "up", "--detach")
                site.until_serves(PORT, f"v{number}", BUILDER)
            theirs.append(visits.longest_gap())
    site.down("slow")
    compose(first, "down")
    passed(f"an update with a pull of {PULL_SECONDS} s, beside Docker Compose: {compared(ours, theirs)}")


def compared(measured: list[float], base: list[float]) -> str:
    def listed(seconds: list[float]) -> str:
        return ", ".join(f"{one:.2f}" for one in seconds)

    ratio = statistics.median(measured) / statistics.median(base)
    return f"{listed(measured)} s against {listed(base)} s; the ratio of the medians is {ratio:.2f}"


def resident_bytes(host: str) -> int:
    status = Path(f"/proc/{(BED / f'{host}.pid').read_text().strip()}/status").read_text()
    return next(int(line.split()[1]) << 10 for line in status.splitlines() if line.startswith("VmRSS"))


def transfer_memory() -> None:
    """Scales onto a new node, and samples every node process meanwhile."""
    token = quorate("cluster", "token", "create", "--role", "agent", "-q").strip()
    enroll(NEWCOMER, "join", address("m1"), "--token", token)
    nodes = [*MANAGERS, NEWCOMER]
    before = {host: resident_bytes(host) for host in nodes}
    peak = dict(before)
    is_over = threading.Event()

    def sample() -> None:
        while not is_over.wait(0.05):
            peak.update({host: max(peak[host], resident_bytes(host)) for host in nodes})

    sampler = threading.Thread(target=sample)
    sampler.start()
    began = time.monotonic()
    try:
        quorate("scale", f"large-web={len(nodes)}")
    finally:
        is_over.set()
        sampler.join()
    took = time.monotonic() - began
    expect(NEWCOMER in site.nodes_of("large-web"), "no task went to the new node")
    growth = ", ".join(f"{host} {(peak[host] - before[host]) / 2**20:.0f} MiB" for host in nodes)
    passed(f"copying {LARGE_BYTES // 10**6} MB to {NEWCOMER} took {took:.0f} s, and added to the nodes: {growth}")


def failover(stack: str, port: int, image: str) -> float:
    """The time from the death of a service's node, which is neither m1 nor the leader, until it serves again."""
    if site.nodes_of(f"{stack}-web") == ["m1"]:
        quorate("node", "drain", "m1", "--yes")
        quorate("node", "undrain", "m1")
    site.until_kept(image)
    if leader() != "m1":
        quorate("cluster", "transfer-leader", "m1")
        until_healthy()
    [host] = site.nodes_of(f"{stack}-web")
    site.until_serves(port, stack)
    began = time.monotonic()
    site.destroy(host)
    until("the replacement", lambda: site.page(port), interval=0.05)
    took = time.monotonic() - began
    start(host)
    until_healthy()
    return took


def run_all() -> None:
    ports = {"large": PORT + 1, "tiny": PORT + 2}
    with registry.serving():
        log_in(registry.behaviour.password)
        update_interruption()
        images = {"large": push("large:1", "large", LARGE_BYTES), "tiny": push("tiny:1", "tiny")}
        quick = {"x-quorate": {"migrate": {"minHealthy": "1s"}}}
        for stack, image in images.items():
            site.up(stack, {"web": site.service(image, ports[stack], **quick)}).checked()
        site.until_kept(*images.values())
    # Only the first failover is certain to find the image on no other node than its spare.
    times = {stack: [failover(stack, ports[stack], images[stack])] for stack in images}
    for _ in range(1, ROUNDS):
        for stack, image in images.items():
            times[stack].append(failover(stack, ports[stack], image))
    by_size = compared(times["large"], times["tiny"])
    passed(f"failover of a large image without a registry, beside a tiny one: {by_size}")
    transfer_memory()
