"""Moves absolute paths, also onto foreign files, and wipes the data of a task that has a standby copy and a backup."""

import json
import shutil
import time
from functools import partial
from pathlib import Path

from e2e.harness.bed import BED, until
from e2e.harness.checks import exit_on_failure, expect_equal, passed
from e2e.harness.cli import attempt, document, quorate
from e2e.harness.tasks import IMAGE
from e2e.protection.combinations import QUICK, SLEEP, shell, tasks
from e2e.protection.database import inspect, other_worker, volumes
from e2e.protection.standby import is_copied_after
from e2e.transfers.round_trip import refused


def directory(host: str, stack: str) -> Path:
    """The stack's absolute path, from outside the host."""
    return BED / "hosts" / host / "var/lib" / stack


def files(host: str, stack: str) -> dict[str, str]:
    return {file.name: file.read_text() for file in directory(host, stack).iterdir()}


def deploy(stack: str, **settings: object) -> tuple[str, str]:
    """Starts a service that has written a note to an absolute path. Returns the path's volume and its node."""
    path = f"/var/lib/{stack}"
    service = {
        "image": IMAGE,
        "pull_policy": "never",
        "command": SLEEP,
        "stop_signal": "SIGKILL",
        "volumes": [f"{path}:/data"],
        "x-quorate": {"migrate": QUICK, "update": QUICK} | settings,
    }
    project = BED / f"{stack}.json"
    project.write_text(json.dumps({"name": stack, "services": {"app": service}}))
    quorate("compose", "-f", project, "up", "--detach")
    shell(f"{stack}-app", "echo precious | tee /data/note")
    [volume] = [one for one in volumes() if one.get("location") == path and "copy" not in one]
    # `up --detach` does not wait for the node's report of the new path.
    until("the node to report the path", lambda: inspect(volume["name"])["state"].endswith("READY"))
    return volume["name"], volume["node"]


def check_move() -> str:
    volume, source = deploy("moved")
    destination = other_worker(source)
    quorate("volume", "move", volume, destination)
    shell("moved-app", "echo later | tee /data/more")
    expect_equal("the destination", files(destination, "moved"), {"note": "precious\n", "more": "later\n"})
    expect_equal("the original path", files(source, "moved"), {"note": "precious\n"})
    return "an absolute path moves to the same path of another node, and the original stays"


def check_refused_move() -> str:
    volume, source = deploy("blocked")
    destination = other_worker(source)
    directory(destination, "blocked").mkdir(exist_ok=True)
    (directory(destination, "blocked") / "note").write_text("foreign\n")
    before = tasks("blocked-app")
    refused("not empty", "volume", "move", volume, destination)
    expect_equal("the task", tasks("blocked-app"), before)
    expect_equal("the destination", files(destination, "blocked"), {"note": "foreign\n"})
    expect_equal("the original path", files(source, "blocked"), {"note": "precious\n"})
    return "a move onto existing files is refused, and changes nothing"


def check_wiped_data() -> str:
    backup = {"target": str(BED / "repository"), "passwordSecret": "restic", "keep": {"last": 1}}
    volume, source = deploy("wiped", standby={"every": "5s"}, backup=backup)
    until("a standby copy with the note", partial(is_copied_after, volume, time.time()))
    quorate("volume", "backup", volume)
    good = inspect(volume)["backup"]["backupId"]

    shutil.rmtree(directory(source, "wiped"))
    until("the loss to be reported", lambda: inspect(volume)["state"].endswith("FAILED"))
    quorate("volume", "backup", volume, fails=True)
    # restic 0.14 reports only the start of a new snapshot's ID.
    listed = [one["id"][: len(good)] for one in document("volume", "backups", volume)["backups"]]
    expect_equal("the backups", listed, [good])

    quorate("volume", "promote", volume, "--yes")
    until("the task to have the copy", lambda: attempt("exec", "wiped-app[0]", "--", "cat", "/data/note"))
    expect_equal("the promoted path", files(other_worker(source), "wiped"), {"note": "precious\n"})
    return "wiped data is reported, replaces neither its backup nor its standby copy, and returns with a promotion"


def main() -> None:
    quorate("secret", "create", "restic", "-", stdin="secret")
    passed(check_move())
    passed(check_refused_move())
    passed(check_wiped_data())


if __name__ == "__main__":
    with exit_on_failure():
        main()
