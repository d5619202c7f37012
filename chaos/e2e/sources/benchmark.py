"""Times a webhook beside `git fetch` and a local `up -d`, and measures the cost of an unrelated commit and of idle sources."""

import argparse
import ctypes
import os
import secrets
import time
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from datetime import datetime
from pathlib import Path
from statistics import median

from e2e.harness.checks import exit_on_failure, expect, expect_equal
from e2e.sources.app import RARE_POLLS, SUCCEEDED, App, until
from e2e.sources.lab import Lab, running_lab, signed_by
from e2e.sources.project import IMAGE, image_label

DEFAULT_INTERVAL = 180
STACKS = 20
PR_SET_CHILD_SUBREAPER = 36


def seconds(work: Callable[[], object]) -> float:
    began = time.monotonic()
    work()
    return time.monotonic() - began


def webhook_delay(app: App, commit: str, version: str) -> float:
    """From sending a webhook to a follower until the leader, which has the same clock, writes the revision."""
    leader = app.cluster.leader()
    follower = next(name for name in app.cluster.managers if name != leader)
    sent = time.time()
    expect_equal("the webhook", app.lab.send_webhook(follower, app.name, signed_by("gitea", app.webhook_secret)), 202)
    # Requests to the site take less from the deployment than runs of the CLI would.
    app.serves(version)
    app.deploys(commit, version)
    revision = app.revision()
    expect_equal("the revision's commit", revision["commit"], commit)
    delay = datetime.fromisoformat(revision["createTime"]).timestamp() - sent
    expect(delay > 0, "the commit was deployed before its webhook")
    return delay


def latency(lab: Lab, rounds: int) -> None:
    fetches = []
    ups = []
    webhooks = []
    with closing(App(lab, "pushed")) as pushed, closing(App(lab, "local")) as local:
        pushed.push("v0")
        pushed.add_source(RARE_POLLS)
        local.repository.git("remote", "set-url", "origin", pushed.repository.git("remote", "get-url", "origin"))
        local.repository.git("fetch")
        local.write("v0")
        lab.cluster.run(f"{local.local_compose} up")
        for number in range(1, rounds + 1):
            version = f"v{number}"
            commit = pushed.push(version)
            local.write(version)
            ups.append(seconds(lambda: lab.cluster.run(f"{local.local_compose} up -d")))
            # Its rollout, and the forge's work on the push, end before the other measurements.
            lab.cluster.run(f"{local.local_compose} up")
            fetches.append(seconds(lambda: local.repository.git("fetch")))
            webhooks.append(webhook_delay(pushed, commit, version))
    print(f"median (range) of {rounds} rounds")
    for title, times in (("git fetch", fetches), ("local up -d", ups), ("webhook to new revision", webhooks)):
        print(f"{title:32}{median(times):7.2f} s ({min(times):.2f} to {max(times):.2f})")
    print(f"{'target: fetch + up -d + 1 s':32}{median(fetches) + median(ups) + 1:7.2f} s")


def unrelated_commit(lab: Lab, count: int) -> None:
    """A README changes in a repository of 5 MB, from which `count` stacks build and run a service each."""
    cluster = lab.cluster
    apps = [App(lab, f"part{number}") for number in range(count)]
    first = apps[0]
    repository = first.repository
    # Without networks, which an engine has too few subnets for.
    service = "{build: ., command: [sleep, '3600'], stop_signal: SIGKILL, network_mode: none, deploy: {update_config: {monitor: 1s}}}"
    for app in apps:
        dockerfile = f"FROM {IMAGE}\nLABEL {image_label(app.port)}\n"
        repository.write(
            {f"{app.name}/compose.yaml": f"services: {{web: {service}}}\n", f"{app.name}/Dockerfile": dockerfile}
        )
    repository.write({"data.txt": secrets.token_hex(5_000_000)})
    repository.push("Add the stacks")

    def containers() -> list[str]:
        tasks = [task for app in apps for task in cluster.json(f"ps {app.name}-web")["tasks"]]
        return [f"{task['id']} {task['runningSince']}" for task in tasks if task["state"] == "TASK_STATE_RUNNING"]

    with ExitStack() as cleanup:
        for app in apps:
            cleanup.enter_context(closing(app))
        first.add_source(f"{RARE_POLLS} --allow-build --path {first.name}")
        first.add_webhooks()
        for app in apps[1:]:
            cluster.run(f"source add {app.name} --share-with {first.name} {RARE_POLLS} --allow-build --path {app.name}")
        before = containers()
        expect_equal("the running containers", len(before), count)
        earlier = lab.forge.sent_bytes(first.name)
        repository.write({"README.md": "Twenty stacks\n"})
        commit = repository.push("Add a README")
        took = seconds(
            lambda: until("all sources", lambda: cluster.run("source ls -o json").count(commit) >= 2 * count)
        )
        sizes = lab.forge.sent_bytes(first.name)[len(earlier) :]
        for app in apps:
            expect(app.runs(commit, SUCCEEDED), f"the run of {app.name} has not succeeded")
            expect("build" not in cluster.run(f"source logs {app.name}").lower(), f"{app.name} has started a build")
        expect_equal("the containers", containers(), before)
    print(f"{f'first deployment of {count} stacks':32}{sum(earlier):7} bytes from the forge")
    print(f"{'a README commit':32}{sum(sizes):7} bytes in {len(sizes)} responses, the largest of {max(sizes)}")
    print(f"{'until all are synced':32}{took:7.2f} s, without a build or a restart")


def adopt_orphans() -> None:
    """bubblewrap does not wait for its sandbox, so the time of `git` would go to init, and be missed.

    Each sandbox now stays as a zombie of this process, with its times.
    """
    expect_equal("the result of prctl", ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0), 0)


def cpu_seconds(roots: set[int]) -> float:
    """Of these processes and their descendants, running, waited for or adopted."""
    family = set(roots)
    stats = {}
    for directory in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            pid = int(directory.name)
            name, _, fields = (directory / "stat").read_bytes().rpartition(b")")
            stats[pid] = fields.split()
            is_adopted_sandbox = name.endswith(b"(bwrap") and int(stats[pid][1]) == os.getpid()
            if is_adopted_sandbox:
                family.add(pid)
    while children := {pid for pid, stat in stats.items() if int(stat[1]) in family} - family:
        family |= children
    # utime, stime, cutime and cstime
    return sum(int(ticks) for pid in family for ticks in stats[pid][11:15]) / os.sysconf("SC_CLK_TCK")


def measure_idle(lab: Lab, title: str, window: int) -> tuple[float, int]:
    """Returns the percentage of a core, and the number of polls."""
    daemons = {process.pid for process in lab.cluster.processes.values()}
    first_index = lab.log_index()
    earlier_polls = lab.forge.reads("idle")
    before = cpu_seconds(daemons)
    time.sleep(window)
    percent = 100 * (cpu_seconds(daemons) - before) / window
    polls = lab.forge.reads("idle") - earlier_polls
    print(f"{title:32}{percent:7.2f} % of a core, {polls} polls, {lab.log_index() - first_index} log entries")
    return percent, polls


def idle_cost(lab: Lab, count: int, window: int) -> None:
    cluster = lab.cluster
    repository = App(lab, "idle").repository
    # Without containers or networks, which an engine has too few subnets for.
    service = f"{{image: '{IMAGE}', pull_policy: never, network_mode: none, deploy: {{replicas: 0}}}}"
    repository.write({"compose.yaml": f"services:\n  web: {service}\n"})
    repository.push("Add a service")
    names = [f"idle{number}" for number in range(count)]
    for name in names:
        cluster.run(f"source add {name} {repository.url} {lab.login()}")
    until("all sources", lambda: cluster.run("source ls -o json").count("SOURCE_STATE_SYNCED") == count)
    loaded, polls = measure_idle(lab, f"{count} idle sources", window)
    expect(polls >= 0.8 * count * window / DEFAULT_INTERVAL, "the sources have polled too seldom for a fair figure")
    # The stacks stay, so that the difference is the cost of the sources alone.
    for name in names:
        cluster.run(f"source rm {name} --yes")
    baseline, _ = measure_idle(lab, "the same stacks without sources", DEFAULT_INTERVAL)
    print(f"{'difference':32}{loaded - baseline:7.2f} % of a core; the target for 100 sources is under 5")


def main() -> None:
    parser = argparse.ArgumentParser(prog="chaos/drill.sh bench-sources", description=__doc__)
    parser.add_argument("--only", choices=("latency", "unrelated", "idle"))
    parser.add_argument("--rounds", type=int, default=7, help="of the latency")
    parser.add_argument("--sources", type=int, default=100, help="the number of idle sources")
    parser.add_argument("--intervals", type=int, default=3, help="how many polling intervals to measure")
    args = parser.parse_args()
    if min(args.rounds, args.sources, args.intervals) < 1:
        parser.error("--rounds, --sources and --intervals must be at least 1")
    adopt_orphans()
    with exit_on_failure(), running_lab() as lab:
        if args.only in (None, "latency"):
            latency(lab, args.rounds)
        if args.only in (None, "unrelated"):
            unrelated_commit(lab, STACKS)
        if args.only in (None, "idle"):
            idle_cost(lab, args.sources, args.intervals * DEFAULT_INTERVAL)


if __name__ == "__main__":
    main()
