"""Staging and production follow one repository on Gitea through good, bad and dangerous commits, under traffic."""

import argparse
import secrets
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from pathlib import Path

from e2e.harness.checks import exit_on_failure, expect, expect_equal, passed
from e2e.harness.commands import run_command
from e2e.harness.visitor import Visitor, fetch
from e2e.sources.app import FAILED, RARE_POLLS, SUCCEEDED, App, expect_words, until
from e2e.sources.lab import CLUSTER_CA, Lab, running_lab
from e2e.sources.project import IMAGE
from e2e.sources.repository import make_age_key
from e2e.ui.browser import Tab, chromium, trust

AWAITING_APPROVAL = "SOURCE_RUN_STATE_AWAITING_APPROVAL"

COMPOSE = """x-base: &base {{image: "{image}", pull_policy: never, stop_signal: SIGKILL, restart: always}}
volumes: {{data: {{}}, fresh: {{}}}}
services:
  web:
    <<: *base
    command: [sh, -c, 'echo "$$RELEASE $$SITE $$PASSWORD" >/tmp/index.html; exec httpd -f -p 8080 -h /tmp']
    environment: {{RELEASE: "${{RELEASE}}", SITE: "${{SITE}}"}}
    env_file: secrets.env
    ports: [{{target: 8080, published: "${{PORT}}", mode: ingress}}]
    deploy: {{replicas: 2, update_config: {{order: start-first, monitor: 1s}}}}
    healthcheck: {{test: [CMD, wget, -qO-, "http://127.0.0.1:8080/"], interval: 1s, retries: 10}}
  {store}:
    <<: *base
    command: [sh, -c, '{command}']
    volumes: ["{volume}:/data"]
    deploy: {{update_config: {{monitor: 1s}}}}
  cache:
    <<: *base
    command: [sleep, "3600"]
"""
GOOD = "echo good >>/data/starts; exec sleep 3600"
BAD = "echo bad >>/data/starts; exit 1"


class Team:
    """Both stacks deploy the same Compose file, each with its own env file."""

    def __init__(self, lab: Lab, production: App, staging: App) -> None:
        self.lab = lab
        self.production = production
        self.staging = staging
        self.apps = (production, staging)
        self.repository = production.repository
        self.password = f"plain{secrets.token_hex(8)}"

    def write(self, store: str = "db", command: str = GOOD, volume: str = "data") -> None:
        self.repository.write(
            {"compose.yaml": COMPOSE.format(image=IMAGE, store=store, command=command, volume=volume)}
        )

    def release(self, app: App, version: str) -> None:
        self.repository.write({f"{app.name}.env": f"RELEASE={version}\nPORT={app.port}\n"})

    def start(self) -> None:
        """The files are encrypted for the team's key before any source exists."""
        key = self.lab.cluster.home / "team.age"
        self.repository.write_encrypted({"secrets.env": f"PASSWORD={self.password}\n"}, make_age_key(key))
        self.write()
        for app in self.apps:
            self.release(app, "v1")
        self.repository.push("Add the shop")
        self.production.add_source(f"{RARE_POLLS} --env-file production.env --var SITE=live --age-key-file {key}")
        self.production.add_webhooks()
        options = f"{RARE_POLLS} --env-file staging.env --var SITE=test"
        self.lab.cluster.run(f"source add staging --share-with production {options}")
        expect_equal("the page of production", self.production.get(""), f"v1 live {self.password}")
        expect_equal("the page of staging", self.staging.get(""), f"v1 test {self.password}")

    def push(self, subject: str, state: str) -> None:
        """Waits until the run of each source has ended like that."""
        commit = self.repository.push(subject)
        for app in self.apps:
            run = until(f"the run of {app.name}", partial(app.runs, commit, SUCCEEDED, FAILED, AWAITING_APPROVAL))
            expect(run[0]["state"] == state, f"{subject}: {app.name} has ended as {run[0]}")

    def processes(self) -> dict[str, set[str]]:
        """By job: each running container with the time of its start, as the engine reports them."""
        found: dict[str, set[str]] = {}
        for app in self.apps:
            label = f"label=com.docker.compose.project={app.name}"
            containers = run_command(["docker", "ps", "--quiet", "--filter", label], 60).checked().stdout.split()
            template = '{{index .Config.Labels "com.docker.compose.service"}} {{.Id}}@{{.State.StartedAt}}'
            for line in run_command(["docker", "inspect", "--format", template, *containers], 60).stdout.splitlines():
                service, process = line.split()
                found.setdefault(f"{app.name}-{service}", set()).add(process)
        return found

    @contextmanager
    def restarts_only(self, *jobs: str) -> Iterator[None]:
        before = self.processes()
        expect(len(before) >= 2 * 3, f"the engine lacks services: {before}")
        yield
        after = self.processes()
        changed = {job for job in before.keys() | after.keys() if before.get(job) != after.get(job)}
        expect_equal("the services with other processes", sorted(changed), sorted(jobs))

    def starts(self, app: App, service: str) -> list[str]:
        return self.lab.cluster.run(f"{app.compose} exec -T {service} cat /data/starts").split()


def both(*services: str) -> list[str]:
    return [f"{stack}-{service}" for stack in ("production", "staging") for service in services]


def good_and_unrelated_commits(team: Team) -> None:
    with team.restarts_only("staging-web"):
        team.release(team.staging, "v2")
        team.push("Release v2 to staging", SUCCEEDED)
    expect_equal("the page of staging", team.staging.get(""), f"v2 test {team.password}")
    with team.restarts_only():
        team.repository.write({"README.md": "A shop\n"})
        team.push("Add a README", SUCCEEDED)
    passed("one webhook serves both stacks, a good commit restarts its service alone, and a README nothing")


def bad_commit(team: Team) -> None:
    with team.restarts_only(*both("db")):
        team.write(command=BAD)
        team.push("Break the database", FAILED)
    starts = team.starts(team.production, "db")
    expect("bad" in starts and starts[-1] == "good", f"the bad version was not tried and rolled back: {starts}")
    with team.restarts_only():
        team.repository.write({"README.md": "A fine shop\n"})
        team.push("Edit the README", FAILED)
    with team.restarts_only("production-web"):
        team.release(team.production, "v2")
        team.push("Release v2 to production", FAILED)
    expect_equal("the page of production", team.production.get(""), f"v2 live {team.password}")
    expect_words(
        "the source's message", team.production.reaches("failed")["message"], "production-db", "not tried again"
    )
    with team.restarts_only():
        team.write()
        team.push("Revert the database", SUCCEEDED)
    expect_equal("the starts of the database", team.starts(team.production, "db"), starts)
    expect_equal("the number of alerts", len(team.production.alerts("firing")), 1)
    passed("a bad commit is rolled back once, and later commits deploy around it")


def renaming_commit(team: Team) -> None:
    starts = team.starts(team.production, "db")
    with team.restarts_only(*both("db", "store")):
        team.write(store="store")
        team.push("Rename the database", SUCCEEDED)
    expect_equal("the data after the renaming", team.starts(team.production, "store"), [*starts, "good"])
    passed("a renamed service keeps its data, and needs no approval")


def dangerous_commit(team: Team, tab: Tab) -> None:
    cluster = team.lab.cluster
    with team.restarts_only():
        team.write(store="store", volume="fresh")
        team.push("Use another volume", AWAITING_APPROVAL)
        alerts = team.lab.alerts
        until("the alert", lambda: alerts.matching("firing", "source-failed", "approval for source production"))
        tab.page.goto(f"https://{cluster.address('m1')}/ui/#/stacks/default/production")
        tab.log_in(cluster.run("auth token create on-call --policy admin"))
        tab.button("Approve").click()
    with team.restarts_only("production-store"):
        tab.confirm("Approve and deploy", "source approve production", "production_data")
        expect_equal("who has approved", team.production.reaches("synced")["runs"][0].get("approvedBy"), "on-call")
    expect_equal("the data of the new volume", team.starts(team.production, "store"), ["good"])
    with team.restarts_only("staging-store"):
        cluster.run("source approve staging")
    passed("a commit that drops data waits and notifies, and is approved in the browser and by a command")


def main() -> None:
    parser = argparse.ArgumentParser(prog="chaos/drill.sh sources-environments", description=__doc__)
    parser.add_argument("--screenshots", type=Path, help="a directory for pictures of the approval")
    args = parser.parse_args()
    with exit_on_failure(), running_lab() as lab, ExitStack() as stack:
        production = stack.enter_context(closing(App(lab, "production")))
        staging = stack.enter_context(closing(App(lab, "staging")))
        team = Team(lab, production, staging)
        team.start()
        trust(lab.cluster.home, lab.cluster.home / CLUSTER_CA)
        visitor = Visitor(lambda number: fetch("127.0.0.1", team.apps[number % 2].port, "/"), 0.05)
        try:
            with visitor.running():
                good_and_unrelated_commits(team)
                bad_commit(team)
                renaming_commit(team)
                with chromium(lab.cluster.home) as browser:
                    dangerous_commit(team, Tab(browser, args.screenshots))
        finally:
            (lab.cluster.home / "production.report").write_text(production.report())
        expect_equal("the failed requests", visitor.failed(0), [])
        passed(f"none of {len(visitor.done)} requests has failed")


if __name__ == "__main__":
    main()
