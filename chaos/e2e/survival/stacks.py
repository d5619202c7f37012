"""Deploys the stacks from a registry that is then destroyed, and reads what `compose check` states."""

import json
import shutil
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from e2e.entry.site import FLOATING
from e2e.harness.bed import BED, TIMEOUT
from e2e.harness.checks import Failure, expect, expect_equal, passed
from e2e.harness.cli import cli
from e2e.harness.commands import Outcome, run_command
from e2e.harness.visitor import fetch
from e2e.harness.wait import Wait
from e2e.images import registry
from e2e.stacks.wordpress import INSTALLATION
from e2e.survival.publishing import REGISTRY, publish

PROJECTS = Path(__file__).parent / "projects"
IMAGES = {
    "blog": ["quorate-stacks/mariadb:1", "quorate-stacks/wordpress:1", "quorate-stacks/nginx:1"],
    "notes": ["quorate-test/sqlite:1"],
    "orders": ["quorate-test/postgres:1", "quorate-stacks/redis:1", "quorate-test/web:1"],
    "site": ["quorate-stacks/nginx:1"],
    "unprotected": ["quorate-test/sqlite:1"],
}
SURVIVES = "SURVIVAL_VERDICT_SURVIVES"
# The service that visitors reach, in every stack.
ENTRY = "web"

patiently = Wait(2 * TIMEOUT, interval=3, tolerated=(Failure,))


def compose(stack: str, *words: str) -> Outcome:
    on, host, *program = cli()
    file = PROJECTS / stack / "compose.yaml"
    variables = [f"REGISTRY={REGISTRY}", f"GITEA={Path(shutil.which('gitea') or 'gitea').resolve()}"]
    return run_command([on, host, *variables, *program, "compose", "-f", file, *words], 4 * TIMEOUT)


def up(stack: str) -> None:
    done = compose(stack, "up", "--wait").checked()
    passed(f"{stack} is up: {done.stderr.splitlines()[-1]}")


def deploy(stacks: list[str]) -> None:
    with registry.serving():
        for image in {image for stack in stacks for image in IMAGES[stack]}:
            publish(image)
        for stack in stacks:
            up(stack)
    passed("the registry is destroyed")
    if "blog" in stacks:
        patiently.retry(lambda: fetch(FLOATING, 8001, "/wp-admin/install.php"))
        page = fetch(FLOATING, 8001, "/wp-admin/install.php?step=2", form=urlencode(INSTALLATION), seconds=TIMEOUT)
        expect("<h1>Success!</h1>" in page, f"WordPress was not installed: {page[-1000:]}")


def seconds(message: Any, field: str) -> float:
    return float(message.get(field, "0s").removesuffix("s"))


@dataclass(frozen=True)
class Statement:
    """What `check` says about one stack and the loss of one machine."""

    stays_down: bool
    interruption: float
    start_time: float
    lost_writes: float
    # The services that lose a task.
    hit: list[str]


def check(stack: str, host: str) -> Statement:
    """Fails unless the verdict is the one that the stack's file asks for."""
    done = compose(stack, "check", "-o", "json")
    expect(done.stdout, done.stderr)
    (BED / f"check-{stack}-{host}.json").write_text(done.stdout)
    report = json.loads(done.stdout)
    wanted = "SURVIVAL_VERDICT_FAILS" if stack == "unprotected" else SURVIVES
    expect_equal(f"the verdict on {stack}, with {report.get('gaps')}", report["verdict"], wanted)
    expect_equal(f"the success of the check of {stack}", done.succeeded, wanted == SURVIVES)
    [scenario] = [one for one in report["scenarios"] if one["name"] == host]
    impacts = {impact["service"]: impact for impact in scenario.get("impacts", [])}
    entry = impacts.get(ENTRY, {})
    losses = [seconds(data, "lostWrites") for impact in impacts.values() for data in impact.get("data", [])]
    return Statement(
        stays_down=entry.get("effect") == "LOSS_EFFECT_STAYS_DOWN",
        interruption=seconds(entry, "interruption"),
        start_time=seconds(entry, "startTime"),
        lost_writes=max(losses, default=0),
        hit=sorted(name for name, impact in impacts.items() if impact.get("replicasLost")),
    )


def until_promises_hold(stacks: list[str], host: str) -> dict[str, Statement]:
    return patiently.retry(lambda: {stack: check(stack, host) for stack in stacks})
