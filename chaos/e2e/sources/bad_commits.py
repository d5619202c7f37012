"""Scenes with commits that must not end up deployed."""

import re
import secrets

from e2e.harness.checks import expect, expect_equal, passed
from e2e.sources.app import FREQUENT_POLLS, INTERRUPTED, App, expect_words, until
from e2e.sources.project import worker

MAX_FILES = 100_000


def unhealthy(app: App) -> None:
    good = app.start(tail=worker())
    before = app.revision()["number"]
    app.rejects(app.push("v2", worker(is_healthy=False) + worker("extra")), "worker")
    app.serves("v1")
    until("the added service to be removed", lambda: app.services() == ["web", "worker"])
    restored = app.revision()
    expect(restored["number"] > before, "the commit was never applied, so nothing was restored")
    expect_equal("the restored revision's commit", restored.get("commit"), good)
    until("the stack to be healthy", lambda: "is healthy" in app.cluster.attempt(f"status --stack {app.name}").stdout)
    app.deploys(app.push("v3", worker()), "v3")
    passed("one unhealthy service restores all that its commit has changed, and the next commit is deployed")


def dropped_service(app: App) -> None:
    # The first process of a container ignores SIGTERM, so this service is still stopping when the run times out.
    slow = worker("slow").replace("stop_signal: SIGKILL", "stop_grace_period: 50s")
    app.start(tail=worker() + slow)
    app.cluster.run(f"source update {app.name} --deploy-timeout 30s")
    app.reaches("synced")
    bad = app.push("v2", worker(is_healthy=False))
    app.rejects(bad, "rolled back to revision")
    expect_equal("the earlier runs of the bad commit", app.runs(bad, INTERRUPTED), [])
    expect_words("the run's log", app.cluster.run(f"source logs {app.name}"), "still being removed")
    app.serves("v1")
    expect_equal("the services", app.services(), ["slow", "web", "worker"])
    passed("a rollback waits for a dropped service to stop and restores it, and the bad commit runs once")


def outside_link(app: App) -> None:
    app.start()
    value = secrets.token_hex(12)
    app.lab.secrets.add(value)
    outside = app.cluster.home / "outside.env"
    outside.write_text(f"PASSWORD={value}\n")
    with app.untouched():
        app.rejects(app.push("v2", f"    env_file: {outside}\n"), "outside.env", "repository")
        (app.repository.directory / "linked.env").symlink_to(outside)
        app.rejects(app.push("v3", "    env_file: linked.env\n"), "linked.env", "repository")
    passed("a path or a link out of the repository is refused")


def too_many_files(app: App) -> None:
    # Gitea's webhook lists every file, and is refused for its size.
    app.start(FREQUENT_POLLS)
    with app.untouched():
        app.rejects(app.repository.push_crowded(MAX_FILES // 1000 + 1), f"{MAX_FILES} files")
    passed("a commit with too many files is refused")


def permissions(app: App) -> None:
    app.start()
    with app.untouched():
        app.rejects(app.push("v2", "    privileged: true\n"), "privileged", "compose.yaml:")
        app.rejects(app.push("v3", is_built=True), "--allow-build")
        commit = app.push("v4", "    cap_add: [NET_ADMIN]\n    pid: host\n", is_built=True)
        app.rejects(commit, "host-capability", "host-namespace", "host-build")
    # The two commands of the advice, as they are printed.
    advice = re.search(
        r"echo '(.*)' \| quorate auth policy apply - && quorate (.*?--allow-build)", app.source()["message"]
    )
    assert advice, app.source()["message"]
    policy = app.cluster.home / "advised.yaml"
    policy.write_text(advice[1])
    app.cluster.run(f"auth policy apply {policy}")
    app.cluster.run(advice[2])
    app.serves("v4")
    passed("a refusal names every missing permission, and its command grants them")
