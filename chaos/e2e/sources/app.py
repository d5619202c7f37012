"""One application: its repository, its source, and what its visitors see."""

import json
import secrets
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection, HTTPException
from typing import Any

from e2e.harness.checks import expect, expect_equal
from e2e.harness.commands import run_command
from e2e.harness.wait import Wait
from e2e.sources import project
from e2e.sources.lab import Lab
from e2e.sources.repository import Repository

until = Wait(120, interval=0.3, tolerated=(OSError, HTTPException)).until

SUCCEEDED = "SOURCE_RUN_STATE_SUCCEEDED"
FAILED = "SOURCE_RUN_STATE_FAILED"
INTERRUPTED = "SOURCE_RUN_STATE_INTERRUPTED"
RUNNING = "SOURCE_RUN_STATE_RUNNING"
# With this, only a webhook can explain a deployment.
RARE_POLLS = "--interval 24h"
FREQUENT_POLLS = "--interval 5s"


def expect_words(what: str, text: str, *words: str) -> None:
    expect(all(word.lower() in text.lower() for word in words), f"{what} lacks one of {words}: {text}")


class App:
    def __init__(self, lab: Lab, name: str) -> None:
        self.lab = lab
        self.cluster = lab.cluster
        self.name = name
        self.port = lab.cluster.port(name, "http")
        self.repository = Repository(lab.forge, lab.cluster.home / "checkouts" / name)
        self.compose = f"compose -p {name}"
        self.local_compose = f"{self.compose} -f {self.repository.directory}/compose.yaml"
        self.recipient = ""
        self.webhook_secret = ""

    def write(self, version: str, tail: str = "", *, is_built: bool = False) -> None:
        self.repository.write(project.files(self.port, version, tail, is_built=is_built))

    def push(self, version: str, tail: str = "", *, is_built: bool = False) -> str:
        self.write(version, tail, is_built=is_built)
        return self.repository.push(f"Release {version}")

    def encrypt_secrets(self, recipient: str) -> str:
        """Writes new secrets, and returns them as the application shows them."""
        values = [f"plain{secrets.token_hex(8)}" for _ in range(3)]
        self.lab.secrets.update(values)
        self.repository.write_encrypted(project.secret_files(*values), recipient)
        return " ".join(values)

    def location(self, text: str) -> str:
        """`FILE:LINE` of a text in the Compose file."""
        content = (self.repository.directory / "compose.yaml").read_text()
        line = content.count("\n", 0, content.index(text)) + 1
        return f"compose.yaml:{line}"

    def add_source(self, flags: str) -> None:
        added = self.cluster.json(f"source add {self.name} {self.repository.url} {self.lab.login()} {flags}")
        self.recipient = added["source"]["ageRecipient"]
        self.webhook_secret = added["webhookSecret"]
        self.lab.secrets.add(self.webhook_secret)

    def add_webhooks(self) -> None:
        """One for each manager, in place of a load balancer: Gitea does not repeat a failed delivery."""
        path = self.source()["webhookPath"]
        for manager in self.cluster.managers:
            self.repository.add_webhook(f"https://{self.cluster.address(manager)}{path}", self.webhook_secret)

    def start(self, flags: str = RARE_POLLS, tail: str = "") -> str:
        """Deploys v1 from a new source with webhooks, and returns its commit."""
        commit = self.push("v1", tail)
        self.add_source(flags)
        self.add_webhooks()
        self.deploys(commit, "v1")
        return commit

    def source(self) -> Any:
        return self.cluster.json(f"source inspect {self.name}")

    def runs(self, commit: str, *states: str) -> list[Any]:
        return [run for run in self.source().get("runs", []) if run["commit"] == commit and run["state"] in states]

    def revision(self) -> Any:
        return self.cluster.json(f"{self.compose} history")["revisions"][0]

    def services(self) -> list[str]:
        names = [job["name"] for job in self.cluster.json("job ls").get("jobs", [])]
        return sorted(name.removeprefix(f"{self.name}-") for name in names if name.startswith(f"{self.name}-"))

    def alerts(self, status: str) -> list[Any]:
        return self.lab.alerts.matching(status, "source-failed", f"source {self.name}")

    def get(self, path: str) -> str:
        with closing(HTTPConnection("127.0.0.1", self.port, timeout=10)) as connection:
            connection.request("GET", f"/{path}")
            response = connection.getresponse()
            expect_equal(f"the status of /{path}", response.status, 200)
            return response.read().decode().strip()

    def serves(self, version: str) -> None:
        until(f"{self.name} to serve {version}", lambda: self.get("version") == version, 30)

    def reaches(self, state: str) -> Any:
        def reached() -> Any:
            source = self.source()
            return source["state"] == f"SOURCE_STATE_{state.upper()}" and source

        return until(f"source {self.name} to be {state}", reached)

    def verdict(self, commit: str) -> Any:
        return until(f"the run of {commit}", lambda: self.runs(commit, SUCCEEDED, FAILED))[0]

    def deploys(self, commit: str, version: str) -> Any:
        run = self.verdict(commit)
        expect(run["state"] == SUCCEEDED, f"{version} has failed: {run.get('message')}")
        self.serves(version)
        expect_equal("the deployed commit", self.source().get("deployedCommit"), commit)
        return run

    def rejects(self, commit: str, *words: str) -> None:
        run = self.verdict(commit)
        expect_equal(f"the run of {commit}", run["state"], FAILED)
        expect_words("the run's message", run["message"], *words)
        expect_words("the source's message", self.reaches("failed")["message"], commit[:7], *words)

    def refuses(self, line: str, *words: str) -> None:
        done = self.cluster.attempt(line)
        expect(done.returncode != 0, f"quorate {line} has succeeded")
        expect_words(f"the error of quorate {line}", done.stderr + done.stdout, *words)

    def await_polls(self, count: int) -> None:
        wanted = self.lab.forge.reads(self.name) + count
        until(f"{count} polls", lambda: self.lab.forge.reads(self.name) >= wanted)

    @contextmanager
    def untouched(self) -> Iterator[None]:
        """Afterwards the same process serves the same files, and the stack has no new revision."""

        def observe() -> tuple[str, str, int]:
            return self.get("version"), self.get("cgi-bin/instance"), self.revision()["number"]

        before = observe()
        yield
        expect_equal("the version, process and revision", observe(), before)

    def report(self) -> str:
        """The source and the logs of its runs, or nothing if it has none."""
        inspected = self.cluster.attempt(f"source inspect {self.name} -o json")
        if inspected.returncode != 0:
            return ""
        runs = json.loads(inspected.stdout).get("runs", [])
        logs = [self.cluster.run(f"source logs {self.name} --run {run['number']}") for run in runs]
        return "\n".join([inspected.stdout, *logs])

    def close(self) -> None:
        # Either may be gone, or may never have existed.
        self.cluster.attempt(f"source rm {self.name} --yes")
        self.cluster.attempt(f"{self.compose} down")
        label = f"label={project.image_label(self.port)}"
        if images := set(run_command(["docker", "images", "--quiet", "--filter", label], 60).stdout.split()):
            run_command(["docker", "rmi", "--force", *images], 60)
