"""Scenes with SOPS files, and the search for plaintext that follows every scene."""

from e2e.harness.checks import expect, expect_equal, passed
from e2e.sources.app import App, expect_words
from e2e.sources.project import WITH_SECRETS
from e2e.sources.repository import make_age_key


def wrong_age_key(app: App) -> None:
    app.start()
    app.encrypt_secrets(make_age_key(app.cluster.home / "other.age"))
    with app.untouched():
        app.rejects(app.push("v2", WITH_SECRETS), ".env", "decrypt")
    passed("files that are encrypted for another key are not deployed")


def plaintext(app: App) -> None:
    app.start()
    values = app.encrypt_secrets(app.recipient)
    app.deploys(app.push("v2", WITH_SECRETS), "v2")
    expect_equal("the secrets", app.get("cgi-bin/secrets"), values)
    expect(app.cluster.run(f"source logs {app.name}"), "the run has no log to search")
    # The error about an invalid value would ordinarily quote it.
    commit = app.push("v3", '    mem_limit: "${SALT}"\n' + WITH_SECRETS)
    app.rejects(commit, app.location("mem_limit"))
    expect_no_plaintext(app, app.report() + app.cluster.run(f"{app.compose} history 2 --sources"))
    passed("no log, error or stored Compose file shows a decrypted value")


def local_up(app: App) -> None:
    key = app.cluster.home / "developer.age"
    app.write("v1", WITH_SECRETS)
    values = app.encrypt_secrets(make_age_key(key))
    app.refuses(f"{app.local_compose} up", "decrypt")
    expect(not app.services(), "ciphertext was deployed")
    app.cluster.env["SOPS_AGE_KEY_FILE"] = str(key)
    try:
        done = app.cluster.attempt(f"{app.local_compose} up")
    finally:
        del app.cluster.env["SOPS_AGE_KEY_FILE"]
    expect(done.returncode == 0, f"up has failed: {done.stderr}")
    app.serves("v1")
    expect_equal("the secrets", app.get("cgi-bin/secrets"), values)
    expect_no_plaintext(app, done.stdout + done.stderr)
    without_key = app.cluster.attempt(f"{app.local_compose} exec -T -e SALT web true")
    expect_words("the warning of exec -e", without_key.stderr, "warning", ".env", "decrypt")
    passed("a local up decrypts with the user's key, and deploys nothing without it")


def expect_no_plaintext(app: App, output: str) -> None:
    cluster = app.cluster
    texts = {
        "the output": output,
        "the alerts": str(app.lab.alerts.events()),
        "the audit log": cluster.run("audit -o json"),
        "raft log tail": cluster.run("raft log tail 200 -o json"),
        **{file.name: file.read_text() for file in [*cluster.home.glob("*.log"), *cluster.home.glob("*.out")]},
    }
    leaks = [(secret, place) for secret in app.lab.secrets for place, text in texts.items() if secret in text]
    # A leak stays in its log, and must not fail the later scenes too.
    app.lab.secrets -= {secret for secret, _ in leaks}
    expect(not leaks, f"plaintext was found: {leaks}")
