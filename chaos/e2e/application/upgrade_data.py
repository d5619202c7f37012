"""A stack of the `upgrade-stack` drill that has data in every place where the last release could keep it."""

import json
from collections.abc import Callable

from e2e.harness.bed import BED, HOSTS, run
from e2e.harness.checks import expect, passed

PROJECT = BED / "kept"
IMAGE = "quorate-test/with-volume:1"
PLACES = ("/image", "/inbox", "/named", "/absolute")

Command = Callable[..., str]


def up(cli: Command) -> None:
    cli("compose", "-f", PROJECT / "compose.yaml", "up")


def shell(cli: Command, service: str, script: str) -> str:
    return cli("exec", f"kept-{service}[0]", "--", "sh", "-ec", script)


def define(revision: int) -> None:
    common = {"image": IMAGE, "pull_policy": "never", "command": "sleep 1d", "stop_signal": "SIGKILL"}
    mounts = ["./inbox:/inbox", "./settings:/settings:ro", "named:/named", "/var/lib/kept:/absolute"]
    services = {
        "mounts": {**common, "environment": {"REVISION": str(revision)}, "volumes": mounts},
        # Only the volume of its image ties this one to a node.
        "plain": {**common, "environment": {"REVISION": str(revision)}},
    }
    (PROJECT / "compose.yaml").write_text(json.dumps({"services": services, "volumes": {"named": {}}}))


def deploy(old: Command) -> None:
    for host in HOSTS:
        build = ("env", "DOCKER_BUILDKIT=0", "docker", "build", "--quiet", f"--tag={IMAGE}", "-")
        run("on", host, *build, stdin="FROM quorate-test/busybox:1\nVOLUME /image\n")
    for name in ("inbox/edited", "inbox/deleted", "inbox/updated", "settings/level"):
        (PROJECT / name).parent.mkdir(parents=True, exist_ok=True)
        (PROJECT / name).write_text("user\n")
    define(revision=1)
    up(old)
    shell(old, "plain", "echo container >/image/row")
    shell(old, "mounts", f"for place in {' '.join(PLACES)}; do echo container >$place/row; done")
    shell(old, "mounts", "echo container >/inbox/edited; rm /inbox/deleted")


def update_and_check(new: Command) -> None:
    for name in ("inbox/updated", "settings/level"):
        (PROJECT / name).write_text("update\n")
    define(revision=2)
    up(new)
    expect(shell(new, "plain", "echo $REVISION; cat /image/row").split() == ["2", "container"], "a VOLUME was lost")
    found = sorted(shell(new, "mounts", f"grep -r . /settings {' '.join(PLACES)}").split())
    expected = [f"{place}/row:container" for place in PLACES]
    expected += ["/inbox/edited:container", "/inbox/updated:update", "/settings/level:update"]
    expect(found == sorted(expected), f"after the first update, the files are {found}")
    passed("The first update after the upgrade keeps the data of volumes, images, directories and paths")
