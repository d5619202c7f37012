"""Runs a stack from Chromium on one machine, at a desktop's and a phone's size: edits, image updates and rollbacks."""

import argparse
import os
import re
import time
from pathlib import Path

from playwright.sync_api import expect

from e2e.harness.bed import BED, address, enroll, run, spawn_outside, until
from e2e.harness.checks import exit_on_failure, passed
from e2e.harness.cli import document, quorate, until_healthy
from e2e.images import registry, site
from e2e.images.updates import log_in
from e2e.ui.browser import DESKTOP, PHONE, Tab, chromium
from e2e.ui.workload import MARKUP

PORT = 8001
STACK = "stacks/default/shop"
COMPOSE = "compose -p shop -n default"
PROJECT = BED / "shop"
IMAGE = "shop/web:1"
# Every character that a .env file treats specially.
AWKWARD = """it's "$5" \\n # off"""
SHOP = f"""\
# {MARKUP}
x-quorate:
  update: {{minHealthy: 100ms}}
services:
  web:
    image: {registry.ADDRESS}/{IMAGE}
    restart: always
    stop_signal: SIGKILL
    ports: [{PORT}:8080]
    environment:
      SETTING: -${{COLOUR}}
    x-quorate:
      imageUpdates: {{action: notify, schedule: '*/4 * * * * *'}}
  worker:
    image: quorate-test/busybox:1
    pull_policy: never
    restart: always
    stop_signal: SIGKILL
    command: [sleep, 1h]
    env_file: worker.env
    environment:
      MOTTO: ${{MOTTO}}
    volumes: [./rules:/rules:ro]
"""


def worker_task() -> str:
    return str(document("ps", "shop-worker")["tasks"][0]["id"])


def wait_until_healthy(tab: Tab, page: str) -> None:
    site.until_serves(PORT, page)
    quorate("job", "wait", "shop-web", "shop-worker")
    expect(tab.page.locator(".heading .badge")).to_have_text("healthy")


def begin_edit(tab: Tab) -> None:
    tab.go(STACK)
    tab.button("Edit").click()
    expect(tab.named("File content")).to_have_value(re.compile("services:"))


def replace(tab: Tab, label: str, old: str, new: str) -> None:
    area = tab.page.get_by_label(label)
    expect(area).to_have_value(re.compile(re.escape(old)))
    area.fill(area.input_value().replace(old, new))


def plan_and_deploy(tab: Tab, *texts: str) -> None:
    tab.button("Plan").click()
    tab.sees(*texts, within="Plan for stack shop")
    tab.look("edit-plan")
    tab.button("Deploy").click()
    expect(tab.named("Services")).to_be_visible()


def a_stack_from_the_command_line_opens_with_its_address(tab: Tab) -> None:
    registry.push(IMAGE, "one")
    (PROJECT / "rules").mkdir(parents=True, exist_ok=True)
    (PROJECT / "rules/vat").write_text("19")
    (PROJECT / "compose.yaml").write_text(SHOP)
    (PROJECT / "worker.env").write_text("QUEUE=orders\n")
    run("on", "m1", "env", "-C", PROJECT, "COLOUR=red", f"MOTTO={AWKWARD}", "quorate", "compose", "up", "-d")
    for path in ("stacks", STACK):
        tab.go(path)
        expect(tab.page.get_by_role("link", name=f"{address('m1')}:{PORT}")).to_be_in_viewport()
    wait_until_healthy(tab, "one-red")
    tab.look("stack")
    tab.open_tab("Survival")
    tab.sees("This cluster has one machine")
    expect(tab.page.locator("main .bad")).to_have_count(0)
    tab.look("one-machine")


def a_variable_changes_only_its_service(tab: Tab) -> None:
    before = worker_task()
    begin_edit(tab)
    replace(tab, "Variables", "COLOUR=red", "COLOUR=green")
    plan_and_deploy(tab, "COLOUR=green", "shop-web", "1 task to replace", "Unchanged: shop-worker")
    wait_until_healthy(tab, "one-green")
    assert worker_task() == before


def a_bad_edit_shows_its_line_and_keeps_the_text(tab: Tab) -> None:
    begin_edit(tab)
    replace(tab, "File content", "[sleep, 1h]", "[sleep, 1h]\n    cpus: many")
    tab.button("Plan").click()
    tab.sees("compose.yaml:20:", within="Errors")
    expect(tab.button("Go to line 20")).to_be_in_viewport()
    tab.look("edit-error")
    tab.page.reload()
    replace(tab, "File content", "\n    cpus: many", "")

    tab.button("worker.env").click()
    replace(tab, "File content", "QUEUE=orders\n", "QUEUE=orders\nRETRIES='3\n")
    tab.button("compose.yaml").click()
    tab.button("Plan").click()
    tab.page.get_by_role("button", name="Go to line 2 of").click()
    expect(tab.named("File content")).to_be_focused()
    replace(tab, "File content", "'3", "3")
    plan_and_deploy(tab, "RETRIES=3", "Unchanged: shop-web")
    wait_until_healthy(tab, "one-green")
    seen = quorate("exec", "shop-worker", "--", "sh", "-c", 'printf "%s|" "$RETRIES" "$MOTTO"; cat /rules/vat')
    assert seen == f"3|{AWKWARD}|19", seen


def two_editors_do_not_overwrite_each_other(tab: Tab) -> None:
    other = tab.another()
    other.page.goto(link())
    begin_edit(tab)
    replace(tab, "File content", "-${COLOUR}", "-${COLOUR}!")
    tab.button("Plan").click()
    expect(tab.button("Deploy")).to_be_enabled()
    # The page must not notice the other edit itself, or it would withdraw the plan before the cluster refuses it.
    tab.page.route("**/ListStackRevisions", lambda route: route.abort())
    begin_edit(other)
    replace(other, "File content", "[sleep, 1h]", "[sleep, 2h]")
    plan_and_deploy(other, "Unchanged: shop-web")
    wait_until_healthy(other, "one-green")
    other.page.close()
    assert not other.faults, other.faults
    before = worker_task()
    tab.button("Deploy").click()
    tab.sees("changed since the plan", within="Errors")
    tab.page.unroute("**/ListStackRevisions")

    tab.sees("has deployed revision 4", "Your text is kept", "[sleep, 2h]", within="Changed meanwhile")
    expect(tab.button("Plan")).to_be_disabled()
    tab.look("edit-conflict")
    tab.button("Continue from revision 4").click()
    plan_and_deploy(tab, "${COLOUR}!", "Unchanged: shop-worker")
    wait_until_healthy(tab, "one-green!")
    assert worker_task() == before


def an_announced_image_is_deployed_and_rolled_back(tab: Tab) -> None:
    before = worker_task()
    registry.push(IMAGE, "two")
    tab.sees("is available", within="Conditions")
    tab.look("image-available")
    tab.button("Update images").click()
    tab.confirm("Update images", f"{COMPOSE} up --pull always web", "shop-web", "1 task to replace")
    wait_until_healthy(tab, "two-green!")
    expect(tab.named("Conditions")).to_have_count(0)
    tab.open_tab("History")
    tab.button("Compare revisions").click()
    tab.sees("shop-web: image", within="Differences")
    tab.look("history")
    tab.act("Roll back", f"{COMPOSE} rollback 5", "Restores revision 5")
    wait_until_healthy(tab, "one-green!")
    assert worker_task() == before


def a_crash_shows_its_output_on_the_first_screen(tab: Tab) -> None:
    quorate("compose", "-p", "shop", "down", "--yes")
    command = "[sh, -c, 'echo no queue is configured; exit 70']"
    tab.go("submit")
    worker = f"image: quorate-test/busybox:1, pull_policy: never, restart: always, command: {command}"
    tab.named("File content").fill(f"name: shop\nservices:\n  worker: {{{worker}}}\n")
    tab.button("Plan").click()
    tab.button("Deploy").click()
    expect(tab.named("Last output of worker")).to_contain_text("no queue is configured")
    expect(tab.named("Last output of worker")).to_be_in_viewport()
    tab.look("crash")
    tab.page.get_by_role("link", name="Show logs").click()
    tab.sees("worker[0]no queue is configured", within="Output")
    quorate("compose", "-p", "shop", "down", "--yes")


STEPS = (
    a_stack_from_the_command_line_opens_with_its_address,
    a_variable_changes_only_its_service,
    a_bad_edit_shows_its_line_and_keeps_the_text,
    two_editors_do_not_overwrite_each_other,
    an_announced_image_is_deployed_and_rolled_back,
    a_crash_shows_its_output_on_the_first_screen,
)


def link() -> str:
    """What `quorate ui` has printed, if anything."""
    found = re.search(r"http://\S+#key=\w+", (BED / "ui.log").read_text())
    return found[0] if found else ""


def serve_ui() -> None:
    (BED / "ca.pem").write_text(quorate("ca", "root"))
    token = quorate("auth", "token", "create", "ops", "--policy", "admin").strip()
    variables = (f"QUORATE_TLS_CA={BED / 'ca.pem'}", f"QUORATE_TOKEN={token}", f"XDG_CONFIG_HOME={BED / 'config'}")
    spawn_outside("ui", "env", *variables, os.environ["QUORATE"], "-m", f"{address('m1')}:7420", "ui")
    until("the link", link)


def main() -> None:
    parser = argparse.ArgumentParser(prog="chaos/drill.sh ui-edits", description=__doc__)
    parser.add_argument("--screenshots", type=Path, metavar="DIR", help="save each page in light, dark and narrow")
    args = parser.parse_args()
    enroll("m1", "init")
    until_healthy()
    serve_ui()
    with registry.serving(), chromium(BED) as browser:
        log_in(registry.behaviour.password)
        for size in (DESKTOP, PHONE):
            tab = Tab(browser, args.screenshots, size)
            tab.page.goto(link())
            for step in STEPS:
                start = time.monotonic()
                step(tab)
                assert not tab.faults, tab.faults
                passed(f"{step.__name__.replace('_', ' ')}, at {size[0]} px ({time.monotonic() - start:.1f} s)")
            tab.page.close()


if __name__ == "__main__":
    with exit_on_failure():
        main()
