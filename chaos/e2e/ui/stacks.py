"""Deploys a pasted Compose file in Chromium, opens terminals, and rolls back, with Docker containers and mutual TLS."""

import argparse
import re
import time
from pathlib import Path

from playwright.sync_api import expect

from e2e.harness.checks import passed
from e2e.harness.cluster import until
from e2e.harness.local_cluster import LocalCluster, local_cluster
from e2e.ui import terminals
from e2e.ui.browser import Tab, chromium, isolate_network, trust

# More services than a browser has HTTP/1.1 connections, and one that exits with 0 and stays stopped.
WORKERS = [f"worker{number}" for number in range(1, 6)]
SHOP = """\
name: shop
x-base: &base
  image: quorate-test/busybox:1
  pull_policy: never
  init: true
  restart: always
  x-quorate: {update: {minHealthy: 100ms}}
services:
  web:
    <<: *base
    command: [sh, -c, 'echo "release $$RELEASE" | tee /tmp/index.html; exec httpd -f -p 8080 -h /tmp']
    environment: {RELEASE: '${RELEASE}'}
    secrets: [key]
    volumes: [uploads:/uploads, cache:/cache]
    mem_limit: 64m
    labels:
      traefik.enable: true
      traefik.http.routers.web.rule: Host(`shop.test`)
      traefik.http.services.web.loadbalancer.server.port: 8080
  seed:
    <<: *base
    restart: 'no'
    command: [echo, seeded]
"""
SHOP += "".join(
    f"  {name}: {{<<: *base, command: [sh, -c, 'for n in 1 2; do echo {name} $$n; sleep 2; done; sleep 1h']}}\n"
    for name in WORKERS
)
SHOP += "volumes: {uploads: {}, cache: {}}\nsecrets: {key: {environment: KEY}}\n"
STACK = "stacks/default/shop"
COMPOSE = "compose -p shop -n default"


def plan(tab: Tab, text: str, variables: str = "") -> None:
    tab.go("submit")
    tab.named("File content").fill(text)
    tab.page.get_by_label("Variables").fill(variables)
    tab.button("Plan").click()


def replace_shop(tab: Tab) -> None:
    tab.sees("Stack shop exists")
    expect(tab.button("Deploy")).to_be_disabled()
    tab.page.get_by_label("Replace stack shop").check()
    tab.look("compose-replace")
    tab.button("Deploy").click()


def release_of_web(cluster: LocalCluster) -> str:
    return cluster.attempt("exec shop-web -- wget -qO- http://127.0.0.1:8080/").stdout.strip()


def task_ids(cluster: LocalCluster) -> set[str]:
    return {task["id"] for task in cluster.running()}


def wait_until_deployed(cluster: LocalCluster, release: str) -> None:
    until(f"release {release}", lambda: release_of_web(cluster) == f"release {release}")
    cluster.run("job wait shop-web " + " ".join(f"shop-{name}" for name in WORKERS))


def a_file_that_needs_a_machine_is_refused_at_its_line(cluster: LocalCluster, tab: Tab) -> None:
    head = "name: shop\nservices:\n  web:\n    image: quorate-test/busybox:1\n"
    bomb = f"x-0: &a0 {'x' * 4000}\n"
    bomb += "".join(f"x-{n}: &a{n} [*a{n - 1}, *a{n - 1}, *a{n - 1}]\n" for n in range(1, 30))
    for text, *errors in (
        (head.removeprefix("name: shop\n"), "enter a stack name"),
        (head + bomb, "32 MiB"),
        (head + "    build: .\n", "compose.yaml:5:5", "builds are not available here"),
        (head + "    networks: [edge]\nnetworks: {edge: {external: true}}\n", "compose.yaml:5:", "edge"),
        (head + "    volumes: [old:/old]\nvolumes: {old: {external: true}}\n", "compose.yaml:6:", "does not exist"),
        (head + "    env_file: web.env\n", "compose.yaml:5:", "web.env"),
    ):
        plan(tab, text)
        tab.sees(*errors, within="Errors")
    tab.look("compose-errors")
    assert "jobs" not in cluster.json("job ls")


def a_pasted_stack_is_deployed(cluster: LocalCluster, tab: Tab) -> None:
    plan(tab, SHOP, "RELEASE=1\nKEY=hunter2")
    tab.sees("Plan for stack shop", "shop-web", "1 task to create", "secret shop_key")
    tab.look("compose-plan")
    tab.button("Deploy").click()
    tab.sees("Stack in namespace default")
    wait_until_deployed(cluster, "1")
    url = f"http://shop.test:{cluster.port('gateway', 'http')}/"
    expect(tab.page.locator(".heading").get_by_role("link", name=url)).to_have_attribute("href", url)
    until("the gateway at that port", lambda: terminals.is_listening(cluster.port("gateway", "http")))
    tab.sees("exited with 0", within="Services")
    tab.open_tab("Data")
    tab.sees("shop_uploads", "shop_cache", within="Volumes")
    expect(tab.page.locator(".heading")).to_contain_text("healthy")


def the_command_line_and_the_page_follow_each_other_without_a_restart(cluster: LocalCluster, tab: Tab) -> None:
    before = task_ids(cluster)
    (cluster.home / "compose.yaml").write_text(SHOP)
    (cluster.home / ".env").write_text("RELEASE=1\nKEY=hunter2\n")
    cluster.run("compose up")
    plan(tab, SHOP, "RELEASE=1\nKEY=hunter2")
    replace_shop(tab)
    tab.sees("Stack in namespace default")
    tab.go("jobs/default/shop-web/spec")
    tab.sees("apiVersion: quorate/v1", "$$RELEASE", within="Spec")
    tab.look("spec")
    with tab.page.expect_download() as download:
        tab.page.get_by_role("link", name="Download").click()
    exported = download.value.path().read_text()
    assert exported.strip() == cluster.run("job export shop-web")
    cluster.run("run -", exported)
    assert cluster.json("job inspect shop-web")["job"]["version"] == 1
    assert task_ids(cluster) == before


def check_merged_logs(tab: Tab) -> None:
    tab.go(STACK)
    tab.open_tab("Logs")
    tab.sees("web[0]release 1", "seeded", *(f"{name}[0]{name} 2" for name in WORKERS), within="Output")
    times = re.findall(r"^\d\d:\d\d:\d\d", tab.named("Output").inner_text(), re.MULTILINE)
    assert len(times) > 2 * len(WORKERS)
    is_across_midnight = times[0] > times[-1]
    assert is_across_midnight or times == sorted(times), times


def logs_are_merged_by_time(_: LocalCluster, tab: Tab) -> None:
    check_merged_logs(tab)
    tab.look("stack-logs")
    tab.named("Service").select_option("shop-web")
    expect(tab.named("Output")).not_to_contain_text("worker1")
    tab.sees("release 1", within="Output")


def open_web_task(cluster: LocalCluster, tab: Tab) -> None:
    tab.go(f"tasks/default/{cluster.running('shop-web')[0]['id']}")


def a_task_has_a_terminal(cluster: LocalCluster, tab: Tab) -> None:
    open_web_task(cluster, tab)
    tab.sees("quorate-test/busybox:1", "shop_uploads → /uploads", "8080", "limit 64 MiB")
    terminals.use(tab)
    until("the audit event", lambda: "exit code 3" in cluster.run("audit --user ops -o json"))


def quorate_ui_has_terminals_and_more_log_streams_than_connections(cluster: LocalCluster, tab: Tab) -> None:
    local = tab.another()
    url = cluster.start("ui", "ui")["url"]
    local.page.goto(url)
    check_merged_logs(local)
    open_web_task(cluster, local)
    terminals.echo(local)
    origin = url.split("/ui/")[0]
    assert terminals.handshake_status(origin, origin) == 101
    assert terminals.handshake_status(origin, "http://other.test") == 403
    local.page.close()
    assert not local.faults, local.faults


def a_terminal_needs_the_permission_and_ends_with_its_token(cluster: LocalCluster, tab: Tab) -> None:
    other = tab.another()
    other.page.goto(f"https://{cluster.address('m1')}")
    other.log_in(cluster.run("auth token create guest --policy submitter"))
    open_web_task(cluster, other)
    expect(other.button("Open terminal")).to_be_disabled()
    assert "exec task" in terminals.refusal(other, cluster.running("shop-web")[0]["id"])
    other.button("Log out").click()
    token = cluster.run("auth token create temporary --policy operator")
    other.log_in(token)
    open_web_task(cluster, other)
    terminals.start(other)
    terminals.enter(other, "exec sleep 4242")
    until("the command", lambda: "sleep 4242" in cluster.run("exec shop-web -- ps"))
    # The page must not notice the revocation itself, or it would close the socket first.
    other.page.route(re.compile("/api/quorate"), lambda route: route.abort())
    cluster.run("auth token revoke temporary")
    other.sees("The session has ended", "revoked")
    until("the end of the command", lambda: "sleep 4242" not in cluster.run("exec shop-web -- ps"))
    assert not any(token in log.read_text() for log in cluster.home.glob("*.log"))
    other.page.close()


def a_terminal_works_on_a_follower_and_after_a_failover(cluster: LocalCluster, tab: Tab) -> None:
    follower = next(name for name in cluster.managers if name != cluster.leader())
    other = tab.another()
    other.page.goto(f"https://{cluster.address(follower)}")
    other.log_in(cluster.run("auth token create on-call --policy operator"))
    open_web_task(cluster, other)
    terminals.echo(other)
    cluster.kill(follower)
    other.sees("The session has ended")
    expect(other.named("Connection")).not_to_contain_text(f"via {follower}")
    other.button("Close").click()
    terminals.echo(other)
    other.page.close()
    assert not other.faults, other.faults
    cluster.restart(follower)


def an_update_is_rolled_back(cluster: LocalCluster, tab: Tab) -> None:
    plan(tab, SHOP, "RELEASE=2\nKEY=hunter2")
    tab.sees("1 task to replace")
    replace_shop(tab)
    wait_until_deployed(cluster, "2")
    tab.act("Roll back", f"{COMPOSE} rollback 1", "RELEASE")
    wait_until_deployed(cluster, "1")
    assert cluster.json("job inspect shop-worker1")["job"]["version"] == 1
    tab.open_tab("History")
    tab.sees("rollback to 1", within="History")


def services_are_scaled_and_restarted(cluster: LocalCluster, tab: Tab) -> None:
    tab.choose("Scale")
    tab.named("worker1").fill("2")
    tab.confirm("Scale", f"{COMPOSE} scale worker1=2")
    cluster.wait_running("shop-worker1", 2)
    before = {task["id"]: task["runningSince"] for task in cluster.running()}
    act_on_web(tab, "Restart")
    restarted = [task["job"] for task in cluster.running() if task["runningSince"] != before.get(task["id"])]
    assert restarted == ["shop-web"], restarted


def act_on_web(tab: Tab, action: str) -> None:
    tab.choose(action)
    for name in ("seed", *WORKERS):
        tab.page.get_by_role("checkbox", name=name).uncheck()
    tab.confirm(action, f"{COMPOSE} {action.lower()} web")


def a_stopped_service_is_a_condition_until_it_is_started(_: LocalCluster, tab: Tab) -> None:
    tab.open_tab("Summary")
    act_on_web(tab, "Stop")
    tab.sees("service web", "it is stopped", within="Conditions")
    tab.look("stack-conditions")
    for path in ("", "stacks"):
        tab.go(path)
        tab.sees("down", "service web: it is stopped")
    tab.look("stacks")
    tab.go(STACK)
    tab.named("Conditions").get_by_role("button", name="Start").click()
    tab.confirm("Start", f"{COMPOSE} start web")
    expect(tab.page.locator(".heading")).to_contain_text("healthy")


def a_stack_and_a_volume_are_backed_up_and_restored(cluster: LocalCluster, tab: Tab) -> None:
    def write(text: str) -> None:
        cluster.run(f"exec shop-web -- sh -c 'echo {text} > /uploads/note'")

    def wait_for(text: str) -> None:
        until(f"the note {text}", lambda: cluster.attempt("exec shop-web -- cat /uploads/note").stdout.strip() == text)

    tab.go(f"{STACK}/data")
    tab.button("List backups").click()
    tab.sees("has no backup target", within="Backups")
    cluster.run("secret create restic -", "hunter2")
    cluster.run(f"volume policy set --stack shop --target {cluster.home / 'repository'} --password-secret restic")
    write("first")
    tab.act("Back up", f"{COMPOSE} backup")
    expect(tab.page.locator(".toast")).to_contain_text("Containers were paused for up to")
    write("damaged")
    tab.button("Refresh").click()
    tab.sees("shop_cache, shop_uploads", within="Saved backups")
    tab.look("stack-backups")
    tab.act("Restore to here", f"{COMPOSE} restore --at", "shop_cache, shop_uploads on n1")
    wait_for("first")

    write("second")
    tab.named("Volumes").get_by_role("link", name="shop_uploads", exact=True).click()
    tab.sees("Volume in namespace default")
    tab.act("Back up", "volume backup default/shop_uploads")
    write("damaged")
    tab.button("List backups").click()
    expect(tab.named("Saved backups").locator("tbody tr")).to_have_count(2)
    tab.look("volume")
    tab.named("Saved backups").get_by_role("button", name="Restore").first.click()
    tab.confirm("Restore", "volume restore default/shop_uploads --backup")
    wait_for("second")

    cluster.run("volume policy rm --stack shop --yes")
    cluster.run("secret rm restic --yes")
    for volume in cluster.json("volume ls")["volumes"]:
        if "copy" in volume:
            cluster.run(f"volume rm {volume['name']} --yes")


def a_failing_job_shows_its_output(cluster: LocalCluster, tab: Tab) -> None:
    command = ["sh", "-c", "echo cannot reach the database >&2; exit 1"]
    fields = {"runtime": "docker", "image": "quorate-test/busybox:1", "imagePull": "never", "command": command}
    cluster.submit("mailer", "-d", **fields)
    tab.go("jobs/default/mailer")
    tab.sees("cannot reach the database", within="Output of mailer[0]")
    tab.look("failing-job")
    cluster.run("job rm mailer --yes")


def removal_deletes_volumes_only_on_request(cluster: LocalCluster, tab: Tab) -> None:
    def remove(*, with_volumes: bool) -> list[str]:
        tab.go(STACK)
        tab.choose("Remove")
        tab.page.get_by_role("checkbox", name="shop_cache").set_checked(with_volumes)
        tab.named("Type shop to confirm").fill("shop")
        tab.confirm("Remove", f"{COMPOSE} down", "shop_key")
        tab.sees("No stacks yet")
        assert "secrets" not in cluster.json("secret ls")
        return [volume["name"] for volume in cluster.json("volume ls").get("volumes", [])]

    assert remove(with_volumes=False) == ["shop_cache", "shop_uploads"]
    cluster.run("compose up web")
    assert remove(with_volumes=True) == []


def a_pasted_project_reads_further_files_and_its_variables(cluster: LocalCluster, tab: Tab) -> None:
    service = "image: quorate-test/busybox:1, pull_policy: never, init: true, command: [sleep, 1h]"
    main = f"name: blog\nservices:\n  app: {{{service}, env_file: [.env, app.env], secrets: [key]}}\n"
    tab.go("submit")
    tab.named("File content").fill(main + "secrets: {key: {file: keys/app}}\n")
    tab.page.get_by_label("Variables").fill("FIRST=variable")
    for name, content in (("app.env", "SECOND=file"), ("keys/app", "secret")):
        tab.button("Add file").click()
        expect(tab.named("File name")).to_have_attribute("placeholder", re.compile("Its path"))
        expect(tab.named("File content")).to_be_empty()
        tab.named("File name").fill(name)
        tab.named("File content").fill(content)
    tab.button("Plan").click()
    tab.sees("blog-app", within="Plan for stack blog")
    tab.look("compose-files")
    tab.button("Deploy").click()
    show = "exec blog-app -- sh -c 'echo $FIRST $SECOND $(cat /run/secrets/key)'"
    until("the values", lambda: cluster.attempt(show).stdout.strip() == "variable file secret")
    tab.button("Edit").click()
    expect(tab.page.get_by_label("Variables")).to_have_value("FIRST=variable\n")
    tab.page.get_by_label("Variables").fill("FIRST=edited")
    tab.button("Plan").click()
    tab.button("Deploy").click()
    until("the edited value", lambda: cluster.attempt(show).stdout.strip() == "edited file secret")


STEPS = (
    a_file_that_needs_a_machine_is_refused_at_its_line,
    a_pasted_stack_is_deployed,
    logs_are_merged_by_time,
    the_command_line_and_the_page_follow_each_other_without_a_restart,
    a_task_has_a_terminal,
    quorate_ui_has_terminals_and_more_log_streams_than_connections,
    a_terminal_needs_the_permission_and_ends_with_its_token,
    a_terminal_works_on_a_follower_and_after_a_failover,
    an_update_is_rolled_back,
    services_are_scaled_and_restarted,
    a_stopped_service_is_a_condition_until_it_is_started,
    a_stack_and_a_volume_are_backed_up_and_restored,
    a_failing_job_shows_its_output,
    removal_deletes_volumes_only_on_request,
    a_pasted_project_reads_further_files_and_its_variables,
    terminals.terminals_work_through_the_shipped_load_balancers,
)


def run(cluster: LocalCluster, screenshots: Path | None) -> None:
    cluster.run(f"network configure --mode bridge --http-port {cluster.port('gateway', 'http')}")
    cluster.add_agent("n1", runtime="docker")
    trust(cluster.home, cluster.home / "m1/tls/ca.pem")
    with chromium(cluster.home) as browser:
        tab = Tab(browser, screenshots)
        tab.page.goto(f"https://{cluster.address('m1')}")
        tab.log_in(cluster.run("auth token create ops --policy admin"))
        for step in STEPS:
            start = time.monotonic()
            step(cluster, tab)
            assert not tab.faults, tab.faults
            passed(f"{step.__name__.replace('_', ' ')} ({time.monotonic() - start:.1f} s)")


def main() -> None:
    parser = argparse.ArgumentParser(prog="chaos/drill.sh ui-stacks", description=__doc__)
    parser.add_argument("--screenshots", type=Path, metavar="DIR", help="save each page in light, dark and narrow")
    args = parser.parse_args()
    isolate_network()
    with local_cluster(3, {"nodes.lease": "30s"}) as cluster:
        run(cluster, args.screenshots)


if __name__ == "__main__":
    main()
