"""An S3 server on a host outside the cluster, and the stock restic program."""

import json
import os
import shutil
import socket
import subprocess
from pathlib import Path
from typing import Any

from e2e.harness.bed import BED, TIMEOUT, address, kill, spawn, until
from e2e.harness.checks import expect
from e2e.harness.cli import attempt, quorate
from e2e.harness.commands import run_command

HOST = "n3"
PORT = 9000
DIRECTORY = BED / "s3"
BUCKET = f"s3:http://{address(HOST)}:{PORT}/backups"
PASSWORD = "correct horse"
CREDENTIALS = {"AWS_ACCESS_KEY_ID": "drill", "AWS_SECRET_ACCESS_KEY": "drill-secret"}
SECRET_FLAGS = ("--password-secret", "restic", "--credentials-secret", "s3")


def is_listening(host: str, port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((address(host), port)) == 0


def set_up() -> None:
    """Takes the host out of the cluster, starts the server there, and gives the cluster its secrets."""
    kill(HOST)
    until(f"{HOST} to be removed", lambda: attempt("node", "rm", HOST, "--force", "--yes"))
    (DIRECTORY / "backups").mkdir(parents=True)
    key = ",".join(CREDENTIALS.values())
    # The hosts have a PATH of their own.
    rclone = shutil.which("rclone") or "rclone"
    spawn(HOST, "s3", rclone, "serve", "s3", DIRECTORY, "--addr", f"{address(HOST)}:{PORT}", "--auth-key", key)
    until("the S3 server", lambda: is_listening(HOST, PORT))
    quorate("secret", "create", "restic", "-", stdin=f"{PASSWORD}\n")
    quorate("secret", "create", "s3", "-", stdin="".join(f"{name}={value}\n" for name, value in CREDENTIALS.items()))


def environment(repository: str) -> dict[str, str]:
    return CREDENTIALS | {"PATH": os.environ["PATH"], "RESTIC_REPOSITORY": repository, "RESTIC_PASSWORD": PASSWORD}


def restic(*words: str | Path, repository: str = BUCKET) -> str:
    return run_command(["restic", "--no-cache", *words], TIMEOUT, environment=environment(repository)).checked().stdout


def leave_exclusive_lock() -> None:
    """As a machine does that is lost while it removes old backups."""
    restic("unlock", "--remove-all")
    slow_check = ["restic", "--no-cache", "check", "--read-data", "--limit-download", "1"]
    with subprocess.Popen(slow_check, env=environment(BUCKET), stdout=subprocess.DEVNULL) as process:
        try:
            until("a lock", lambda: restic("list", "locks", "--no-lock").strip())
        finally:
            process.kill()
    listing = run_command(["restic", "--no-cache", "snapshots"], TIMEOUT, environment=environment(BUCKET))
    expect("locked exclusively" in listing.output, f"the repository is not locked:\n{listing.output}")


def snapshots(tag: str) -> list[Any]:
    return list(json.loads(restic("snapshots", "--json", "--no-lock", "--tag", tag)))
