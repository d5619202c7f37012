"""Moves, restores and promotions together with constraints, deployments, project files and hooks."""

import json

from e2e.harness.bed import BED, kill, run, start, until
from e2e.harness.checks import exit_on_failure, expect, expect_equal, passed
from e2e.harness.cli import attempt, cli, document, quorate
from e2e.harness.commands import run_command
from e2e.harness.tasks import IMAGE, job
from e2e.protection.database import inspect, other_worker, volumes
from e2e.transfers.round_trip import refused

SLEEP = ["sleep", "3600"]
QUICK = {"minHealthy": "0s"}


def keeper(name: str, host: str = "", /, **fields: object) -> str:
    """Writes a job with a volume of its own name."""
    defaults = {"volumes": {name: {"size": "32MiB"}}, "mounts": [f"{name}:/data"], "migrate": QUICK}
    return str(job(name, host, SLEEP, **(defaults | fields)))


def shell(name: str, script: str) -> str:
    return until(f"{name} to run {script}", lambda: attempt("exec", f"{name}[0]", "--", "sh", "-c", script))


def tasks(name: str) -> list[str]:
    return sorted(task["id"] for task in document("ps", name)["tasks"] if task["state"].endswith("RUNNING"))


def check_constraints() -> str:
    quorate("run", keeper("pinned", "n1"))
    before = tasks("pinned")
    quorate("volume", "backup", "pinned")
    quorate("volume", "restore", "pinned", "--to", "elsewhere", "--node", "n2")
    refused("does not satisfy", "volume", "move", "pinned", "n2")
    refused("does not satisfy", "volume", "restore", "pinned", "--node", "n2", "--yes")
    refused("does not satisfy", "volume", "promote", "pinned", "--copy", "elsewhere", "--yes")
    expect_equal("the task", tasks("pinned"), before)
    return "no move, restore or promotion stops a task for a node where it cannot run"


def check_recreated_volume() -> str:
    shell("pinned", "echo earlier | tee /data/note")
    quorate("volume", "backup", "pinned")
    quorate("stop", "pinned", "--purge", "--yes")
    quorate("volume", "rm", "pinned", "--yes")
    quorate("run", keeper("pinned", "n1"))
    quorate("volume", "backup", "pinned")
    backups = document("volume", "backups", "pinned")["backups"]
    expect_equal("the marks", [backup.get("ofEarlierVolume", False) for backup in backups], [True, True, False])
    restore = run_command([*cli(), "volume", "restore", "pinned", "--yes"], 60).checked()
    expect(restore.warns(backups[-1]["id"][:8]), f"the skipped backup is not named:\n{restore.output}")
    expect_equal("the restored note", shell("pinned", "cat /data/note"), "earlier\n")
    return "a restore prefers the data of a deleted volume to the emptiness of its successor, and says so"


def check_override_permission() -> str:
    token = quorate("auth", "token", "create", "submitter", "--policy", "submitter").strip()
    for backup in ({"disabled": True}, {"schedule": "@yearly"}):
        error = run("on", "m1", f"QUORATE_TOKEN={token}", "quorate", "run", keeper("rogue", backup=backup), fails=True)
        expect('"export volume"' in error, f"a submitter got another error for {backup}:\n{error}")
    return "a submitter cannot override a schedule"


def check_rename_during_move() -> str:
    quorate("run", keeper("tight"))
    checksum = shell("tight", "head -c 15000000 /dev/urandom >/data/z; md5sum </data/z")
    destination = other_worker(inspect("tight")["node"])
    quorate("volume", "move", "tight", destination, "--limit-rate", "3MiB", "--detach")
    until("the first pass", lambda: inspect("tight")["transfer"].get("copiedBytes"))
    shell("tight", "mv /data/z /data/a; echo renamed")
    quorate("volume", "transfers", "--wait", "tight")
    expect_equal("the file", shell("tight", "md5sum </data/a"), checksum)
    return "a nearly full volume moves although a large file is renamed meanwhile"


def check_failed_deployment() -> str:
    """The first replica gets a broken version, and the second one goes on serving the old."""
    name = "halfway"
    fields: dict[str, object] = {
        "replicas": 2,
        "volumes": {name: {"managed": True, "perSlot": True}},
        "update": {"minHealthy": "2s"},
    }
    quorate("run", keeper(name, **fields))
    quorate("run", keeper(name, command=["/missing"], **fields), fails=True)
    volume = f"{name}.{name}.1"
    inside = ("exec", f"{name}[1]", "--", "sh", "-c")
    quorate(*inside, "echo saved >/data/note")
    quorate("volume", "backup", volume)
    quorate(*inside, "echo later >/data/note")
    quorate("volume", "restore", volume, "--yes")
    until("the old version to serve the backup", lambda: attempt(*inside, "cat /data/note") == "saved\n")
    quorate("volume", "move", volume, other_worker(inspect(volume)["node"]), "--detach")
    until("the move to wait", lambda: "other replicas" in inspect(volume)["transfer"].get("message", ""))
    quorate(*inside, "true")
    quorate("run", keeper(name, **fields))
    quorate("volume", "transfers", "--wait", volume)
    return "in a failed deployment, a restore keeps the working version, and a move spares the last replica"


def check_project_files() -> str:
    site = BED / "site"
    site.mkdir()
    for name in ("installer", "page"):
        (site / name).write_text("first\n")
    service = {"image": IMAGE, "pull_policy": "never", "command": SLEEP, "stop_signal": "SIGKILL"}
    project = BED / "blog.json"
    project.write_text(json.dumps({"name": "blog", "services": {"web": service | {"volumes": ["./site:/srv"]}}}))
    quorate("compose", "-f", project, "up", "--detach")
    shell("blog-web", "rm /srv/installer; echo saved | tee /srv/upload")
    [volume] = [one["name"] for one in volumes() if one.get("stack") == "blog"]
    quorate("volume", "backup", volume)
    shell("blog-web", "echo later | tee /srv/upload")
    quorate("volume", "restore", volume, "--yes")
    (site / "page").write_text("edited\n")
    quorate("compose", "-f", project, "up", "--detach")
    expect_equal("the files", shell("blog-web", "cd /srv; grep . *").split(), ["page:edited", "upload:saved"])
    return "after a restore, a project's edit arrives, and a file that a container has deleted stays deleted"


def check_agent_death_between_hooks() -> str:
    hooks = {"before": ["sh", "-c", "touch /data/locked; sleep 60"], "after": ["mv", "/data/locked", "/data/released"]}
    quorate("run", keeper("locking", "n1", backup=hooks))
    quorate("volume", "backup", "locking", "--detach")
    shell("locking", "ls /data/locked")
    kill("n1")
    # Otherwise the next attempt would run both hooks.
    quorate("volume", "cancel", "locking")
    start("n1")
    shell("locking", "ls /data/released")
    return "an agent that dies between the hooks runs the second one when it is back"


def main() -> None:
    quorate("secret", "create", "restic", "-", stdin="secret")
    quorate("volume", "policy", "set", "--target", BED / "repository", "--password-secret", "restic")
    passed(check_constraints())
    passed(check_recreated_volume())
    passed(check_override_permission())
    passed(check_rename_during_move())
    passed(check_failed_deployment())
    passed(check_project_files())
    passed(check_agent_death_between_hooks())


if __name__ == "__main__":
    with exit_on_failure():
        main()
