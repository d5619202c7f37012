"""Breaks n2's tunnel in several ways, while a task on m1 sends requests to replicas on n1 and n2."""

import os
import shutil
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from e2e.harness.bed import BED, address, kill, start, until
from e2e.harness.checks import expect, expect_equal, passed
from e2e.harness.cli import quorate
from e2e.harness.tasks import Task, job, tasks
from e2e.network import sampler
from e2e.network.hosts import daemon, dropping, n2_behind_router, translating
from e2e.notifications.receiver import Receiver

# The virtual address, the tasks' name, the ingress port and the gateway.
TARGETS = {"web:8080", "tasks.web:8080", f"{address('m1')}:8200", f"{address('m1')}:80"}
SAMPLES = BED / "samples"
FAILED = "-"
# Longer than two verdicts, and than the interval at which a daemon repairs its tunnel.
OBSERVED_SECONDS = 7


class Sample(NamedTuple):
    began: float
    target: str
    server: str


def samples(since: float) -> list[Sample]:
    rows = (line.split() for line in SAMPLES.read_text().split("\n")[:-1])
    return [Sample(float(began), target, server) for began, target, server in rows if float(began) >= since]


def last_failure(since: float) -> float:
    return max((one.began for one in samples(since) if one.server == FAILED), default=since)


def until_steady(since: float) -> float:
    """Waits until requests have stopped failing, and returns how long after `since` the last failed one began."""
    until("requests to stop failing", lambda: samples(last_failure(since) + OBSERVED_SECONDS))
    return last_failure(since) - since


def verdicts() -> int:
    """How often m1 has changed its mind about the tunnel."""
    return (BED / "hosts/m1/var/lib/quorate/node/agent/network/daemon.log").read_text().count("the tunnel to n2")


class Tunnels:
    def __init__(self, client: Task) -> None:
        self.client = client
        shutil.copy(Path(sampler.__file__), BED / "bin")
        # The page needs packets of the full MTU.
        script = "(seq 2000; hostname -i) >/tmp/index.html; exec httpd -f -p 8080 -h /tmp"
        web = job(
            "web",
            "",
            ["sh", "-c", script],
            replicas=2,
            env={"PATH": "/bin"},
            health={"readiness": {"tcp": {"port": 8080}, "interval": "500ms"}},
            placement={"constraints": ["node.name != m1"], "maxPerNode": 1},
            ports={"http": {"container": 8080, "publish": {"mode": "ingress", "port": 8200}}},
            routes=["web.test"],
        )
        quorate("run", web)
        [self.replica] = [task.address for task in tasks("web") if task.host == "n2"]

    @contextmanager
    def traffic(self) -> Iterator[None]:
        command = [*self.client.enter, "/usr/bin/python3", "-BS", str(BED / "bin/sampler.py"), *TARGETS]
        with SAMPLES.open("a") as file, subprocess.Popen(command, stdout=file) as process:
            try:
                self.until_used()
                yield
            finally:
                process.kill()

    def until_used(self) -> float:
        """Waits until every target has led to n2, and returns how long the first took."""
        since = time.monotonic()

        def served() -> list[Sample]:
            return [one for one in samples(since) if one.server == self.replica]

        until("traffic to reach n2", lambda: {one.target for one in served()} == TARGETS)
        return min(served()).began - since

    def is_avoided(self, what: str, rule: str) -> None:
        with dropping("n2", rule):
            left = until_steady(time.monotonic())
        expect(left > 0, f"no request noticed {what}")
        passed(f"traffic leaves {what} after {left:.1f} s, and returns after {self.until_used():.1f} s")

    def avoidance(self, kind: str, port: int) -> None:
        inbound = f"INPUT -p udp --dport {port}"
        outbound = f"OUTPUT -p udp --dport {port}"
        with self.traffic():
            self.is_avoided(f"a {kind} tunnel that is blocked inbound", inbound)
            self.is_avoided(f"a {kind} tunnel that drops large packets", f"{outbound} -m length --length 1200:65535")
            kill("m1")
            self.is_avoided(f"a {kind} tunnel that is blocked outbound, without a manager,", outbound)
            start("m1")

    def stays_used(self, situation: str) -> None:
        before = verdicts()
        since = time.monotonic()
        until("more requests", lambda: samples(since + OBSERVED_SECONDS))
        self.until_used()
        expect_equal(f"verdicts on n2 {situation}", verdicts(), before)

    def absent_daemon(self) -> None:
        kill("n2")
        with self.traffic():
            for how in (signal.SIGSTOP, signal.SIGKILL):
                os.kill(daemon("n2"), how)
                self.stays_used(f"after {how.name}")
        start("n2")
        passed("a node keeps its traffic while its daemon is frozen or dead")

    def home_router(self) -> None:
        with self.traffic(), n2_behind_router("192.168.7"):
            with translating("192.168.7.2", "10.1.0.101"):
                until("n2's new address", lambda: "192.168.7.2" in quorate("network", "status"))
                until_steady(time.monotonic())
                self.until_used()
            with translating("192.168.7.2", "10.1.0.102"):
                back = self.until_used()
                self.stays_used("behind its router")
        passed(f"a node behind a home router serves again {back:.1f} s after the router's address changes")


def reports(bed_address: str) -> None:
    receiver = Receiver(host=bed_address)
    quorate("notify", "set", "ops", receiver.url, "--kinds", "tunnel-failed", "--group-wait", "1s")
    text = "the tunnel between n2 and m1, n1 is dead: open UDP port 4790"
    with dropping("n2", "INPUT -p udp --dport 4790"):
        until("the status", lambda: text in quorate("network", "status") and text in quorate("status"))
        [event] = until("the alert", lambda: receiver.matching("firing", "tunnel-failed", "node n2"))
        expect("UDP port 4790" in event["message"], f"the alert names no port: {event}")
    until("the recovery", lambda: receiver.matching("resolved", "tunnel-failed", "node n2"))
    expect_equal("the alerts' subjects", {event["subject"] for event in receiver.events()}, {"node n2"})
    quorate("notify", "rm", "ops", "--yes")
    passed("the status and one notification name a dead tunnel's nodes and port")


def public_address() -> None:
    with n2_behind_router("203.0.113"):
        until("the warning", lambda: "such as 203.0.113.2 (n2)" in quorate("network", "status"))
        expect("unencrypted" in quorate("status"), "the general status does not warn")
    until("the warning to end", lambda: "unencrypted" not in quorate("network", "status"))
    passed("VXLAN to a public address is warned about")
