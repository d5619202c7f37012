"""Backs PostgreSQL up to S3 under writes, restores it in each way, and rebuilds the cluster from the bucket."""

import time
from functools import partial

from e2e.harness.bed import BED, MANAGERS, address, run, spawn, start, until
from e2e.harness.checks import exit_on_failure, expect, expect_equal, passed
from e2e.harness.cli import attempt, document, leader, quorate, until_healthy
from e2e.harness.ledger import Ledger, seconds
from e2e.protection import bad_targets, database, target
from e2e.protection.database import PGDATA, VOLUME, WORKERS, inspect, writing
from e2e.protection.hosts import crash, erase
from e2e.protection.standby import kept_volumes
from e2e.protection.target import BUCKET, SECRET_FLAGS, restic
from e2e.transfers.round_trip import refused

NOTE = f"{PGDATA}/note"
HOOKS = {"before": ["sh", "-c", f"echo before >{NOTE}"], "after": ["sh", "-c", f"echo after >{NOTE}"]}


def back_up() -> tuple[Ledger, float]:
    """Returns the rows around a backup, and the moment that it is said to show."""
    with writing() as ledger:
        quorate("volume", "backup", VOLUME)
        ledger.until_more()
    return ledger, seconds(inspect()["backup"]["backupTime"])


def check_backup_and_restore() -> str:
    refused("has no backup target", "volume", "backup", VOLUME)
    task = database.running_task()
    quorate("volume", "policy", "set", "--target", BUCKET, *SECRET_FLAGS, "--keep-last", "2")
    database.deploy(service={"backup": HOOKS})
    ledger, stated = back_up()
    expect_equal("the task after a backup", database.running_task(), task)
    expect("verifyTime" in inspect()["backup"], "the first backup was not read back")
    expect_equal("what the second hook left", quorate("exec", "shop-db[0]", "--", "cat", NOTE), "after\n")

    restic("check", "--read-data")
    restic("restore", "latest", "--no-lock", "--tag", f"volume=default/{VOLUME}", "--target", BED / "stock")
    expect_equal("the note that restic restores", (BED / "stock" / VOLUME / "note").read_text(), "before\n")
    quorate("volume", "restore", VOLUME, "--to", "inspected")
    quorate("cp", "volume:inspected:/", BED / "inspected")
    run("diff", "-r", BED / "stock" / VOLUME, BED / "inspected")
    quorate("volume", "rm", "inspected", "--yes")

    quorate("volume", "restore", VOLUME, "--yes")
    until("the task to be replaced", lambda: task.split("+")[0] not in quorate("ps", database.JOB, "-q"))
    lost = len(ledger.expect_loss_after(stated))
    expect(lost > 0, "the database still has the rows from after the backup")
    [kept] = kept_volumes()
    quorate("volume", "promote", VOLUME, "--copy", kept["name"], "--yes")
    until("the replaced rows to be back", lambda: not ledger.lost())
    quorate("volume", "rm", kept_volumes()[0]["name"], "--yes")
    return "backup: stock restic and a restore give one moment between the hooks, and a restore in place can be undone"


def check_leader_change() -> str:
    log = f"{PGDATA}/hooks"
    before = ["sh", "-c", f"echo begin >>{log}; sleep 6; echo end >>{log}"]
    database.deploy(service={"backup": {"before": before, "after": ["sh", "-c", f"echo after >>{log}"]}})
    quorate("volume", "backup", VOLUME, "--detach")
    until("the hook to begin", lambda: attempt("exec", "shop-db[0]", "--", "cat", log))
    host = leader()
    crash(host)
    start(host)
    quorate("volume", "transfers", "--wait", VOLUME)
    steps = quorate("exec", "shop-db[0]", "--", "cat", log).split()
    expect_equal("the order of the hooks", steps, ["begin", "end", "after"] * 2)
    until_healthy()
    database.deploy()
    return "a backup outlasts its leader, and its hooks never overlap"


def check_access() -> str:
    token = quorate("auth", "token", "create", "submitter", "--policy", "submitter").strip()
    for words in (("backup", VOLUME), ("restore", VOLUME, "--to", "mine"), ("policy", "set", "--schedule", "@daily")):
        error = run("on", "m1", f"QUORATE_TOKEN={token}", "quorate", "volume", *words, fails=True)
        expect('"export volume"' in error, f"a submitter got another error for {words}:\n{error}")
    log = quorate("audit")
    for action in ("SetVolumePolicy", "BackupVolume", "RestoreVolume", "PromoteVolume"):
        expect(action in log, f"the audit log lacks {action}:\n{log}")
    return "access: reading data needs its own permission, and everything is audited"


def backup_ids() -> set[str]:
    return {backup["id"] for backup in document("volume", "backups", VOLUME)["backups"]}


def add_old_backup() -> str:
    """Adds a backup of two days ago to the volume's series, because retention spares the last 24 hours."""
    newest = inspect()["backup"]["backupId"]
    [tags] = [one["tags"] for one in target.snapshots("quorate") if one["id"].startswith(newest)]
    moment = time.strftime("%F %T", time.localtime(time.time() - 48 * 3600))
    before = backup_ids()
    restic("backup", "--time", moment, "--tag", ",".join(tags), database.COMPOSE_FILE)
    [added] = backup_ids() - before
    return added


def check_schedule() -> str:
    quorate("volume", "backup", VOLUME)
    recent = backup_ids()
    old = add_old_backup()
    quorate("volume", "policy", "set", "--schedule", "* * * * *", "--cluster-state")
    manual = inspect()["backup"]["backupId"]
    until("a scheduled backup", lambda: inspect()["backup"]["backupId"] != manual)
    until("the old backup to be removed", lambda: old not in backup_ids(), interval=1)
    expect_equal("the removed backups of today", recent - backup_ids(), set())
    until("a backup of the cluster state", lambda: target.snapshots("cluster-state"), interval=1)
    metrics = run("on", leader(), "curl", "--silent", "--fail", "http://127.0.0.1:7480/metrics")
    series = f'quorate_volume_backup_age_seconds{{namespace="default",volume="{VOLUME}"}}'
    expect(series in metrics, f"the leader lacks the metric {series}")
    return "schedule: backups of the volume and the cluster state are made, and only old ones removed"


def start_node(host: str, *words: str) -> None:
    arguments = ("--foreground", "--advertise", address(host))
    (BED / f"{host}.pid").write_text(str(spawn(host, host, "quorate", "cluster", *words, *arguments)))


def check_runbook() -> str:
    """Follows docs/reference/backups.md."""
    key = BED / "unlock.key"
    key.write_text(quorate("cluster", "unlock-key"))
    with writing() as ledger:
        first = min(ledger.acknowledged.copy().values())
        until("a backup with rows", lambda: seconds(inspect()["backup"]["backupTime"]) > first)
        stated = seconds(inspect()["backup"]["backupTime"])
        for host in (*MANAGERS, *WORKERS):
            crash(host)
    for host in (*MANAGERS, *WORKERS):
        erase(host)
    target.leave_exclusive_lock()

    state = BED / "state"
    restic("restore", "latest", "--no-lock", "--tag", "cluster-state", "--target", state)
    restic("unlock", "--remove-all")
    run("on", "m1", "quorate", "snapshot", "restore", state / "cluster.backup", "--unlock-key-file", key, "--yes")
    start_node("m1", "init", "--dedicated")
    for host in (*MANAGERS[1:], *WORKERS):
        role = "manager" if host in MANAGERS else "agent"
        create = partial(attempt, "cluster", "token", "create", "--role", role, "--node", host, "--quiet")
        token = until("a join token", create).strip()
        start_node(host, "join", "--token", token, address("m1"), *(["--dedicated"] if host in MANAGERS else []))
    until_healthy()
    until("the loss to be reported", lambda: inspect()["state"].endswith("FAILED"))
    until("a resumed backup to fail", lambda: not inspect().get("transfer"))
    quorate("volume", "restore", VOLUME, "--yes")
    restored = time.time()
    lost = len(ledger.expect_loss_after(stated))
    until("the schedule to resume", lambda: seconds(inspect()["backup"]["backupTime"]) > restored, interval=1)
    rows = len(ledger.acknowledged) - lost
    return f"runbook: after all hosts were wiped, the database runs with the {rows} rows of its last backup"


def main() -> None:
    target.set_up()
    database.deploy()
    passed(check_backup_and_restore())
    passed(check_leader_change())
    passed(check_access())
    for result in bad_targets.check_all():
        passed(result)
    passed(check_schedule())
    passed(check_runbook())


if __name__ == "__main__":
    with exit_on_failure():
        main()
