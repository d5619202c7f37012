"""A built, replicated site in the test bed, as its developer and its visitors see it from outside."""

import json
import secrets
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext, suppress
from typing import Any

from e2e.harness.bed import BED, HOSTS, OUTSIDE, address, run
from e2e.harness.checks import Failure, expect, expect_equal
from e2e.harness.visitor import Visitor, fetch
from e2e.harness.wait import Wait
from e2e.notifications.receiver import Receiver
from e2e.sources import project
from e2e.sources.app import FAILED, RARE_POLLS, SUCCEEDED
from e2e.sources.forge import OWNER, Forge
from e2e.sources.repository import Repository

PORT = 8080
REPLICAS = 3
APIS = [f"{address(host)}:7420" for host in HOSTS]

wait = Wait(120, interval=0.5, tolerated=(Failure,))


def quorate(line: str) -> str:
    """The CLI has m1's context, but runs outside, so that m1 can be unplugged too."""
    m1 = BED / "hosts/m1"
    return run("env", "-i", f"HOME={m1}/root", m1 / "bin/quorate", "-m", ",".join(APIS), *line.split())


def document(line: str) -> Any:
    return json.loads(quorate(f"{line} -o json"))


def visit(host: str) -> tuple[str, str]:
    """The process that responds, and its page: the versions of its image and its files, and its password."""
    process, _, page = fetch(address(host), PORT, "/cgi-bin/replica", seconds=5).strip().partition(" ")
    return process, page


class Shop:
    def __init__(self, forge: Forge) -> None:
        self.forge = forge
        self.repository = Repository(forge, BED / "checkouts/shop")
        # Every build posts its version here, and waits for the response.
        self.builds = Receiver(host=OUTSIDE)
        self.password = secrets.token_hex(8)
        # What visitors must see.
        self.page = ""

    def add_source(self) -> None:
        """Deploys v0, which has no build and no password."""
        self.repository.write(project.files(PORT, "v0", "", is_built=False, replicas=REPLICAS))
        self.repository.push("Release v0")
        (BED / "forge.token").write_text(self.forge.token)
        login = f"--git-ca {self.forge.ca} --git-user {OWNER} --git-token-file forge.token"
        added = document(f"source add shop {self.repository.url} {login} {RARE_POLLS} --allow-build")
        source = added["source"]
        for api in APIS:
            self.repository.add_webhook(f"https://{api}{source['webhookPath']}", added["webhookSecret"])
        files = project.secret_files(self.password, secrets.token_hex(8), secrets.token_hex(8))
        self.repository.write_encrypted(files, source["ageRecipient"])

    def push(self, version: str, tail: str = "") -> str:
        files = project.files(PORT, version, tail + project.WITH_SECRETS, is_built=True, replicas=REPLICAS)
        files["app/Dockerfile"] += f"RUN wget -qO- --post-data {version} {self.builds.url}\n"
        self.repository.write(files)
        return self.repository.push(f"Release {version}")

    def source(self) -> Any:
        return document("source inspect shop")

    def runs(self, commit: str) -> list[Any]:
        """Newest first."""
        return [run for run in self.source()["runs"] if run["commit"] == commit]

    def verdict(self, commit: str) -> Any:
        def ended() -> Any:
            return next((run for run in self.runs(commit) if run["state"] in (SUCCEEDED, FAILED)), None)

        return wait.until(f"the run of {commit}", ended)

    def revisions(self) -> list[str]:
        """The commit of each, newest first."""
        return [revision.get("commit") for revision in document("compose -p shop history")["revisions"]]

    def deploys(self, commit: str, version: str, without: str = "") -> str:
        """Returns the machine that has deployed it. `without` is one that is unplugged."""
        run = self.verdict(commit)
        expect(run["state"] == SUCCEEDED, f"{version} has failed: {run.get('message')}")
        source = self.source()
        expect_equal("the source", (source["state"], source["deployedCommit"]), ("SOURCE_STATE_SYNCED", commit))
        self.page = f"{version} {version} {self.password}"
        self.visit_replicas(without)
        return str(run["node"])

    def visit_replicas(self, without: str = "") -> None:
        """Visits every machine until all replicas have responded. No visit may fail, or show another page."""
        processes = set()

        def has_seen_all() -> bool:
            for host in set(HOSTS) - {without}:
                process, page = visit(host)
                expect_equal(f"the page at {host}", page, self.page)
                processes.add(process)
            return len(processes) >= REPLICAS

        Wait(30, interval=0.05).until("a response from every replica", has_seen_all)

    def look_again(self) -> None:
        """A push to another branch prompts a poll, and changes nothing."""
        before = self.forge.reads("shop")
        self.repository.git("push", "--quiet", "origin", f"HEAD:refs/heads/topic-{before}")
        wait.until("a look at the repository", lambda: self.forge.reads("shop") > before)

    @contextmanager
    def unchanged(self, booting: str = "") -> Iterator[None]:
        """Throughout, the same processes serve the same page. Only visits to a machine that boots may fail."""
        seen = set()

        def send(number: int) -> None:
            host = HOSTS[number % len(HOSTS)]
            with suppress(Failure) if host == booting else nullcontext():
                seen.add(visit(host))

        visitor = Visitor(send, 0.1)
        with visitor.running():
            wait.until("a response from every replica", lambda: len(seen) >= REPLICAS)
            yield
            # The second look begins only after the first has had its effect.
            for _ in range(2):
                self.look_again()
        expect_equal("the pages", {page for _, page in seen}, {self.page})
        expect(len(seen) == REPLICAS, f"other processes have responded: {seen}")
        expect_equal("the failed visits", visitor.failed(0), [])

    def report(self) -> str:
        return "\n".join(quorate(line) for line in ("source inspect shop", "ps shop-web", "source logs shop"))
