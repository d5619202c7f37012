"""The `upgrade-stack` drill: a rolling upgrade from the last release, with mTLS, the overlay and a stack under traffic.

The bed starts with the release. The managers also run tasks, and the agent n1 stays old until they are all upgraded.
"""

import argparse
import json
import shutil
import signal
import threading
import time
from collections import Counter
from pathlib import Path
from typing import Any

from e2e.application import upgrade_data, upgrade_fenced, upgrade_processes
from e2e.harness.bed import BED, HOSTS, MANAGERS, kill, run, start, until
from e2e.harness.checks import Failure, exit_on_failure, expect, expect_equal, passed
from e2e.harness.cli import attempt, leader, quorate, until_healthy
from e2e.harness.engines import containers, expect_untouched
from e2e.harness.load import GATEWAY_PORT, Load, Result, expect_no_failures, expect_rows_kept, request
from e2e.harness.paths import ROOT
from e2e.harness.tasks import job
from e2e.harness.wait import Wait

AGENT = "n1"
PROJECT = BED / "notes"
INGRESS_PORT = 8080
# Merged into the example stack, so that the gateway carries traffic as well as the ingress port.
OVERRIDE = {"services": {"web": {"expose": [8080], "x-quorate": {"routes": ["shop.test"]}}}}
# `upgrade-plan` fails while a manager catches up.
until_caught_up = Wait(90, interval=1, tolerated=(Failure,)).until


class Cli:
    """One version of the command line."""

    def __init__(self, executable: Path) -> None:
        self.executable = executable
        self.version = run(executable, "--version").split()[1]

    def run(self, *words: str | Path, stdin: str = "") -> str:
        return quorate(*words, stdin=stdin, executable=self.executable)

    def document(self, *words: str) -> Any:
        return json.loads(self.run(*words, "-o", "json"))

    def compose_up(self) -> None:
        self.run("compose", "-f", PROJECT / "compose.yaml", "-f", PROJECT / "override.json", "up")

    def job_versions(self) -> dict[str, int]:
        return {listed["name"]: listed["version"] for listed in self.document("job", "ls")["jobs"]}


class Writer:
    """Writes to the cluster's state, one command after the other. Each command must succeed."""

    def __init__(self, cli: Cli) -> None:
        self.cli = cli
        self.acknowledged: list[str] = []
        self.failures: list[str] = []
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.write, daemon=True)
        self.thread.start()

    def write(self) -> None:
        while not self.stopping.wait(0.2):
            name = f"write-{time.monotonic_ns()}"
            try:
                self.cli.run("config", "create", name, stdin=name)
                self.acknowledged.append(name)
            except Failure as failure:
                self.failures.append(str(failure))

    def stop_and_check(self) -> None:
        self.stopping.set()
        self.thread.join()
        expect(not self.failures, f"{len(self.failures)} writes failed: {self.failures[:3]}")
        lost = set(self.acknowledged) - set(self.cli.run("config", "ls").split())
        expect(self.acknowledged and not lost, f"{len(lost)} of {len(self.acknowledged)} writes were lost")
        passed(f"All {len(self.acknowledged)} writes of the {self.cli.version} CLI succeeded and are stored")


def deploy(cli: Cli) -> None:
    shutil.copytree(ROOT / "config/compose/notes", PROJECT)
    (PROJECT / ".env").write_text("DB_PASSWORD=only-for-this-drill\n")
    (PROJECT / "override.json").write_text(json.dumps(OVERRIDE))
    cli.compose_up()
    entrances = [(host, port) for host in HOSTS for port in (GATEWAY_PORT, INGRESS_PORT)]
    until("every host to serve", lambda: not any(request(host, "/", port=port).error for host, port in entrances))
    passed(f"Release {cli.version} runs the stack on {len(HOSTS)} hosts")


def remove_stack_with_new_cli(old: Cli, new: Cli) -> None:
    service = {
        "image": "quorate-test/busybox:1",
        "pull_policy": "never",
        "command": "sleep 1d",
        "stop_signal": "SIGKILL",
    }
    services = {"db": {**service, "volumes": ["data:/data"]}, "app": {**service, "depends_on": ["db"]}}
    file = BED / "brief.json"
    file.write_text(json.dumps({"name": "brief", "services": services, "volumes": {"data": {}}}))

    def stack_has(kind: str) -> bool:
        return "brief" in old.run(kind, "ls")

    old.run("compose", "-f", file, "up")
    expect(stack_has("job") and stack_has("volume"), "the stack to remove is not listed")
    new.run("compose", "-f", file, "down")
    expect(not stack_has("job") and not stack_has("network"), "compose down left a job or a network")
    expect(stack_has("volume"), "compose down deleted a volume")
    new.run("compose", "-f", file, "down", "--volumes")
    until("the volume to be deleted", lambda: not stack_has("volume"))
    passed(f"The {new.version} CLI removes a stack from managers of release {old.version}")


def expect_no_change(cli: Cli, versions: dict[str, int]) -> None:
    """Applies the Compose files and the job file again."""
    cli.compose_up()
    upgrade_data.up(cli.run)
    upgrade_processes.expect_unchanged(cli.run)
    now = cli.job_versions()
    found = {name: now.get(name) for name in versions}
    expect_equal(f"the jobs' versions after the {cli.version} CLI", found, versions)


def network_daemon(host: str) -> Path:
    """The executable of a host's network daemon."""
    pid = (BED / "hosts" / host / "var/lib/quorate/node/agent/network/lock").read_text().strip()
    return Path(f"/proc/{pid}/exe").resolve()


def compare_digests(cli: Cli) -> str:
    report = cli.document("raft", "verify")
    expect(len(report["same"]) == len(MANAGERS), f"the state digests differ: {report}")
    return f"the digests agree at revision {report['revision']}"


def cluster_version(cli: Cli) -> int:
    return max(int(manager["status"]["clusterVersion"]) for manager in cli.document("raft", "status"))


class Upgrade:
    """Changes the hosts' executables, one host at a time."""

    def __init__(self, old: Cli, new: Cli) -> None:
        self.old = old
        self.new = new
        # How often each host's executable has changed.
        self.changes: Counter[str] = Counter()

    def next_host(self, candidates: set[str]) -> str:
        """The host that `upgrade-plan` names, which must be among the candidates."""

        def named() -> str:
            member = self.new.document("cluster", "upgrade-plan")["member"] or {}
            expect(member.get("name") in candidates, f"it names {member}")
            return str(member["name"])

        return until_caught_up(f"upgrade-plan to name one of {sorted(candidates)}", named)

    def reported_versions(self, host: str) -> set[str]:
        """The versions of a host's agent and manager, as the cluster knows them."""
        nodes = self.new.document("node", "ls")["nodes"]
        members = self.new.document("raft", "peers")["members"]
        of_agent = {node["agentVersion"] for node in nodes if node["name"] == host}
        return of_agent | {member["binaryVersion"] for member in members if member["name"] == host}

    def install(self, host: str, cli: Cli) -> None:
        installed = BED / "hosts" / host / "bin/quorate"
        installed.unlink()
        installed.symlink_to(cli.executable)
        kill(host, signal.SIGTERM)
        start(host)
        self.changes[host] += 1
        until(f"{host} to report version {cli.version}", lambda: self.reported_versions(host) == {cli.version})
        until(f"the network daemon of {host} to be replaced", lambda: network_daemon(host) == cli.executable)
        until_healthy()
        passed(f"{host} runs {cli.version}; {compare_digests(self.new)}")

    def check_under(self, manager: str) -> None:
        """Old and new agents obey this leader, and old and new managers apply its entries alike."""
        transfer = ("cluster", "transfer-leader", manager)
        until(f"{manager} to lead", lambda: leader() == manager or attempt(*transfer) is not None)
        until_healthy()
        upgrade_processes.run_everywhere(self.new.run)
        passed(f"Every agent runs a task for the leader {manager}; {compare_digests(self.new)}")

    def replace_managers(self) -> None:
        initial = cluster_version(self.new)
        outdated = set(MANAGERS)
        while outdated:
            host = self.next_host(outdated)
            expect_equal("the cluster version while a manager is old", cluster_version(self.new), initial)
            self.install(host, self.new)
            outdated.remove(host)
            if outdated:
                self.check_under(host)
                # An old manager leads afterwards, so that the last one is upgraded while it leads.
                self.check_under(max(outdated))
            is_last_chance_to_go_back = len(outdated) == 1
            if is_last_chance_to_go_back:
                self.install(host, self.old)
                self.install(host, self.new)
        supported = min(int(manager["status"]["followsVersion"]) for manager in self.new.document("raft", "status"))
        until(f"cluster version {supported}", lambda: cluster_version(self.new) == supported)
        passed(f"The cluster version went from {initial} to {supported}")


def expect_one_revision(new: Cli) -> None:
    """The running stack has exactly one revision, which records its jobs as they are."""
    history = ("compose", "-p", "notes", "history")
    revisions = new.document(*history)["revisions"]
    causes = [revision["cause"] for revision in revisions]
    expect(causes == ["STACK_REVISION_CAUSE_APPLY"] and revisions[0]["healthy"], f"the history is {revisions}")
    recorded = {one["name"]: one["version"] for one in new.document(*history, "1")["revision"]["jobs"]}
    running = {name: version for name, version in new.job_versions().items() if name.startswith("notes-")}
    expect(recorded == running, f"the revision has {recorded}, but the stack has {running}")
    passed(f"The stack keeps a healthy revision 1, with its {len(recorded)} jobs")


def use_old_cli_and_agent(old: Cli) -> None:
    """Runs, updates and removes a job on the old agent. It reaches the stack over the overlay."""
    for version in ("first", "second"):
        script = f"until wget -qO- 10.0.0.1:{INGRESS_PORT}/motd; do sleep 1; done; echo {version}; exec sleep 1000"
        old.run("run", job("visitor", AGENT, ["/bin/sh", "-c", script], volumes=[]))
    until("the job's output", lambda: "second" in old.run("logs", "visitor"))
    old.run("scale", "visitor=2")
    expect(old.run("exec", "visitor[1]", "--", "echo", "hello").strip() == "hello", "exec printed something else")
    for command in ("cluster status", "node ls", "ps", "deployment ls", "service ls", "volume ls", "secret ls"):
        old.run(*command.split())
    expect("web" in old.run("compose", "-p", "notes", "ps"), "compose ps does not list the stack")
    old.run("stop", "visitor", "--purge", "--yes")
    until("the job's containers to stop", lambda: not any("visitor" in container for container in containers()))
    passed(f"The {old.version} CLI and agent work with the upgraded managers")


def without_idle_closes(results: list[Result], replacements: Counter[str]) -> list[Result]:
    """Drops the one request with which each client finds that a replaced gateway has closed its idle connection.

    HTTP allows that at any time, and these clients do not look before they send. Such a request must have had no effect.
    """
    stored = set(request(AGENT, "/rows").content["rows"])
    closes: Counter[tuple[str, bool]] = Counter()
    kept = []
    for one in results:
        client = (one.gateway, one.row is None)
        was_closed = one.error.startswith(("RemoteDisconnected", "BrokenPipeError", "ConnectionResetError"))
        if one.reused and was_closed and one.row not in stored and closes[client] < replacements[one.gateway]:
            closes[client] += 1
        else:
            kept.append(one)
    passed(f"The replaced gateways closed {closes.total()} idle connections")
    return kept


def main() -> None:
    parser = argparse.ArgumentParser(prog="chaos/drill.sh upgrade-stack", description=__doc__)
    parser.add_argument("lease", type=int, help="the nodes' lease, in seconds")
    parser.add_argument("executable", type=Path, help="the executable to upgrade to")
    options = parser.parse_args()
    old = Cli((BED / "hosts/m1/bin/quorate").resolve())
    new = Cli(options.executable.resolve())
    expect(old.version != new.version, f"both executables are version {old.version}")

    deploy(old)
    upgrade_data.deploy(old.run)
    upgrade_fenced.deploy(old.run)
    upgrade_processes.deploy(old.run)
    remove_stack_with_new_cli(old, new)
    before = containers()
    processes = upgrade_processes.pids()
    versions = old.job_versions()
    expect_no_change(new, versions)
    passed(f"The {new.version} CLI changes no job on managers of release {old.version}")
    gateway_load = Load(["m1", "m2"])
    ingress_load = Load(["m3", AGENT], port=INGRESS_PORT)
    writer = Writer(old)

    upgrade = Upgrade(old, new)
    upgrade.replace_managers()
    expect_one_revision(new)
    use_old_cli_and_agent(old)
    upgrade.install(upgrade.next_host({AGENT}), new)
    expect_untouched("The upgrade", before)
    # The new agent must also resume from the records that it has written about the old one's tasks.
    kill(AGENT, signal.SIGTERM)
    start(AGENT)
    until_healthy()

    for cli in (new, old):
        expect_no_change(cli, versions)
    expect_one_revision(new)
    # A node that is wrongly declared down, or a lease that is no longer renewed, shows only after this time.
    time.sleep(upgrade_fenced.time_to_kill(options.lease))
    expect_untouched("Restarting an agent and applying the unchanged stack", before)
    upgrade_fenced.expect_enforced_and_reachable(new.run)
    expect_equal("the process tasks", upgrade_processes.pids(), processes)
    passed(f"None of {len(before)} containers and {len(processes)} processes was restarted")

    writer.stop_and_check()
    results = without_idle_closes(gateway_load.stop(), upgrade.changes) + ingress_load.stop()
    passed(expect_no_failures("The upgrade", results))
    passed(expect_rows_kept(AGENT, results))
    upgrade_data.update_and_check(new.run)
    upgrade_processes.stop(new.run)
    passed(f"Afterwards, {compare_digests(new)}")


if __name__ == "__main__":
    with exit_on_failure():
        main()
