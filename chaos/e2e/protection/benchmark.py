"""Times backups beside restic and moves beside rsync, measures the pauses of a task, and watches the agents' memory."""

import argparse
import json
import re
import shutil
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from statistics import median

from e2e.harness.bed import BED, address, run, spawn, until
from e2e.harness.checks import exit_on_failure
from e2e.harness.cli import cli, leader, quorate
from e2e.harness.commands import run_command
from e2e.protection import database, target
from e2e.protection.costs import measure_costs
from e2e.protection.database import VOLUME, WORKERS, inspect, other_worker, writing
from e2e.protection.pauses import LONG, measure_pauses
from e2e.protection.target import BUCKET, SECRET_FLAGS, restic

OURS = f"{BUCKET}/quorate"
THEIRS = f"{BUCKET}/restic"
SSH_PORT = 2222
FILES_PER_DIRECTORY = 1000
IDLE_SECONDS = 120


def timed(*words: str | Path) -> float:
    # Neither side pays for what the other has left unwritten.
    run("sync")
    began = time.monotonic()
    run_command(words, LONG).checked()
    return time.monotonic() - began


def compare(what: str, peer: str, rounds: int, measure: Callable[[], tuple[float, float]]) -> None:
    pairs = [measure() for _ in range(rounds)]
    ratio = median(ours / theirs for ours, theirs in pairs)
    each = ", ".join(f"{ours:.1f}/{theirs:.1f}" for ours, theirs in pairs)
    ours, theirs = (median(times) for times in zip(*pairs, strict=True))
    print(f"{what}: {ours:.1f} s; {peer}: {theirs:.1f} s; ratio {ratio:.2f} (rounds: {each})", flush=True)


def back_up_both() -> tuple[float, float]:
    volume = inspect()
    variables = [f"{name}={value}" for name, value in target.environment(THEIRS).items()]
    command = ("restic", "--cache-dir", BED / "cache", "backup", "--quiet", volume["path"])
    return timed(*cli(), "volume", "backup", VOLUME), timed("on", volume["node"], *variables, *command)


def full_backups() -> tuple[float, float]:
    for repository in (OURS, THEIRS):
        snapshots = [one["id"] for one in json.loads(restic("snapshots", "--json", repository=repository))]
        restic("forget", "--prune", *snapshots, repository=repository)
    return back_up_both()


def later_backups() -> tuple[float, float]:
    database.fill(16)
    return back_up_both()


def measure_backups(rounds: int) -> None:
    compare("full backup", "restic", rounds, full_backups)
    # A schedule keeps the staging copy. This one is never due.
    quorate("volume", "policy", "set", "--schedule", "0 0 29 2 *")
    back_up_both()
    compare("backup after 16 MiB of writes", "restic", rounds, later_backups)
    quorate("volume", "policy", "set", "--schedule", "")
    until("the staging copy to be deleted", lambda: not inspect()["backup"].get("staged"))


def start_ssh_servers() -> None:
    key = BED / "ssh-key"
    run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key)
    for host in WORKERS:
        run("on", host, "mkdir", "-p", "/run/sshd")
        options = (f"ListenAddress={address(host)}:{SSH_PORT}", f"AuthorizedKeysFile={key}.pub", "StrictModes=no")
        spawn(host, "sshd", "/usr/sbin/sshd", "-De", "-f", "/dev/null", "-h", key, *(f"-o{one}" for one in options))
        until("the SSH server", partial(target.is_listening, host, SSH_PORT))


def rsync() -> float:
    volume = inspect()
    shell = f"ssh -F /dev/null -p {SSH_PORT} -i {BED}/ssh-key -oStrictHostKeyChecking=no -oUserKnownHostsFile=/dev/null"
    destination = f"{address(other_worker(volume['node']))}:{BED}/rsync"
    took = timed("on", volume["node"], "rsync", "-aHAXS", "--fsync", "-e", shell, f"{volume['path']}/", destination)
    shutil.rmtree(BED / "rsync")
    return took


def move(name: str) -> float:
    """Returns the time of the first pass, which only the leader's log has."""
    log = BED / f"{leader()}.log"
    offset = log.stat().st_size
    timed(*cli(), "volume", "move", name, other_worker(inspect(name)["node"]))
    passes = re.findall(rb"copied and verified a pass.*took_ms\D+(\d+)", log.read_bytes()[offset:])
    return int(passes[0]) / 1000


def interruption(action: Callable[[], object]) -> float:
    with writing() as ledger:
        action()
        ledger.until_more(100)
    ledger.expect_complete()
    return ledger.longest_gap()


def measure_moves(rounds: int) -> None:
    compare("first pass of a move", "rsync", rounds, lambda: (move(VOLUME), rsync()))
    restart = partial(quorate, "task", "restart", f"{database.JOB}[0]")
    moving = partial(move, VOLUME)
    compare("interruption by a move", "a restart", rounds, lambda: (interruption(moving), interruption(restart)))


def memory(field: str) -> str:
    """A field of /proc/PID/status of each worker's node process."""
    statuses = (Path(f"/proc/{(BED / f'{host}.pid').read_text()}/status").read_text() for host in WORKERS)
    return " and ".join(f"{int(re.findall(rf'{field}:[^0-9]+([0-9]+)', text)[0]) / 1024:.0f}" for text in statuses)


def measure_memory(files: int) -> None:
    name = f"files-{files}"
    quorate("volume", "create", name, "--node", WORKERS[0])
    root = BED / "hosts" / WORKERS[0] / inspect(name)["path"].lstrip("/")
    for number in range(files):
        directory = root / str(number // FILES_PER_DIRECTORY)
        if number % FILES_PER_DIRECTORY == 0:
            directory.mkdir()
        (directory / str(number)).touch()
    for host in WORKERS:
        # Resets the peak.
        Path(f"/proc/{(BED / f'{host}.pid').read_text()}/clear_refs").write_text("5")
    moved = move(name)
    saved = timed(*cli(), "volume", "backup", name)
    peaks = memory("VmHWM")
    print(f"{files} files: first pass {moved:.0f} s, backup {saved:.0f} s; agents' peak {peaks} MiB", flush=True)
    quorate("volume", "rm", name, "--yes")


def main() -> None:
    parser = argparse.ArgumentParser(prog="chaos/drill.sh volume-bench", description=__doc__)
    parser.add_argument("--mebibytes", type=int, default=2048, help="the size of the database, and of the large file")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--files", type=int, nargs="+", default=[100_000, 1_000_000], help="for the part `memory`")
    parser.add_argument("--parts", default="backups,moves,pauses,costs,memory")
    options = parser.parse_args()
    parts = options.parts.split(",")

    target.set_up()
    start_ssh_servers()
    # A small log keeps the volume close to the size of its tables.
    database.deploy(command=["start-postgres", "-c", "max_wal_size=64MB"])
    quorate("volume", "policy", "set", "--target", OURS, *SECRET_FLAGS)
    restic("init", repository=THEIRS)
    # The first backup is read back, which restic does not do. The database is still empty now.
    back_up_both()
    if "backups" in parts or "moves" in parts:
        database.fill(options.mebibytes)
    if "backups" in parts:
        measure_backups(options.rounds)
    if "moves" in parts:
        measure_moves(options.rounds)
    if "pauses" in parts:
        measure_pauses(options.mebibytes, options.rounds)
    if "costs" in parts:
        measure_costs(options.mebibytes)
    if "memory" in parts:
        for files in options.files:
            measure_memory(files)
        before = memory("RssAnon")
        time.sleep(IDLE_SECONDS)
        print(f"idle agents' own memory: {before} MiB, and {memory('RssAnon')} MiB after {IDLE_SECONDS} s")


if __name__ == "__main__":
    with exit_on_failure():
        main()
