"""Adds and edits a source in Chromium, and follows, approves and rolls back its pushes, with Docker and a Git server."""

import argparse
import hashlib
import hmac
import re
import ssl
import time
from dataclasses import dataclass
from pathlib import Path
from urllib.request import HTTPSHandler, ProxyHandler, Request, build_opener

from playwright.sync_api import expect

from e2e.harness.checks import passed
from e2e.harness.cluster import until
from e2e.harness.local_cluster import LocalCluster, local_cluster
from e2e.ui.browser import DESKTOP, PHONE, Tab, chromium, isolate_network, trust
from e2e.ui.git_server import TOKEN, GitServer, git_server
from e2e.ui.workload import MARKUP, SECRET

STACK = "stacks/default/shop"
SOURCE = "sources/default/shop"


def shop(release: str, volume: str = "data") -> str:
    return f"""\
# {MARKUP}
services:
  web:
    image: quorate-test/busybox:1
    pull_policy: never
    init: true
    restart: always
    command: [sleep, 1h]
    environment:
      RELEASE: {release}
      REGION: ${{REGION:-}}
    secrets: [key]
    volumes: [{volume}:/data]
    deploy:
      resources:
        reservations: {{cpus: '0.05', memory: 32M}}
    x-quorate:
      update: {{minHealthy: 100ms}}
secrets:
  key: {{external: true}}
volumes:
  {volume}: {{}}
"""


@dataclass
class Scene:
    cluster: LocalCluster
    git: GitServer
    webhook_url: str = ""
    webhook_secret: str = ""

    def push(self, subject: str, compose_file: str) -> str:
        """Commits, and calls the webhook that the page has shown. No poll is due during the drill."""
        commit = self.git.commit(subject, compose_file)
        body = f'{{"after": "{commit}"}}'.encode()
        signature = hmac.new(self.webhook_secret.encode(), body, "sha256").hexdigest()
        headers = {
            "Content-Type": "application/json",
            "X-GitHub-Event": "push",
            "X-Hub-Signature-256": f"sha256={signature}",
        }
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(self.cluster.home / "m1/tls/ca.pem")
        opener = build_opener(ProxyHandler({}), HTTPSHandler(context=context))
        with opener.open(Request(self.webhook_url, body, headers), timeout=30) as response:
            assert response.status == 202, response.status
        return commit

    def wait_for_output(self, command: str, text: str) -> None:
        until(f"{text} from {command}", lambda: text in self.cluster.attempt(f"exec shop-web -- {command}").stdout)

    def wait_for_release(self, release: str) -> None:
        self.wait_for_output("env", f"RELEASE={release}")


def sees_state(tab: Tab, state: str) -> None:
    tab.go(STACK)
    expect(tab.named("Source").locator(".badge")).to_have_text(state, timeout=90_000)


def a_secret_is_created(_: Scene, tab: Tab) -> None:
    tab.go("secrets")
    tab.button("Create secret").click()
    tab.named("Name").fill("key")
    tab.named("Value").fill(f"{SECRET} grüße")
    assert SECRET not in tab.page.content()
    tab.confirm("Create secret", "secret create key -n default")
    tab.sees("key", within="Secrets")


def a_source_is_added_and_shows_its_webhook_secret_once(scene: Scene, tab: Tab) -> None:
    tab.go("sources")
    tab.sees("No sources yet")
    tab.button("Add source").click()
    tab.named("Stack name").fill("shop")
    tab.named("Repository URL").fill(scene.git.url)
    tab.named("Directory").fill("../elsewhere")
    tab.named("Login").select_option("token")
    tab.named("Token").fill(TOKEN)
    tab.named("Variables").fill(f"REGION={SECRET}")
    tab.page.get_by_label("Start paused").check()
    tab.page.get_by_text("More settings").click()
    tab.named("Poll interval in seconds").fill("3600")
    tab.named("Stack name").press("Enter")
    expect(tab.page.get_by_role("alert")).to_be_in_viewport()
    tab.sees(
        "must stay within the repository",
        "--interval 3600s --git-token-file TOKEN_FILE --paused",
        within="Add a source",
    )
    assert TOKEN not in tab.page.content()
    assert SECRET not in tab.page.content()
    tab.look("source-form")
    tab.named("Directory").fill("")
    tab.button("Add source").click()

    receipt = tab.named("Added source shop")
    scene.webhook_url = receipt.get_by_label("Webhook URL").locator("code").inner_text()
    scene.webhook_secret = receipt.get_by_label("Webhook secret").locator("code").inner_text()
    assert scene.webhook_url == f"https://{scene.cluster.address('m1')}/hooks/sources/default/shop"
    recipient = scene.cluster.json("source inspect shop")["ageRecipient"]
    expect(receipt).to_contain_text(recipient)
    tab.look("source-keys")
    tab.button("Done").click()
    tab.sees("Source in namespace default", "paused", "No runs yet", recipient)
    expect(tab.page.locator("body")).not_to_contain_text(scene.webhook_secret)


def resuming_deploys_the_stack(scene: Scene, tab: Tab) -> None:
    commit = scene.git.commit("Open the shop", shop("one"))
    tab.act("Resume source", "source resume shop -n default")
    scene.wait_for_release("one")
    scene.wait_for_output("cat /run/secrets/key", f"{SECRET} grüße")
    scene.wait_for_output("env", f"REGION={SECRET}")
    tab.sees(f"{commit} Open the shop", "succeeded", "shop-web", within="Runs")
    tab.sees("web", within="Output of run 1")
    tab.look("source")
    tab.page.get_by_role("link", name="shop", exact=True).click()
    sees_state(tab, "synced")
    tab.sees(f"{commit} Open the shop")
    tab.look("source-summary")


def usage_is_beside_the_reservations(_: Scene, tab: Tab) -> None:
    tab.open_tab("Usage")
    tab.sees("0.05 cores", "32 MiB", within="CPU and memory")
    expect(tab.page.locator('[data-label="Memory used"]')).to_have_text(re.compile(r"\d [KM]iB"))
    tab.go("")
    tab.sees("Memory in use", "32 MiB reserved")


def a_push_is_a_revision_with_a_file_and_differences(scene: Scene, tab: Tab) -> None:
    tab.go(STACK)
    commit = scene.push(MARKUP, shop("two"))
    scene.wait_for_release("two")
    sees_state(tab, "synced")
    tab.open_tab("Source")
    expect(tab.named("Encryption and webhook")).to_contain_text(re.compile(r"Last webhook\d+s ago"))
    tab.open_tab("Files")
    tab.sees("compose.yaml", "RELEASE: two", MARKUP, within="Files")
    tab.named("Revision of the files").select_option("1")
    tab.sees("RELEASE: one", within="Files")
    tab.open_tab("History")
    tab.sees(f"{commit} {MARKUP}", within="History")
    tab.button("Compare revisions").click()
    expect(tab.page.locator(".lines del")).to_have_text(["RELEASE: one"])
    expect(tab.page.locator(".lines ins")).to_have_text(["RELEASE: two"])
    tab.button("Show fields").click()
    tab.sees("shop-web: updated", "replaces tasks", within="Differences")
    expect(tab.page.locator("main :is(img, b)")).to_have_count(0)
    tab.look("source-stack")


def drift_is_shown_until_a_sync(_: Scene, tab: Tab) -> None:
    tab.choose("Scale")
    tab.named("web").fill("2")
    tab.confirm("Scale", "compose -p shop -n default scale web=2")
    sees_state(tab, "drifted")
    tab.sees("web", within="Drift")
    tab.look("source-drift")
    tab.act("Sync source", "source sync shop -n default")
    sees_state(tab, "synced")
    tab.sees("1/1 ready", within="Services")


def a_broken_commit_is_reported_with_its_line(scene: Scene, tab: Tab) -> None:
    commit = scene.push("Break the file", shop("broken").replace("restart: always", "restart: sometimes"))
    sees_state(tab, "failed")
    tab.sees("The newest commit has failed", commit, "compose.yaml:7")
    tab.look("source-failed")
    tab.page.get_by_role("link", name="Deploy log").click()
    tab.sees(commit, "compose.yaml:7", within="Deploy log")
    tab.button("Show run 1").click()
    tab.sees("web", within="Output of run 1")
    for path, card in (("", "Needs attention"), ("stacks", "Stacks"), ("sources", "Sources")):
        tab.go(path)
        tab.sees("shop", "failed", within=card)
        tab.look(f"source-failed-{card}")
    scene.wait_for_release("two")


def a_rollback_pauses_the_source(scene: Scene, tab: Tab) -> None:
    tab.go(f"{STACK}/history")
    tab.named("Revisions").get_by_role("button", name="Restore").last.click()
    tab.confirm("Restore", "compose -p shop -n default rollback 1", "Open the shop", "RELEASE", "pauses source")
    sees_state(tab, "paused")
    scene.wait_for_release("one")
    scene.git.commit("Fix the file", shop("three"))
    tab.act("Resume source", "source resume shop -n default")
    scene.wait_for_release("three")
    sees_state(tab, "synced")


def a_dangerous_commit_waits_for_approval(scene: Scene, tab: Tab) -> None:
    for size, volume in ((PHONE, "renamed"), (DESKTOP, "renamed-again")):
        tab.resize(size)
        before = scene.cluster.running("shop-web")[0]["id"]
        commit = scene.push("Rename the volume", shop("approved", volume))
        for path in ("", "stacks", "sources", STACK):
            tab.go(path)
            tab.sees("awaiting approval")
            expect(tab.button("Approve")).to_be_visible()
            tab.look(f"approval-{path.replace('/', '-') or 'overview'}")
        assert scene.cluster.running("shop-web")[0]["id"] == before
        tab.button("Approve").click()
        tab.confirm("Approve and deploy", "source approve shop", commit, "/data", "Updatesweb")
        sees_state(tab, "synced")
        assert scene.cluster.running("shop-web")[0]["id"] != before
    tab.open_tab("Source")
    tab.sees("approved by ops", within="Runs")


def an_edit_of_the_source_keeps_one_made_meanwhile(scene: Scene, tab: Tab) -> None:
    tab.go(STACK)
    tab.button("Edit").click()
    tab.named("Variables").fill("REGION")
    tab.button("Save").click()
    tab.sees("Line 1 of the variables", within="Edit source shop")
    tab.named("Variables").fill("REGION='north east'")
    scene.cluster.run("source update shop --interval 2h")
    tab.button("Save").click()
    tab.sees("Someone else has changed the source", "7200", within="Edit source shop")
    tab.look("source-conflict")
    tab.button("Continue from these settings").click()
    tab.confirm("Save", "source update shop --var-file VARIABLES_FILE")
    scene.wait_for_output("env", "REGION=north east")
    sees_state(tab, "synced")
    assert scene.cluster.json("source inspect shop")["settings"]["interval"] == "7200s"


def a_second_source_shares_the_repository(scene: Scene, tab: Tab) -> None:
    tab.go("stacks")
    tab.button("Add source").click()
    tab.named("Stack name").fill("shop")
    tab.sees("Stack shop exists", within="Add a source")
    tab.named("Stack name").fill("staging")
    tab.named("Repository").select_option("shop")
    expect(tab.named("Repository URL")).to_have_count(0)
    tab.look("source-sharing")
    tab.button("Add source").click()
    tab.sees("The webhook of source shop", within="Added source staging")
    tab.button("Done").click()
    expect(tab.page.locator(".heading .badge")).to_have_text("synced", timeout=90_000)
    tab.button("Edit").click()
    tab.named("Variables").fill("REGION=test")
    tab.confirm("Save", "source update staging")
    until("the variable", lambda: "REGION=test" in scene.cluster.attempt("exec staging-web -- env").stdout)
    scene.cluster.run("source rm staging --yes")
    scene.cluster.run("compose -p staging down --yes")


def a_secret_gets_a_new_value_from_a_file(scene: Scene, tab: Tab) -> None:
    largest = bytes(range(256)) * 2000
    tab.go("secrets")
    tab.button("Set value").click()
    file = {"name": "key", "mimeType": "application/octet-stream"}
    tab.named("Or a file").set_input_files({**file, "buffer": largest + b"!"})
    expect(tab.named("Value")).to_be_disabled()
    tab.button("Set value").click()
    tab.sees("limit of 500 KiB", within="Set the value of key")
    tab.named("Or a file").set_input_files({**file, "buffer": largest})
    tab.confirm("Set value", "secret rotate key -n default")
    expect(tab.page.locator(".toast")).to_contain_text("version 2. Updating shop-web")
    scene.wait_for_output("sha256sum /run/secrets/key", hashlib.sha256(largest).hexdigest())


def a_reader_changes_nothing_and_sees_no_file(scene: Scene, tab: Tab) -> None:
    other = tab.another()
    other.page.goto(f"https://{scene.cluster.address('m1')}")
    other.log_in(scene.cluster.run("auth token create guest --policy reader"))
    for path, *buttons in (
        ("sources", "Add source"),
        ("secrets", "Create secret", "Set value"),
        (SOURCE, "Remove source"),
        (f"{STACK}/source", "Sync source", "Pause source", "Roll back", "Edit"),
    ):
        other.go(path)
        for button in buttons:
            expect(other.button(button)).to_be_disabled()
    other.open_tab("Files")
    other.sees("Access denied")
    other.open_tab("History")
    other.button("Compare revisions").click()
    other.sees("The files are not compared", "shop-web", within="Differences")
    other.page.close()


def removing_the_source_keeps_the_stack(scene: Scene, tab: Tab) -> None:
    tab.open_tab("Source")
    tab.act("Pause source", "source pause shop -n default")
    sees_state(tab, "paused")
    tab.go(SOURCE)
    tab.button("Remove source").click()
    tab.named("Type shop to confirm").fill("shop")
    tab.confirm("Remove source", "source rm shop -n default", "age key")
    tab.sees("No sources yet")
    scene.wait_for_release("approved")


STEPS = (
    a_secret_is_created,
    a_source_is_added_and_shows_its_webhook_secret_once,
    resuming_deploys_the_stack,
    usage_is_beside_the_reservations,
    a_push_is_a_revision_with_a_file_and_differences,
    drift_is_shown_until_a_sync,
    a_broken_commit_is_reported_with_its_line,
    a_rollback_pauses_the_source,
    a_dangerous_commit_waits_for_approval,
    an_edit_of_the_source_keeps_one_made_meanwhile,
    a_second_source_shares_the_repository,
    a_secret_gets_a_new_value_from_a_file,
    a_reader_changes_nothing_and_sees_no_file,
    removing_the_source_keeps_the_stack,
)


def main() -> None:
    parser = argparse.ArgumentParser(prog="chaos/drill.sh ui-sources", description=__doc__)
    parser.add_argument("--screenshots", type=Path, metavar="DIR", help="save each page in light, dark and narrow")
    args = parser.parse_args()
    isolate_network()
    with local_cluster(1, {"nodes.lease": "30s"}) as cluster, git_server(cluster.home / "git") as git:
        cluster.run("network configure --mode bridge")
        cluster.add_agent("n1", runtime="docker")
        trust(cluster.home, cluster.home / "m1/tls/ca.pem")
        scene = Scene(cluster, git)
        with chromium(cluster.home) as browser:
            tab = Tab(browser, args.screenshots)
            tab.page.goto(f"https://{cluster.address('m1')}")
            tab.log_in(cluster.run("auth token create ops --policy admin"))
            for step in STEPS:
                start = time.monotonic()
                step(scene, tab)
                assert not tab.faults, tab.faults
                passed(f"{step.__name__.replace('_', ' ')} ({time.monotonic() - start:.1f} s)")


if __name__ == "__main__":
    main()
