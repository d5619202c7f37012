"""Loses the node of PostgreSQL under writes, and compares what the standby copy lacks with what was stated."""

import os
import signal
import time
from functools import partial
from pathlib import Path
from typing import Any

from e2e.harness.bed import BED, kill, start, until
from e2e.harness.checks import exit_on_failure, expect, expect_equal, passed
from e2e.harness.cli import attempt, document, quorate, until_healthy
from e2e.harness.ledger import Ledger, seconds
from e2e.harness.tasks import enter, job
from e2e.protection import database
from e2e.protection.database import VOLUME, inspect, other_worker, writing
from e2e.protection.hosts import crash, erase
from e2e.transfers.round_trip import refused, sleeper

MAX_AGE = 30
MAX_PAUSE = 3
# After an update has failed in its pause, the leader waits for twenty pauses. Only then does it begin to copy again.
WAIT_FOR_PAUSE = 20 * MAX_PAUSE + 90


def copy_time(name: str = VOLUME) -> float:
    """The moment that the standby copy shows, or 0."""
    stated = inspect(name).get("standby", {}).get("copyTime")
    return seconds(stated) if stated else 0


def is_copied_after(name: str, moment: float) -> bool:
    return copy_time(name) > moment


def until_copied_after(ledger: Ledger) -> None:
    """Waits for a copy that has some of the ledger's rows, and for rows that it lacks."""
    first = min(ledger.acknowledged.copy().values())
    until("a standby copy with rows", partial(is_copied_after, VOLUME, first))
    ledger.until_more()


def kept_volumes() -> list[Any]:
    return [one for one in database.volumes() if one.get("copy", {}).get("role") == "COPY_ROLE_KEPT"]


def check_promotion() -> str:
    task = database.running_task()
    database.deploy(volume={"standby": {"every": "5s"}})
    expect_equal("the task after asking for a standby copy", database.running_task(), task)
    primary = inspect()["node"]
    with writing() as before:
        until_copied_after(before)
        refused("volume move would lose no writes", "volume", "promote", VOLUME, "--yes")
        crash(primary)
    until("the volume to be unavailable", lambda: inspect()["state"].endswith("UNAVAILABLE"))
    plan = quorate("volume", "promote", VOLUME, "--dry-run")
    expect("old and lacks all writes after" in plan, f"the plan does not state the copy's age: {plan}")
    promotion = document("volume", "promote", VOLUME, "--yes")
    lost = len(before.expect_loss_after(seconds(promotion["copyTime"])))

    start(primary)
    until_healthy()
    [kept] = kept_volumes()
    expect_equal("the kept data", ([kept["name"]], kept["node"]), (promotion["kept"], primary))
    expect_equal("the node of the volume", inspect()["node"], other_worker(primary))
    quorate("volume", "promote", VOLUME, "--copy", kept["name"], "--yes")
    until("the database to return", lambda: database.try_query("select 1", primary))
    before.expect_complete()
    [replaced] = kept_volumes()
    quorate("volume", "rm", replaced["name"], "--yes")
    return f"promotion: only the {lost} rows after the stated time are missing, and the returning node still has them"


def is_frozen(pid: str) -> bool:
    for line in Path(f"/proc/{pid}/cgroup").read_text().splitlines():
        _, controllers, path = line.split(":", 2)
        if controllers == "freezer":
            return Path(f"/sys/fs/cgroup/freezer{path}/freezer.state").read_text().strip() != "THAWED"
    return Path(f"/sys/fs/cgroup{path}/cgroup.freeze").read_text().strip() == "1"


def check_pause_ends() -> str:
    host = inspect()["node"]
    # A file that changes all the time makes each pause long enough to be seen.
    busy = "while :; do dd if=/dev/urandom of=/data/file bs=1M count=64 conv=notrunc; sleep 0.1; done"
    standby = {"every": "5s", "maxPause": f"{MAX_PAUSE}s"}
    fields = {"volumes": {"busy": {"managed": True}}, "mounts": ["busy:/data"], "standby": standby, "placement": {}}
    quorate("volume", "create", "busy", "--node", host)
    quorate("run", job("busy", "", ["sh", "-c", busy], **fields))
    pid = enter(host, "label=quorate.job=busy")[2]

    def stop_agent_in_pause() -> bool:
        if not is_frozen(pid):
            return False
        os.kill(agent, signal.SIGSTOP)
        is_caught = is_frozen(pid)
        if not is_caught:
            os.kill(agent, signal.SIGCONT)
        return is_caught

    for fate in ("hangs", "dies"):
        agent = int((BED / f"{host}.pid").read_text())
        until("a pause", stop_agent_in_pause, seconds=WAIT_FOR_PAUSE, interval=0.002)
        if fate == "dies":
            kill(host)
        until(f"the task to resume although its agent {fate}", lambda: not is_frozen(pid), seconds=5)
        if fate == "dies":
            start(host)
        else:
            os.kill(agent, signal.SIGCONT)
        until_healthy()
    expect_equal("the task's process", enter(host, "label=quorate.job=busy")[2], pid)
    quorate("stop", "busy", "--purge", "--yes")
    quorate("volume", "rm", "busy", "--yes")
    return "a paused task resumes although its agent hangs or dies"


def check_nearly_full_volume() -> str:
    quorate("volume", "create", "tight", "--size", "64MiB")
    quorate("volume", "policy", "set", "--volume", "tight", "--standby-every", "5s")
    quorate("run", sleeper("tight", "tight"))
    inside = ("exec", "tight[0]", "--", "sh", "-c")
    # The new name comes first in a patch, and the volume has no room for both.
    for change in ("head -c 35000000 /dev/urandom >/data/z", "mv /data/z /data/a"):
        checksum = quorate(*inside, f"{change}; md5sum /data/?")
        changed = time.time()
        until("the copy to follow", partial(is_copied_after, "tight", changed))
    task = quorate("ps", "tight", "-q").strip()
    quorate("volume", "promote", "tight", "--force", "--yes")
    until("the task to be replaced", lambda: task not in quorate("ps", "tight", "-q").split())
    until("the task to have the copy", lambda: attempt(*inside, "md5sum /data/?") == checksum)
    quorate("stop", "tight", "--purge", "--yes")
    return "the copy of a nearly full volume follows a renamed file"


def check_automatic_promotion() -> str:
    standby = {"every": "5s", "autoPromote": True, "maxAge": f"{MAX_AGE}s"}
    database.deploy(service={"onNodeLoss": {"singleInstance": True}}, volume={"standby": standby})
    primary = inspect()["node"]
    with writing() as ledger:
        until_copied_after(ledger)
        crash(primary)
        erase(primary)
        stated = copy_time()
        ledger.until_more()
    expect_equal("the node of the volume", inspect()["node"], other_worker(primary))
    lost = ledger.expect_loss_after(stated)
    span = max(lost.values(), default=stated) - stated
    expect(span <= MAX_AGE, f"{span:.1f} s of writes are lost")
    outage = ledger.longest_gap()
    return f"destroyed node: the standby copy took over after {outage:.0f} s, without {len(lost)} rows of {span:.1f} s"


def main() -> None:
    database.deploy()
    passed(check_promotion())
    passed(check_pause_ends())
    passed(check_nearly_full_volume())
    passed(check_automatic_promotion())


if __name__ == "__main__":
    with exit_on_failure():
        main()
