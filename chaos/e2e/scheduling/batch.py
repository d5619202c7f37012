"""Indexed, parameterized and periodic jobs. The tasks' own files show what ran."""

import shlex
import time
from typing import Any

from e2e.harness.checks import passed
from e2e.harness.cluster import until
from e2e.harness.local_cluster import DOCKER, LocalCluster, job_file, local_cluster

EVERY_SECOND = "* * * * * *"


def script(cluster: LocalCluster, text: str) -> dict[str, Any]:
    return {"type": "batch", "command": ["sh", "-c", text], "workdir": str(cluster.home)}


def lines(cluster: LocalCluster, name: str) -> list[str]:
    path = cluster.home / name
    return path.read_text().splitlines() if path.exists() else []


def counter(cluster: LocalCluster, job: str, name: str) -> int:
    return int(cluster.json(f"job runs {job}")["template"].get(name, 0))


def bad_input(cluster: LocalCluster) -> None:
    for periodic, words in [
        ({"cron": "0 3,25 * * *"}, 'invalid hour "25" at position 5'),
        ({"cron": "0 0 30 2 *"}, "never occurs"),
        ({"cron": "@daily", "timeZone": "Mars/Olympus"}, 'unknown time zone "Mars/Olympus"'),
    ]:
        cluster.refused("run -", 5, words, stdin=job_file("bad", type="batch", periodic=periodic))
    assert not cluster.json("job ls").get("jobs")
    passed("malformed schedules are refused, and nothing changes")


def single_batches(cluster: LocalCluster) -> None:
    work = script(cluster, "echo ${task.index} >> indexes; [ ${task.index} != 3 ]")
    shards = job_file("shards", completions=8, parallelism=3, indexed=True, restart="never", keepFinished="5s", **work)
    cluster.refused("run -", 4, "failed indexes: 3", stdin=shards)
    assert sorted(map(int, lines(cluster, "indexes"))) == list(range(8))
    slow = job_file("slow", type="batch", deadline="1s", keepFinished="5s")
    cluster.refused("run -", 4, "deadline of 1s exceeded", stdin=slow)
    passed("each index ran once; a failed index and an exceeded deadline are named")


def dispatch(cluster: LocalCluster, name: str, runtime: dict[str, Any]) -> None:
    cluster.submit(
        name,
        type="batch",
        parameters={"text": {"required": True}, "width": {"default": 640}},
        payload={},
        command=["sh", "-c", 'echo "$1|$2|$(cat "$QUORATE_PAYLOAD_FILE")"', "sh", "${param.text}", "${param.width}"],
        **runtime,
    )
    cluster.refused(f"ps {name} -a", 0, f"quorate job runs {name}")
    assert "desired=1" not in cluster.refused(f"job wait {name}", 0)
    cluster.run(f"job trigger {name} -p text=a --dry-run")
    cluster.refused(f"job dispatch {name} -p txet=a", 5, 'unknown parameter "txet"', "text=VALUE")
    cluster.refused(f"job dispatch {name} -p text=a --payload -", 5, "maxSize", stdin="x" * 20_000)
    text = "a b=c; $(date) ${task.id} $$ 'é'"
    line = f"job dispatch {name} -p text={shlex.quote(text)} --payload - --request-id {name}-1"
    cluster.run(line, "hello")
    assert f"{text}|640|hello" in cluster.run(f"logs {name}")
    old = cluster.kill_leader()
    assert f"{name}-run-1" in cluster.run(line, "hello")
    assert counter(cluster, name, "started") == 1
    cluster.restart(old)
    cluster.run(f"job rm {name} --yes")
    passed(f"{name}: the value and payload arrive unchanged, and a retry on a new leader starts no second run")


def failovers(cluster: LocalCluster) -> None:
    def wait_for_ticks() -> None:
        goal = time.time() + 1
        until("further ticks", lambda: any(int(tick) > goal for tick in lines(cluster, "ticks")))

    periodic = {"cron": EVERY_SECOND, "timeZone": "Asia/Kathmandu", "keep": {"successful": 2}}
    cluster.submit("clock", periodic=periodic, **script(cluster, "echo ${run.time:%s} >> ticks"))
    for _ in range(5):
        wait_for_ticks()
        cluster.restart(cluster.kill_leader())
    for name in cluster.managers:
        cluster.kill(name)
    time.sleep(4)  # The outage.
    for name in cluster.managers:
        cluster.restart(name)
    wait_for_ticks()
    cluster.run("job pause clock")
    started = counter(cluster, "clock", "started")
    until("the last runs", lambda: len(lines(cluster, "ticks")) >= started)
    until("old runs to be purged", lambda: len(cluster.json("job runs clock")["runs"]) == 2)
    ticks = sorted(map(int, lines(cluster, "ticks")))
    assert ticks == list(range(ticks[0], ticks[0] + started)), ticks
    passed(f"{started} consecutive ticks ran once each, across 5 leader kills and an outage of all managers")
    cluster.run("job trigger clock")
    assert len(lines(cluster, "ticks")) == started + 1
    assert "manual" in cluster.run("job runs clock")
    cluster.run("job resume clock")
    wait_for_ticks()
    cluster.run("job rm clock --yes")
    passed("a paused job can be triggered and resumed")


def overlap(cluster: LocalCluster) -> None:
    cluster.submit("single", type="batch", periodic={"cron": EVERY_SECOND, "overlap": "forbid"})
    work = script(cluster, "trap 'sleep 0.3; echo stop >> turns; exit' TERM; echo start >> turns; sleep 3600 & wait")
    cluster.submit("latest", periodic={"cron": "*/3 * * * * *", "overlap": "replace"}, **work)
    until("two replacements", lambda: len(lines(cluster, "turns")) >= 5)
    assert lines(cluster, "turns")[:5] == ["start", "stop", "start", "stop", "start"]
    assert counter(cluster, "single", "started") == 1
    assert "single-run-1 has not finished" in cluster.run("job status single")
    cluster.run("job rm single latest --yes")
    passed("forbid skips ticks and says why; replace stops a run before it starts the next")


def drill() -> None:
    with local_cluster(managers=3) as cluster:
        cluster.add_agent("n1", runtime="docker,process")
        bad_input(cluster)
        single_batches(cluster)
        dispatch(cluster, "process", {})
        dispatch(cluster, "container", DOCKER)
        failovers(cluster)
        overlap(cluster)
        assert not cluster.json("job ls").get("jobs")
        assert not cluster.tasks("-a")
        passed("no job or task is left")
