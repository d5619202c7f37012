"""Scenes about how the cluster and the forge reach and recognise each other."""

import secrets

from e2e.harness.checks import expect, expect_equal, passed
from e2e.sources.app import FREQUENT_POLLS, INTERRUPTED, RARE_POLLS, App, expect_words, until
from e2e.sources.forge import make_ssh_key
from e2e.sources.lab import signed_by

FORGES = ("gitea", "github", "gitlab")


def wrong_signature(app: App) -> None:
    lab = app.lab
    app.push("v1")
    app.add_source(RARE_POLLS)
    app.serves("v1")
    senders = list(zip(FORGES, app.cluster.managers, strict=True))
    reads = lab.forge.reads(app.name)
    with app.untouched():
        commit = app.push("v2")
        for forge, manager in senders:
            status = lab.send_webhook(manager, app.name, signed_by(forge, "wrong"))
            expect_equal(f"a wrong signature of {forge}", status, 401)
        expect_equal("no signature", lab.send_webhook("m1", app.name, {}), 401)
        expect_equal("no source", lab.send_webhook("m1", "missing", signed_by("gitea", app.webhook_secret)), 401)
    expect_equal("the reads of the repository", lab.forge.reads(app.name), reads)
    for forge, manager in senders:
        status = lab.send_webhook(manager, app.name, signed_by(forge, app.webhook_secret))
        expect_equal(f"the signature of {forge} on {manager}", status, 202)
    app.deploys(commit, "v2")
    passed("the managers refuse wrong signatures, and accept those of Gitea, GitHub and GitLab")


def wrong_token(app: App) -> None:
    app.start()
    token = secrets.token_hex(20)
    app.lab.secrets.add(token)
    (app.cluster.home / "wrong.token").write_text(token)
    with app.untouched():
        app.refuses(f"source update {app.name} {app.lab.login('wrong.token')}", "token")
        app.reaches("unavailable")
        app.cluster.run(f"source update {app.name} {app.lab.login()}")
        app.reaches("synced")
    passed("a wrong token is reported and can be corrected, while the stack keeps serving")


def deploy_key(app: App) -> str:
    """Registers a new key with the repository, and returns the flag that uses it."""
    file = app.cluster.home / f"{app.name}.key"
    app.repository.add_deploy_key(make_ssh_key(file))
    # The first lines are alike in all keys.
    app.lab.secrets.add(file.read_text().splitlines()[4])
    return f"--ssh-key {file}"


def ssh(app: App) -> None:
    commit = app.push("v1")
    keys = f"{deploy_key(app)} --host-key '{app.lab.forge.host_key}'"
    app.cluster.run(f"source add {app.name} {app.repository.ssh_url} {keys}")
    app.deploys(commit, "v1")
    passed("a source reads over SSH, with a deploy key and a pinned host key")


def wrong_host_key(app: App) -> None:
    app.push("v1")
    add = f"source add {app.name} {app.repository.ssh_url} {deploy_key(app)}"
    app.refuses(add, "host", "key")
    app.refuses(f"{add} --host-key '{make_ssh_key(app.cluster.home / 'other-host.key')}'", "host key")
    app.reaches("unavailable")
    expect(not app.services(), "a server with another host key was trusted")
    passed("a missing or wrong host key deploys nothing")


def hanging_forge(app: App) -> None:
    app.push("v1")
    app.add_source(FREQUENT_POLLS)
    app.serves("v1")
    with app.untouched(), app.lab.forge.frozen():
        expect_words("the source's message", app.reaches("unavailable")["message"], "respond")
    app.deploys(app.push("v2"), "v2")
    passed("a forge that hangs is reported while the stack keeps serving, and a poll then finds the next commit")


def registry_outage(app: App) -> None:
    app.start(f"{RARE_POLLS} --allow-build")
    closed = app.cluster.address(app.name, "registry")
    with app.untouched():
        app.write("v2", is_built=True)
        app.repository.write({"app/Dockerfile": f"FROM {closed}/base:1\n"})
        commit = app.repository.push("Use another base image")
        until("a second attempt", lambda: len(app.runs(commit, INTERRUPTED)) >= 2)
        expect_words("the run's message", app.runs(commit, INTERRUPTED)[0]["message"], "a registry is unavailable")
    passed("a build whose registry is down is tried again, while the stack keeps serving")
