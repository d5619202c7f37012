"""Moves, restores and promotions together with constraints, unfinished deployments and recreated volumes."""

from e2e.harness.bed import BED, run, until
from e2e.harness.checks import exit_on_failure, expect, expect_equal, passed
from e2e.harness.cli import attempt, cli, document, quorate
from e2e.harness.commands import run_command
from e2e.harness.tasks import job
from e2e.protection.database import inspect, other_worker
from e2e.transfers.round_trip import refused

SLEEP = ["sleep", "3600"]
QUICK = {"minHealthy": "0s"}


def keeper(name: str, host: str = "", command: list[str] = SLEEP, **fields: object) -> str:
    """Writes a job with a volume of its own name."""
    defaults = {"volumes": {name: {"size": "32MiB"}}, "mounts": [f"{name}:/data"], "migrate": QUICK}
    return str(job(name, host, command, **(defaults | fields)))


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
    quorate("stop", "pinned", "--purge", "--yes")
    quorate("volume", "rm", "pinned", "--yes")
    quorate("run", keeper("pinned", "n1"))
    quorate("volume", "backup", "pinned")
    backups = document("volume", "backups", "pinned")["backups"]
    expect_equal("the marks", [backup.get("ofEarlierVolume", False) for backup in backups], [True, False])
    restore = run_command([*cli(), "volume", "restore", "pinned", "--yes"], 60).checked()
    expect(restore.warns(backups[0]["id"][:8]), f"the earlier backup is not named:\n{restore.output}")
    return "a restore names the backups of a deleted volume with the same name"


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


def main() -> None:
    quorate("secret", "create", "restic", "-", stdin="secret")
    quorate("volume", "policy", "set", "--target", BED / "repository", "--password-secret", "restic")
    passed(check_constraints())
    passed(check_recreated_volume())
    passed(check_override_permission())
    passed(check_rename_during_move())
    passed(check_failed_deployment())


if __name__ == "__main__":
    with exit_on_failure():
        main()
