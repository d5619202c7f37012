"""Scenes in which pushes and operators change a stack."""

from e2e.harness.checks import expect, expect_equal, passed
from e2e.sources.app import FAILED, FREQUENT_POLLS, RARE_POLLS, RUNNING, SUCCEEDED, App, expect_words, until
from e2e.sources.lab import signed_by
from e2e.sources.project import WITH_SECRETS, worker


def push_to_deploy(app: App) -> None:
    app.start(f"{RARE_POLLS} --allow-build")
    plaintext = app.encrypt_secrets(app.recipient)
    expect_release(app, app.push("v2", WITH_SECRETS, is_built=True), "v2", plaintext)
    passed("a push deploys a built service with an encrypted password and a project file")

    broken_commit(app)
    expect_release(app, pushes_around_a_leader_kill(app), "v6", plaintext)
    until("the alert to be resolved", lambda: app.alerts("resolved"))
    expect_equal("the number of alerts", len(app.alerts("firing")), 1)
    passed("three quick pushes, with the leader killed among them, end at the last")


def expect_release(app: App, commit: str, version: str, plaintext: str) -> None:
    run = app.deploys(commit, version)
    expect_equal("the run's subject", run.get("subject"), f"Release {version}")
    expect_equal("the built image", app.get("cgi-bin/built"), version)
    expect_equal("the secrets", app.get("cgi-bin/secrets"), plaintext)
    expect_equal("the revision's commit", app.revision().get("commit"), commit)
    app.reaches("synced")


def broken_commit(app: App) -> None:
    with app.untouched():
        commit = app.push("v3", "    mem_limit: plenty\n" + WITH_SECRETS, is_built=True)
        location = app.location("plenty")
        app.rejects(commit, location)
        alert = until("the alert", lambda: app.alerts("firing"))[0]
        expect_words("the alert", alert["message"], commit[:7], location)
        # The second look begins only after the first has had its effect.
        for _ in range(2):
            look_again(app)
    expect_equal("the runs of the broken commit", len(app.runs(commit, FAILED, RUNNING)), 1)
    expect_equal("the number of alerts", len(app.alerts("firing")), 1)
    passed("a broken commit changes nothing, and is reported once with its commit and line")


def look_again(app: App) -> None:
    before = app.lab.forge.reads(app.name)
    app.lab.send_webhook("m1", app.name, signed_by("gitea", app.webhook_secret))
    until("a look at the repository", lambda: app.lab.forge.reads(app.name) > before)


def pushes_around_a_leader_kill(app: App) -> str:
    """Returns the last commit, once its run has ended without the old leader."""
    leader = app.cluster.leader()
    first = app.push("v4", WITH_SECRETS, is_built=True)
    until("the first run to begin", lambda: app.runs(first, RUNNING, SUCCEEDED), interval=0.05)
    app.push("v5", WITH_SECRETS, is_built=True)
    app.cluster.kill(leader)
    try:
        # Without waiting for the election, so that its webhooks may find no leader.
        last = app.push("v6", WITH_SECRETS, is_built=True)
        until("a new leader", lambda: app.cluster.attempt("job ls").returncode == 0)
        app.verdict(last)
    finally:
        app.cluster.restart(leader)
    until(f"{leader} to return", lambda: app.cluster.attempt("cluster status").returncode == 0)
    return last


def force_push(app: App) -> None:
    app.start()
    run = app.deploys(app.push("v2"), "v2")
    expect(not run.get("historyRewritten"), "an ordinary push counts as rewritten history")
    app.write("v3")
    run = app.deploys(app.repository.push("Replace v2", "--amend"), "v3")
    expect(run.get("historyRewritten"), "the run does not say that history was rewritten")
    passed("a force-push is deployed, and marked")


def removals(app: App) -> None:
    app.start()
    app.get("cgi-bin/note?kept")
    with app.untouched():
        app.repository.git("rm", "compose.yaml")
        app.rejects(app.repository.push("Remove the file"), "compose")

    app.repository.write({"compose.yaml": f"services:\n{worker()}"})
    run = app.verdict(app.repository.push("Remove the service and its volume"))
    expect_equal("the run that removes web", run["state"], SUCCEEDED)
    until("web to be removed", lambda: app.services() == ["worker"])
    app.deploys(app.push("v2"), "v2")
    expect_equal("the data of a service that has returned", app.get("cgi-bin/note"), "kept")

    with app.untouched():
        app.cluster.run(f"source rm {app.name} --yes")
        app.refuses(f"source inspect {app.name}", app.name)
    expect_equal("the data without a source", app.get("cgi-bin/note"), "kept")
    passed("removing the file, a service or the source keeps the data")


def rollback(app: App) -> None:
    first = app.start()
    app.deploys(app.push("v2"), "v2")
    app.cluster.run(f"{app.compose} rollback")
    app.serves("v1")
    expect_equal("the restored revision's commit", app.revision().get("commit"), first)
    app.reaches("paused")
    with app.untouched():
        last = app.push("v3")
        app.lab.send_webhook("m1", app.name, signed_by("gitea", app.webhook_secret))
        app.refuses(f"source sync {app.name}", "paused")
    expect(not app.runs(last, RUNNING, SUCCEEDED, FAILED), "a paused source has begun a run")
    app.cluster.run(f"source resume {app.name}")
    app.deploys(last, "v3")
    passed("a manual rollback pauses the source until it is resumed")


def drift(app: App) -> None:
    app.start(tail=worker())
    app.cluster.run(f"{app.compose} scale worker=2")
    expect_words("the drift", " ".join(app.reaches("drifted")["drift"]), "worker")
    look_again(app)
    app.cluster.wait_running(f"{app.name}-worker", 2)
    app.cluster.run(f"source sync {app.name}")
    app.reaches("synced")
    app.cluster.wait_running(f"{app.name}-worker", 1)
    passed("a change by hand shows as drift, and sync undoes it")


def shared_image(app: App) -> None:
    """`worker` runs the image that `web` builds."""

    def push(version: str, setting: str) -> str:
        tail = "    image: shared-app\n  worker:\n    image: shared-app\n    command: [sleep, '3600']\n"
        return app.push(version, f"{tail}    stop_signal: SIGKILL\n    environment: {{A: {setting}}}\n", is_built=True)

    app.start(f"{RARE_POLLS} --allow-build")
    app.deploys(push("v2", "a"), "v2")
    app.deploys(push("v3", "a"), "v3")
    expect_equal("the code of the worker", app.cluster.run(f"{app.compose} exec -T worker cat /built"), "v3")
    run = app.deploys(push("v3", "b"), "v3")
    expect_equal("the changed jobs", run.get("changedJobs"), [f"{app.name}-worker"])
    expect_equal("the code of the worker", app.cluster.run(f"{app.compose} exec -T worker cat /built"), "v3")
    passed("a service that names the image of another follows its build, and can change alone")


def late_network(app: App) -> None:
    app.start()
    with app.untouched():
        commit = app.push("v2", "    networks: [late]\nnetworks: {late: {external: true}}\n")
        app.rejects(commit, "late")
    app.cluster.run("network create late")
    until("another attempt", lambda: app.runs(commit, SUCCEEDED))
    app.serves("v2")
    passed("a commit that has replaced nothing is deployed once its network exists")


def removed_file(app: App) -> None:
    app.repository.write({"site/page": "kept"})
    app.start()
    with app.untouched():
        app.repository.git("rm", "site/page")
        app.repository.push("Remove a page")
        expect_words("the source's message", app.reaches("awaiting_approval")["message"], "page", "source approve")
    app.cluster.run(f"source approve {app.name}")
    app.refuses(f"{app.compose} exec -T web cat /site/page", "no such file")
    passed("a commit that removes a delivered file waits for approval")


def idle_polls(app: App) -> None:
    app.push("v1")
    app.add_source(FREQUENT_POLLS)

    def is_quiet() -> bool:
        before = app.lab.log_index()
        app.await_polls(2)
        return app.lab.log_index() == before

    # Other duties write now and then. A poll that writes would spoil every attempt.
    until("two polls without a log entry", is_quiet, 60)
    passed("polls that find nothing new write nothing to the Raft log")


def canary(app: App) -> None:
    with_canary = worker() + "    x-quorate: {update: {canary: 1}}\n"
    app.start(tail=with_canary)
    commit = app.push("v1", with_canary + "    environment: {RELEASE: next}\n")
    promote = f"deployment promote default/{app.name}-worker"
    until("the advice to promote", lambda: f"quorate {promote}" in app.source()["message"])
    expect(app.runs(commit, RUNNING), "the run has ended before the promotion")
    app.cluster.run(promote)
    app.deploys(commit, "v1")
    passed("a run waits for its canary, and names the command that promotes it")
