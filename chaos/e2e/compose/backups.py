"""Backs up a stack with every kind of data, and restores it in place, after `down --volumes` and on new clusters."""

import json
import shlex
import shutil
from functools import partial
from pathlib import Path
from typing import Any

from e2e.harness.bed import BED, address, run, spawn, until
from e2e.harness.checks import exit_on_failure, expect, expect_equal, passed
from e2e.harness.cli import attempt, document, quorate, until_healthy
from e2e.protection import target
from e2e.protection.hosts import crash, erase

WORKERS = ("n1", "n2")
PROJECT = BED / "shop"
IMAGE = "quorate-test/declares-volume:1"
PATH = "/var/lib/shop-uploads"
# Each directory with data, and its service.
PLACES = {"/data": "db", "/uploads": "db", "/site": "web", "/declared": "cache"}


def write_project(schedule: str = "") -> None:
    base = {
        "image": "quorate-test/busybox:1",
        "pull_policy": "never",
        "init": True,
        "stop_grace_period": "1s",
        "x-quorate": {"update": {"minHealthy": "1s"}},
    }
    # Like a database, it initializes an empty directory.
    initialize = "[ -e /data/note ] || echo fresh >/data/note; exec sleep 1d"
    backup = {"target": target.BUCKET, "passwordSecret": "password", "credentialsSecret": "keys"}
    project = {
        "x-quorate": {"backup": backup | ({"schedule": schedule} if schedule else {})},
        "services": {
            "db": base | {"command": ["sh", "-c", initialize], "volumes": ["data:/data", f"{PATH}:/uploads"]},
            "web": base | {"command": "sleep 1d", "volumes": ["./site:/site"], "depends_on": ["db"]},
            "cache": base | {"command": "sleep 1d", "image": IMAGE},
        },
        "volumes": {"data": {}},
        "secrets": {"password": {"file": "./password"}, "keys": {"file": "./keys"}},
    }
    (PROJECT / "site").mkdir(parents=True, exist_ok=True)
    (PROJECT / "site/index.html").write_text("hello\n")
    (PROJECT / "password").write_text(target.PASSWORD)
    (PROJECT / "keys").write_text("".join(f"{name}={value}\n" for name, value in target.CREDENTIALS.items()))
    (PROJECT / "compose.yaml").write_text(json.dumps(project))


def compose(*words: str, fails: bool = False) -> str:
    return quorate("compose", "-f", PROJECT / "compose.yaml", *words, fails=fails)


def refused(reason: str, *words: str) -> str:
    error = compose(*words, fails=True)
    expect(reason in error, f"{words} did not say '{reason}':\n{error}")
    return error


def write(text: str) -> None:
    for directory, service in PLACES.items():
        quorate("exec", f"shop-{service}[0]", "--", "sh", "-c", f"echo {text} >{directory}/note")


def expect_notes(text: str) -> None:
    for directory, service in PLACES.items():
        note = quorate("exec", f"shop-{service}[0]", "--", "cat", f"{directory}/note")
        expect_equal(f"the note in {directory}", note.strip(), text)


def backups() -> list[Any]:
    return [one["backup"] for one in json.loads(compose("backups", "-o", "json"))["backups"]]


def expect_nothing_deployed() -> None:
    expect("jobs" not in document("job", "ls"), "a refused restore has deployed the stack")


def path_on(host: str) -> Path:
    return BED / "hosts" / host / PATH.lstrip("/")


def rebuild(generation: int) -> None:
    """Wipes all hosts, and makes a cluster whose nodes have new names."""

    def start(host: str, *words: str) -> None:
        flags = ("--foreground", "--advertise", address(host), "--name", f"{host}-{generation}")
        (BED / f"{host}.pid").write_text(str(spawn(host, host, "quorate", "cluster", *words, *flags)))

    for host in ("m1", *WORKERS):
        crash(host)
        erase(host)
        shutil.rmtree(path_on(host), ignore_errors=True)
    start("m1", "init", "--dedicated")
    for host in WORKERS:
        token = until("a join token", partial(attempt, "cluster", "token", "create", "--role", "agent", "--quiet"))
        start(host, "join", "--token", token.strip(), address("m1"))

    def have_storage() -> bool:
        classes = attempt("volume", "classes") or ""
        return all(f"{host}-{generation}" in classes for host in WORKERS)

    until("the nodes to offer storage", have_storage)
    until_healthy()


def check_in_place() -> str:
    compose("up")
    write("first")
    report = compose("backup")
    expect(PATH in report and "paused" in report, f"the report lacks the path or the pause:\n{report}")
    first = backups()
    expect_equal("the number of backups", len(first), 3)
    write("second")
    compose("backup")
    write("damaged")
    refused("--yes", "restore")
    refused("oldest backup", "restore", "--at", "1d", "--yes")
    compose("restore", "--dry-run")
    expect_notes("damaged")
    compose("restore", "--at", first[-1]["time"], "--yes")
    expect_notes("first")
    compose("restore", "--yes")
    expect_notes("second")
    return "in place: volumes, paths, project directories and image volumes return, as of any backup"


def check_after_down() -> str:
    compose("down", "--volumes", "--directories")
    (PROJECT / "password").write_text("wrong")
    refused("password", "restore", "--yes")
    expect_nothing_deployed()
    write_project()
    expect_equal("the backups of a stack that is gone", len(backups()), 6)
    compose("restore", "--yes")
    expect_notes("second")
    return "after down --volumes: a wrong password changes nothing, and one command brings the stack back"


def check_failure() -> str:
    compose("down", "--volumes", "--directories")
    packs = target.DIRECTORY / "backups/data"
    hidden = packs.rename(BED / "hidden-packs")
    refused("has failed", "restore", "--yes")
    running = [task["job"] for task in document("ps").get("tasks", []) if task.get("node")]
    expect_equal("the tasks that were placed without their data", running, [])
    until("the remedy", lambda: "fix what made the restore fail" in compose("ls", "-o", "json"))
    hidden.rename(packs)
    compose("restore", "--yes")
    expect_notes("second")
    return "a failed restore: no task starts until it is repeated"


def check_up_first() -> str:
    rebuild(2)
    write_project(schedule="@daily")
    compose("up")
    until("backups of the new volumes", lambda: len(backups()) == 9, interval=5)
    refused("another cluster", "restore")
    compose("restore", "--yes")
    expect_notes("second")
    write_project()
    return "a new cluster: up and then restore give the old data, although the schedule has saved the new volumes"


def check_several_clusters() -> str:
    original = backups()[0]["cluster"]
    rebuild(3)
    compose("up")
    write("unrelated")
    compose("backup")
    rebuild(4)
    error = refused("--from-cluster", "restore", "--yes")
    [command] = [line for line in error.splitlines() if line.endswith(f"--from-cluster {original}")]
    restore = shlex.split(command)[1:]
    for host in WORKERS:
        path_on(host).mkdir(exist_ok=True)
        (path_on(host) / "precious").write_text("mine")
    error = quorate(*restore, "--yes", fails=True)
    expect("is not empty" in error, f"an occupied path gave another error:\n{error}")
    expect_nothing_deployed()
    for host in WORKERS:
        (path_on(host) / "precious").unlink()
    quorate(*restore, "--yes")
    expect_notes("second")
    return "several clusters: the refusal prints the command that works, and files at the destination are left alone"


def check_single_files() -> str:
    directory = BED / "notes"
    names = ("data.sqlite", "db")
    service = {
        "image": "quorate-test/busybox:1",
        "pull_policy": "never",
        "init": True,
        "command": "sleep 1d",
        "volumes": [f"./{name}:/{name}" for name in names],
        "x-quorate": {"update": {"minHealthy": "1s"}},
    }
    backup = {"target": f"{target.BUCKET}-notes", "passwordSecret": "password", "credentialsSecret": "keys"}
    secrets = {name: {"file": str(PROJECT / name)} for name in ("password", "keys")}
    directory.mkdir()
    file = directory / "compose.yaml"
    file.write_text(json.dumps({"x-quorate": {"backup": backup}, "services": {"app": service}, "secrets": secrets}))
    notes = partial(quorate, "compose", "-f", file)
    for name in names:
        (directory / name).touch()
    notes("up")
    notes("exec", "-T", "app", "sh", "-c", "echo one >/data.sqlite; echo two >/db")
    notes("backup")
    notes("down", "--volumes", "--directories")
    for name in names:
        (directory / name).unlink()

    error = notes("restore", "--yes", fails=True)
    expect("./db was backed up as a single file" in error, f"the restore did not name ./db:\n{error}")
    (directory / "db").touch()
    notes("restore", "--yes")
    (directory / "db").unlink()
    notes("up")
    expect_equal("the files", notes("exec", "-T", "app", "cat", "/data.sqlite", "/db").split(), ["one", "two"])
    notes("down", "--volumes", "--directories")
    return "single files that the project lacks are restored, and stay files"


def main() -> None:
    target.set_up()
    for host in WORKERS:
        dockerfile = "FROM quorate-test/busybox:1\nVOLUME /declared\n"
        run("on", host, "DOCKER_BUILDKIT=0", "docker", "build", "-q", "-t", IMAGE, "-", stdin=dockerfile)
    write_project()
    passed(check_single_files())
    for check in (check_in_place, check_after_down, check_failure, check_up_first, check_several_clusters):
        passed(check())


if __name__ == "__main__":
    with exit_on_failure():
        main()
