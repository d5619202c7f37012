"""The `upgrade-stack` drill: a rolling upgrade from the last release, with mTLS, the overlay and a stack under traffic.

The bed starts with the release. The managers also run tasks, and the agent n1 stays old until they are all upgraded.
"""

import argparse
import json
import shutil
import signal
import threading
import time
from pathlib import Path
from typing import Any

from e2e.application import upgrade_data, upgrade_fenced
from e2e.harness.bed import BED, HOSTS, MANAGERS, kill, run, start, until
from e2e.harness.checks import Failure, exit_on_failure, expect, passed
from e2e.harness.cli import quorate, until_healthy
from e2e.harness.engines import containers, expect_untouched
from e2e.harness.load import GATEWAY_PORT, Load, Result, expect_no_failures, expect_rows_kept, request
from e2e.harness.paths import ROOT
from e2e.harness.tasks import job

AGENT = "n1"
PROJECT = BED / "notes"
INGRESS_PORT = 8080
# The cluster version from which a stack has revisions. One from before is adopted.
REVISIONS_SINCE = 4
# Merged into the example stack, so that the gateway carries traffic as well as the ingress port.
OVERRIDE = {"services": {"web": {"expose": [8080], "x-quorate": {"routes": ["shop.test"]}}}}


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
    """Managers of 0.2.0 cannot plan a removal, so the new CLI must then do it."""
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


def network_daemon(host: str) -> Path:
    """The executable of a host's network daemon."""
    pid = (BED / "hosts" / host / "var/lib/quorate/node/agent/network/lock").read_text().strip()
    return Path(f"/proc/{pid}/exe").resolve()


def next_host(new: Cli) -> str:
    until_healthy()
    member = new.document("cluster", "upgrade-plan")["member"] or {}
    return str(member.get("name", ""))


def upgrade(host: str, new: Cli) -> None:
    installed = BED / "hosts" / host / "bin/quorate"
    installed.unlink()
    installed.symlink_to(new.executable)
    kill(host, signal.SIGTERM)
    start(host)

    def registered() -> bool:
        versions = {node["name"]: node["agentVersion"] for node in new.document("node", "ls")["nodes"]}
        return bool(versions[host] == new.version)

    until(f"{host} to report version {new.version}", registered)
    until(f"the network daemon of {host} to be replaced", lambda: network_daemon(host) == new.executable)
    until_healthy()
    passed(f"{host} is upgraded; {compare_digests(new)}")


def compare_digests(cli: Cli) -> str:
    report = cli.document("raft", "verify")
    expect(len(report["same"]) == len(MANAGERS), f"the state digests differ: {report}")
    return f"the digests agree at revision {report['revision']}"


def cluster_version(cli: Cli) -> int:
    return max(int(manager["status"]["clusterVersion"]) for manager in cli.document("raft", "status"))


def upgrade_managers(new: Cli) -> None:
    initial = cluster_version(new)
    for _ in MANAGERS:
        expect(cluster_version(new) == initial, "the cluster version rose while a manager was still old")
        host = next_host(new)
        expect(host in MANAGERS, f"upgrade-plan names {host!r} instead of a manager")
        upgrade(host, new)
    supported = min(int(manager["status"]["followsVersion"]) for manager in new.document("raft", "status"))
    until(f"cluster version {supported}", lambda: cluster_version(new) == supported)
    passed(f"The cluster version went from {initial} to {supported}")


def expect_one_revision(new: Cli, initial_version: int) -> None:
    """The running stack has exactly one revision, which records its jobs as they are."""
    is_adopted = initial_version < REVISIONS_SINCE
    cause = "STACK_REVISION_CAUSE_ADOPTION" if is_adopted else "STACK_REVISION_CAUSE_APPLY"
    history = ("compose", "-p", "notes", "history")
    revisions = new.document(*history)["revisions"]
    causes = [revision["cause"] for revision in revisions]
    expect(causes == [cause] and revisions[0]["healthy"], f"the history is {revisions}")
    recorded = {one["name"]: one["version"] for one in new.document(*history, "1")["revision"]["jobs"]}
    running = {name: version for name, version in new.job_versions().items() if name.startswith("notes-")}
    expect(recorded == running, f"the revision has {recorded}, but the stack has {running}")
    verb = "is adopted as" if is_adopted else "keeps"
    passed(f"The stack {verb} a healthy revision 1, with its {len(recorded)} jobs")


def use_old_cli_and_agent(old: Cli) -> None:
    """Runs, updates and removes a job on the old agent. It reaches the stack over the overlay."""
    for version in ("first", "second"):
        script = f"until wget -qO- 10.0.0.1:{INGRESS_PORT}/motd; do sleep 1; done; echo {version}; exec sleep 1000"
        old.run("run", job("legacy", AGENT, ["/bin/sh", "-c", script], volumes=[]))
    until("the job's output", lambda: "second" in old.run("logs", "legacy"))
    old.run("scale", "legacy=2")
    expect(old.run("exec", "legacy[1]", "--", "echo", "hello").strip() == "hello", "exec printed something else")
    for command in ("cluster status", "node ls", "ps", "deployment ls", "service ls", "volume ls", "secret ls"):
        old.run(*command.split())
    expect("web" in old.run("compose", "-p", "notes", "ps"), "compose ps does not list the stack")
    old.run("stop", "legacy", "--purge", "--yes")
    until("the job's containers to stop", lambda: not any("legacy" in container for container in containers()))
    passed(f"The {old.version} CLI and agent work with the upgraded managers")


def without_idle_closes(results: list[Result]) -> list[Result]:
    """Drops the one request with which each client finds that the old gateway has closed its idle connection.

    HTTP allows that at any time, and these clients do not look before they send. Such a request must have had no effect.
    """
    stored = set(request(AGENT, "/rows").content["rows"])
    closes: dict[tuple[str, bool], Result] = {}
    for one in results:
        was_closed = one.error.startswith(("RemoteDisconnected", "BrokenPipeError", "ConnectionResetError"))
        if one.reused and was_closed and one.row not in stored:
            closes.setdefault((one.gateway, one.row is None), one)
    passed(f"The old gateways closed {len(closes)} idle connections")
    return [one for one in results if one not in closes.values()]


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
    remove_stack_with_new_cli(old, new)
    before = containers()
    versions = old.job_versions()
    initial_version = cluster_version(old)
    gateway_load = Load(["m1", "m2"])
    ingress_load = Load(["m3", AGENT], port=INGRESS_PORT)
    writer = Writer(old)

    upgrade_managers(new)
    expect_one_revision(new, initial_version)
    use_old_cli_and_agent(old)
    expect(next_host(new) == AGENT, f"upgrade-plan does not name {AGENT}")
    upgrade(AGENT, new)
    expect_untouched("The upgrade", before)
    # As the next package does. This time, the kernel and the watchdogs enforce the leases meanwhile.
    kill(AGENT, signal.SIGTERM)
    start(AGENT)
    until_healthy()

    for cli in (new, old):
        cli.compose_up()
        upgrade_data.up(cli.run)
        expect(cli.job_versions() == versions, f"compose up with the {cli.version} CLI changed a job")
    expect_one_revision(new, initial_version)
    # A node that is wrongly declared down, or a lease that is no longer renewed, shows only after this time.
    time.sleep(upgrade_fenced.time_to_kill(options.lease))
    expect_untouched("Restarting an agent and applying the unchanged stack", before)
    upgrade_fenced.expect_enforced_and_reachable(new.run)
    passed(f"None of {len(before)} containers was restarted by the upgrade, or by compose up with either CLI")

    writer.stop_and_check()
    results = without_idle_closes(gateway_load.stop()) + ingress_load.stop()
    passed(expect_no_failures("The upgrade", results))
    passed(expect_rows_kept(AGENT, results))
    upgrade_data.update_and_check(new.run)
    passed(f"Afterwards, {compare_digests(new)}")


if __name__ == "__main__":
    with exit_on_failure():
        main()
