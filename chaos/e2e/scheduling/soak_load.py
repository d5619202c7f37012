"""The deployments and batches of the soak."""

import time
from collections import Counter, defaultdict
from datetime import datetime

from e2e.harness.checks import passed
from e2e.harness.local_cluster import DOCKER, LocalCluster, job_file

TICK_SECONDS = 5
REPLICAS = {"web": 4, "box": 1}
# The exit codes that a fault can cause: unplaced tasks, a failed deployment and a timeout.
DISTURBED = (3, 4, 9)
SERVICE = {
    "update": {"parallelism": 2, "order": "start-first", "minHealthy": "2s", "onFailure": "rollback"},
    "migrate": {"parallelism": "all", "minHealthy": "1s"},
    "stop": {"grace": "1s"},
}
BATCH = {"type": "batch", "deadline": "2m", "keepFinished": "30s"}


class Load:
    def __init__(self, cluster: LocalCluster) -> None:
        self.cluster = cluster
        # For each activity, how often it did and did not end as it would without faults.
        self.outcomes: defaultdict[str, Counter[bool]] = defaultdict(Counter)
        # The tick of each periodic run, by its number.
        self.ticks: dict[int, float] = {}

    def service(self, name: str, version: object, script: str = "echo serving; exec sleep 86400") -> str:
        fields = {**SERVICE, **(DOCKER if name == "box" else {})}
        env = {"VERSION": str(version)}
        return job_file(name, replicas=REPLICAS[name], command=["sh", "-c", script], env=env, **fields)

    def start(self) -> None:
        cluster = self.cluster
        cluster.run("quota set default --tasks 200")
        for name in REPLICAS:
            cluster.run("run -", self.service(name, "first"))
        cluster.submit("chatty", type="global", command=["sh", "-c", "while seq 200; do sleep 5; done"])
        cluster.submit(
            "resize", "-d", parameters={"item": {"required": True}}, command=["echo"], args=["${param.item}"], **BATCH
        )
        periodic = {"cron": f"*/{TICK_SECONDS} * * * * *", "keep": {"successful": 10}}
        cluster.submit("report", "-d", type="batch", periodic=periodic, command=["date"])

    def attempt(self, activity: str, line: str, stdin: str = "", expected: int = 0) -> None:
        done = self.cluster.attempt(f"{line} --timeout 3m", stdin)
        assert done.returncode in (expected, *DISTURBED), f"{activity}: exit code {done.returncode}\n{done.stderr}"
        self.outcomes[activity][done.returncode == expected] += 1
        if done.returncode != expected:
            print(f"{activity}: exit code {done.returncode}", *done.stderr.splitlines()[-4:], sep="\n  ", flush=True)

    def deploy(self, number: int) -> None:
        if number % 3 == 1:
            self.attempt("bad deployments", "run -", self.service("web", number, "exit 1"), expected=4)
        else:
            self.attempt("good deployments", "run -", self.service("web", number))

    def deploy_container(self, number: int) -> None:
        self.attempt("container deployments", "run -", self.service("box", number))

    def run_batches(self, number: int) -> None:
        shards = job_file(
            f"shards-{number}",
            indexed=True,
            completions=4,
            parallelism=2,
            command=["echo"],
            args=["${task.index}"],
            **BATCH,
        )
        self.attempt("indexed batches", "run -", shards)
        self.attempt("dispatched runs", f"job dispatch resize -p item={number}")

    def check_ticks(self) -> None:
        """A skipped or doubled tick would shift the times of all later runs against their numbers."""
        for run in self.cluster.json("job runs report --timeout 60s").get("runs", []):
            self.ticks[int(run["number"])] = datetime.fromisoformat(run["time"]).timestamp()
        origins = {tick - number * TICK_SECONDS for number, tick in self.ticks.items()}
        assert len(origins) <= 1, f"a tick was skipped or doubled: {self.ticks}"

    def finish(self) -> None:
        """Checks that the load ran, and that the cluster still works."""
        for name, replicas in REPLICAS.items():
            self.cluster.run("run -", self.service(name, "last"))
            self.cluster.wait_running(name, replicas)
        self.check_ticks()
        assert time.time() - max(self.ticks.values()) < 60, "the schedule has stopped"
        passed(f"{max(self.ticks)} periodic runs, with no tick skipped or doubled")
        for activity, counts in sorted(self.outcomes.items()):
            summary = f"{counts[True]} of {counts.total()} {activity} ended as they would without faults"
            assert counts[True] > counts[False], f"only {summary}"
            passed(summary)
