"""A service follows its tag in a private registry: it is notified, updated after a backup, and rolled back."""

import time
from typing import Any

from e2e.harness.bed import BED, OUTSIDE, enroll, until
from e2e.harness.checks import exit_on_failure, expect, expect_equal, passed
from e2e.harness.cli import document, quorate, until_healthy
from e2e.harness.engines import containers, expect_untouched
from e2e.images import registry, site
from e2e.images.updates import log_in
from e2e.notifications.receiver import Receiver

PORT = 8001
STACK = "follow"
NAME = "followed:1"
IMAGE = f"{registry.ADDRESS}/{NAME}"
PERIOD = 4
BACKUPS = BED / "update-backups"


def up(action: str = "") -> None:
    settings: dict[str, Any] = {"update": {"minHealthy": "1s", "healthyDeadline": "10s"}}
    if action:
        settings["imageUpdates"] = {"action": action, "schedule": f"*/{PERIOD} * * * * *"}
    check = {"test": "! grep -q broken /text", "interval": "1s", "retries": 1}
    web = site.service(IMAGE, PORT, volumes=["data:/data"], healthcheck=check) | {"x-quorate": settings}
    done = site.up(STACK, {"web": web})
    expect(done.succeeded, f"up failed:\n{done.output}")


def alerts(receiver: Receiver, status: str, kind: str) -> int:
    return len(receiver.matching(status, kind, f"image {IMAGE} of stack {STACK}"))


def revisions() -> int:
    return len(document("compose", "-p", STACK, "history")["revisions"])


def stays(title: str, action: str) -> None:
    """Neither `up` nor the next two checks restart anything."""
    before = containers()
    up(action)
    time.sleep(2 * PERIOD)
    expect_untouched(title, before)


def notifies(receiver: Receiver) -> None:
    registry.push(NAME, "two")
    stays("adding the setting", "notify")
    until("the alert", lambda: alerts(receiver, "firing", "image-update"))
    # The command fails unless the stack is healthy.
    status = quorate("status", "--stack", STACK)
    expect("is available" in status, f"the status does not show the new image:\n{status}")
    passed("a moved tag is announced, and nothing restarts")


def deploys(receiver: Receiver) -> None:
    BACKUPS.mkdir()
    quorate("secret", "create", "restic", "-", stdin="password")
    quorate("volume", "policy", "set", "--target", BACKUPS, "--password-secret", "restic")
    earlier = revisions()
    up("deploy")
    site.until_serves(PORT, "two")
    expect_equal("backups before the update", len(list(BACKUPS.glob("**/snapshots/*"))), 1)
    until("the alert to be resolved", lambda: alerts(receiver, "resolved", "image-update"))
    stays("up after an update", "deploy")
    expect_equal("revisions for the setting and the update", revisions(), earlier + 2)
    expect_equal("alerts about the new image", alerts(receiver, "firing", "image-update"), 1)
    passed("the new image is deployed after a backup, and up keeps it")


def is_given_up(receiver: Receiver, title: str, count: int) -> None:
    until("the alert", lambda: alerts(receiver, "firing", "image-update-failed") >= count)
    site.until_serves(PORT, "one")
    stays(title, "deploy")
    expect_equal("alerts about failed updates", alerts(receiver, "firing", "image-update-failed"), count)
    passed(f"{title} is announced once, and not tried again")


def main() -> None:
    enroll("m1", "init")
    until_healthy()
    receiver = Receiver(host=OUTSIDE)
    quorate("notify", "set", "ops", receiver.url, "--group-wait", "1s")
    with registry.serving():
        log_in(registry.behaviour.password)
        registry.push(NAME, "one")
        up()
        notifies(receiver)
        deploys(receiver)
        quorate("compose", "-p", STACK, "rollback", "--yes")
        is_given_up(receiver, "an image that a user rolls back", 1)
        registry.push(NAME, "broken")
        is_given_up(receiver, "an image that fails its health check", 2)


if __name__ == "__main__":
    with exit_on_failure():
        main()
