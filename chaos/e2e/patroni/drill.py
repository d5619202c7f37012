"""The `patroni` drill: no committed row is lost while machines are unplugged, replaced, updated and drained."""

import argparse
import time
from collections.abc import Iterator
from contextlib import contextmanager

from e2e.harness.checks import exit_on_failure, expect, expect_equal, passed
from e2e.harness.power import PowerCut, plug_in, unplug
from e2e.patroni.client import Writer, query
from e2e.patroni.cluster import Cluster, patiently

# So many commits show that the database serves again.
STEADY_COMMITS = 100


class Drill:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.cluster.form()
        self.cluster.up(revision=1)
        patiently.retry(self.cluster.expect_whole)
        print(self.cluster.quorate("compose", "-p", "patroni", "check"))
        query("CREATE TABLE ledger (number integer PRIMARY KEY)")
        self.writer = Writer()
        self.late: list[str] = []
        self.until_writes()

    def until_writes(self) -> None:
        now = time.monotonic()
        patiently.until("commits", lambda: len(self.writer.times(now)) >= STEADY_COMMITS)

    @contextmanager
    def judged(self, what: str) -> Iterator[None]:
        report = patiently.retry(self.cluster.report)
        expect("maxLostWrites" not in report, f"check expects to lose writes: {report['summary']}")
        stated = float(report["maxInterruption"].removesuffix("s"))
        began = time.monotonic()
        yield
        patiently.retry(self.cluster.expect_whole)
        self.until_writes()
        expect_equal(f"{what}: lost rows", patiently.retry(self.writer.lost), set())
        gap = self.writer.longest_gap(began)
        if gap > stated:
            self.late.append(what)
        figures = f"longest gap {gap:.1f} s (stated: {stated:.0f} s), all {len(self.writer.commits)} rows are there"
        print(f"{'✗' if gap > stated else '✓'} {what}: {figures}", flush=True)

    def lose(self, node: str) -> PowerCut:
        cut = unplug(self.cluster.hosts.pop(node))
        self.until_writes()
        patiently.until(f"{node} to be down", lambda: "_DOWN" in self.cluster.quorate("node", "ls", "-o", "json"))
        return cut

    def unplug_and_return(self, node: str) -> None:
        role = "the primary" if node == self.cluster.primary() else "a replica"
        with self.judged(f"{node} unplugged with {role}"):
            cut = self.lose(node)
            plug_in(cut)
            self.cluster.hosts[node] = cut.host

    def unplug_each(self) -> None:
        for node in sorted(self.cluster.hosts):
            self.unplug_and_return(node)

    def replace(self) -> None:
        old = self.cluster.primary()
        with self.judged(f"{old}, with the primary, replaced under a new name"):
            self.lose(old)
            self.cluster.join("new")
            self.cluster.quorate("node", "demote", "--allow-even", old)
            self.cluster.quorate("node", "rm", old)
        # Now no commit succeeds without the new machine.
        self.unplug_and_return(self.cluster.primary())

    def reinstall(self) -> None:
        # This member founded etcd, and must not do so again.
        [node] = [one for one in self.cluster.hosts if self.cluster.execute(one, "etcd", "hostname") == "etcd-1"]
        with self.judged(f"{node} replaced under its own name"):
            self.lose(node)
            self.cluster.join(node)

    def update(self) -> None:
        with self.judged("all services updated"):
            self.cluster.up(revision=2)
        for node in self.cluster.hosts:
            revisions = [self.cluster.execute(node, service, "printenv", "REVISION") for service in ("db", "etcd")]
            expect_equal(f"revisions on {node}", revisions, ["2", "2"])

    def drain(self) -> None:
        node = self.cluster.primary()
        with self.judged(f"{node} drained with the primary"):
            self.cluster.quorate("node", "drain", node)
            expect_equal("databases on the drained node", self.cluster.containers(node, "db"), [])
            self.until_writes()
            self.cluster.quorate("node", "undrain", node)

    def expect_rows_everywhere(self) -> None:
        committed = {str(number) for number, _ in self.writer.commits}
        self.until_writes()
        for node in self.cluster.hosts:
            stored = self.cluster.sql(node, "SELECT number FROM ledger").split()
            expect_equal(f"rows that {node} lacks", committed.difference(stored), set())
        passed(f"each of the three members has all {len(committed)} committed rows")


STEPS = {
    "unplug": Drill.unplug_each,
    "replace": Drill.replace,
    "reinstall": Drill.reinstall,
    "update": Drill.update,
    "drain": Drill.drain,
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", nargs="+", choices=STEPS, default=STEPS, help="the steps to run")
    chosen = parser.parse_args().only
    cluster = Cluster()
    try:
        drill = Drill(cluster)
        for name, step in STEPS.items():
            if name in chosen:
                step(drill)
        drill.expect_rows_everywhere()
    finally:
        cluster.log_state()
    expect(not drill.late, f"writes stopped for longer than check stated: {drill.late}")


if __name__ == "__main__":
    with exit_on_failure():
        main()
