"""Drains PostgreSQL back and forth under writes, and kills each party in each phase."""

import json
import subprocess

from e2e.harness.bed import TIMEOUT, start, until
from e2e.harness.checks import exit_on_failure, expect, expect_equal, passed
from e2e.harness.cli import attempt, cli, leader, quorate, until_healthy
from e2e.protection import database
from e2e.protection.database import VOLUME, inspect, other_worker, writing
from e2e.protection.hosts import crash, engine_volumes
from e2e.transfers.round_trip import refused

PHASES = ("copying", "finishing", "starting")


def is_in(phase: str) -> bool:
    transfer = json.loads(attempt("volume", "inspect", VOLUME, "-o", "json") or "{}").get("volume", {}).get("transfer")
    if not transfer or not transfer["phase"].endswith(phase.upper()):
        return False
    return phase != "copying" or int(transfer.get("copiedBytes", 0)) > 0


def expect_only_on(host: str) -> None:
    found = [(volume["name"], volume["node"]) for volume in database.volumes()]
    expect_equal("the volumes", found, [(VOLUME, host)])
    until("the other node to have no data", lambda: not engine_volumes(other_worker(host)))
    expect_equal(f"the number of volumes on {host}", len(engine_volumes(host)), 1)


def check_drain(victim: str = "", phase: str = "") -> str:
    source = inspect()["node"]
    destination = other_worker(source)
    limit = ("--limit-rate", "16MiB") if phase == "copying" else ()
    with writing() as ledger:
        command = [*cli(), "node", "drain", source, "--move-volumes", *limit]
        drain = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        if victim:
            host = {"source": source, "destination": destination, "leader": leader()}[victim]
            until(f"the move to be {phase}", lambda: is_in(phase), interval=0.05)
            crash(host)
            if victim != "leader":
                until(f"{host} to be down", lambda: "_DOWN" in (attempt("node", "inspect", host, "-o", "json") or ""))
            if victim == "destination" and phase != "starting":
                # The loss of the destination must not keep the database down.
                ledger.until_more()
            start(host)
        output, _ = drain.communicate(timeout=TIMEOUT)
        expect(drain.returncode == 0, f"the drain failed:\n{output}")
        ledger.until_more()
    ledger.expect_complete()
    until_healthy()
    expect_only_on(destination)
    quorate("node", "undrain", source)
    fault = f"the {victim} killed while {phase}" if victim else "no fault"
    return f"drain with {fault}: all {len(ledger.acknowledged)} rows are on {destination}, and nothing is on {source}"


def check_cancel() -> str:
    source = inspect()["node"]
    task = database.running_task()
    quorate("volume", "move", VOLUME, other_worker(source), "--limit-rate", "1MiB", "--detach")
    until("the move to copy", lambda: is_in("copying"))
    refused("move", "volume", "rm", VOLUME, "--yes")
    quorate("volume", "cancel", VOLUME)
    refused("cancelled", "volume", "transfers", "--wait", VOLUME)
    expect_equal("the task", database.running_task(), task)
    expect_only_on(source)
    return "a cancelled move leaves the task running, and no copy behind"


def main() -> None:
    # The hook keeps a move in its second phase for long enough to be hit there.
    database.deploy(pre_stop=[{"command": ["sleep", "2"]}])
    database.fill(32)
    passed(check_drain())
    passed(check_cancel())
    for phase in PHASES:
        for victim in ("source", "destination", "leader"):
            passed(check_drain(victim, phase))


if __name__ == "__main__":
    with exit_on_failure():
        main()
