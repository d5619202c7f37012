"""Pushes to a real Gitea deploy a built service on three machines, which are unplugged during the runs."""

import shutil
from contextlib import suppress
from functools import partial

from e2e.harness.bed import BED, HOSTS, OUTSIDE, run
from e2e.harness.checks import Failure, exit_on_failure, expect, expect_equal, passed
from e2e.harness.cli import leader, until_healthy
from e2e.harness.engines import containers, expect_untouched
from e2e.harness.power import PowerCut, plug_in, unplug
from e2e.notifications.receiver import Receiver
from e2e.sources.app import FAILED, INTERRUPTED, SUCCEEDED, expect_words
from e2e.sources.forge import running_forge
from e2e.sources.shop import REPLICAS, Shop, quorate, visit, wait

CLUSTER_CA = BED / "hosts/m1/var/lib/quorate/node/tls/ca.pem"
FORGE_PORT = 3000


def push_to_deploy(shop: Shop) -> None:
    builder = shop.deploys(shop.push("v1"), "v1")
    hosts = sorted({container.partition("/")[0] for container in containers()})
    expect(len(hosts) > 1, f"all replicas are on {hosts}")
    passed(f"a push is built on {builder}, and served with its encrypted password by {', '.join(hosts)}")


def broken_commit(shop: Shop) -> None:
    alerts = Receiver(host=OUTSIDE)
    firing = partial(alerts.matching, "firing", "source-failed", "source shop")
    quorate(f"notify set ops {alerts.url} --group-wait 1s")
    revisions = shop.revisions()
    with shop.unchanged():
        commit = shop.push("v2", "    mem_limit: plenty\n")
        shop.verdict(commit)
        for what, report in (("the source", shop.source()), ("the alert", wait.until("the alert", firing)[0])):
            expect_words(what, report["message"], commit[:7], "compose.yaml:", "plenty")
    expect_equal("the runs of the broken commit", [run["state"] for run in shop.runs(commit)], [FAILED])
    expect_equal("the revisions", shop.revisions(), revisions)
    expect_equal("the number of alerts", len(firing()), 1)
    passed("a broken commit changes nothing, and is reported once")


def lost_leader(shop: Shop) -> None:
    host = separate_leader(shop)
    first = shop.push("v3")
    wait.until("the first push to be applied", lambda: first in shop.revisions(), interval=0.1)
    shop.push("v4")
    cut = unplug(host)
    # Without waiting for the election, so that its webhooks may find no leader.
    shop.deploys(shop.push("v5"), "v5", without=host)
    passed(f"three quick pushes, with the leader {host} unplugged among them, end at the last")
    bring_back(shop, cut)


def lost_builder(shop: Shop) -> None:
    separate_leader(shop)
    revisions = shop.revisions()
    shop.builds.status = None
    commit = shop.push("v6")
    wait.until("the build to begin", lambda: shop.builds.unaccepted)
    # That build still gets no response, but the next one does.
    shop.builds.status = 200
    cut = unplug(shop.runs(commit)[0]["node"])
    successor = shop.deploys(commit, "v6", without=cut.host)
    runs = [(run["node"], run["state"]) for run in shop.runs(commit)]
    expect_equal("the runs", runs, [(successor, SUCCEEDED), (cut.host, INTERRUPTED)])
    expect_equal("the revisions", shop.revisions(), [commit, *revisions])
    passed(f"{cut.host} is unplugged during its build, and {successor} deploys the commit")
    bring_back(shop, cut)


def lost_route(shop: Shop) -> None:
    for verdict in ("reject with tcp reset", "drop"):
        host = last_runner(shop)
        chain = f"chain out {{ type filter hook output priority 0; tcp dport {FORGE_PORT} {verdict}; }}"
        run("on", host, "nft", "-f", "-", stdin=f"table inet drill {{\n{chain}\n}}\n")
        shop.repository.write({"README.md": f"After {verdict}\n"})
        successor = shop.deploys(shop.repository.push("Edit the README"), "v6")
        run("on", host, "nft", "delete table inet drill")
        expect(successor != host, f"{host} has still reached the forge")
        passed(f"{host} cannot reach the forge ({verdict}), and {successor} deploys the commit")


def moved_runs(shop: Shop) -> None:
    before = containers()
    builds = len(shop.builds.accepted)
    hosts = [last_runner(shop)]
    with shop.unchanged():
        for _ in HOSTS[1:]:
            # A cordoned machine keeps its tasks, and is the last choice for a run.
            quorate(f"node cordon {hosts[-1]}")
            shop.repository.write({"README.md": f"After {hosts[-1]}\n"})
            hosts.append(shop.deploys(shop.repository.push("Edit the README"), "v6"))
            expect_untouched(f"the run on {hosts[-1]}", before)
    expect_equal("the machines of the runs", sorted(hosts), HOSTS)
    expect_equal("the number of builds", len(shop.builds.accepted), builds)
    passed("on each other machine, a commit with the same build inputs builds nothing and restarts no task")


def last_runner(shop: Shop) -> str:
    """The machine of the newest run, which is the first choice for the next."""
    return str(shop.source()["runs"][0]["node"])


def separate_leader(shop: Shop) -> str:
    """Returns the leader, which is now not the machine of the next run. Either then outlives the other."""
    runner = last_runner(shop)
    if leader() == runner:
        quorate(f"cluster transfer-leader {next(host for host in HOSTS if host != runner)}")
        until_healthy()
    return leader()


def bring_back(shop: Shop, cut: PowerCut) -> None:
    before = shop.source()["runs"], shop.revisions()
    with shop.unchanged(booting=cut.host):
        plug_in(cut)
        until_healthy()
        wait.until(f"{cut.host} to serve", lambda: visit(cut.host))
        wait.until(f"{REPLICAS} containers", lambda: len(containers()) == REPLICAS)
    shop.visit_replicas()
    expect_equal("the runs and revisions", (shop.source()["runs"], shop.revisions()), before)
    passed(f"{cut.host} returns, and nothing is rolled back or deployed again")


def main() -> None:
    sops = shutil.which("sops")
    if not sops:
        raise Failure("sops is not on the PATH")
    for host in HOSTS:
        (BED / "hosts" / host / "bin/sops").symlink_to(sops)
    until_healthy()
    with running_forge(BED / "gitea.log", FORGE_PORT, 2222, CLUSTER_CA, OUTSIDE) as forge:
        shop = Shop(forge)
        try:
            shop.add_source()
            for scene in (push_to_deploy, broken_commit, lost_leader, lost_builder, lost_route, moved_runs):
                scene(shop)
        except Failure:
            with suppress(Failure):
                print(shop.report())
            raise


if __name__ == "__main__":
    with exit_on_failure():
        main()
