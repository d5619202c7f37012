"""Kills the client, and then the leader, during each operation on a stack, and checks what the programs have seen."""

import json
import signal
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from subprocess import CompletedProcess
from typing import Literal

from e2e.harness.checks import exit_on_failure, expect, expect_equal, passed
from e2e.harness.cluster import until
from e2e.harness.local_cluster import LocalCluster, local_cluster

# Takes its time to stop and to become healthy, so that the leader can be killed meanwhile. It exits on request.
PROGRAM = """
trap 'echo $1 stopping >>events; rm -f $1.ready; sleep 2; echo $1 stopped >>events; exit' TERM
echo $1 started $RELEASE >>events
(sleep 2; touch $1.ready) &
until rm $1.exit 2>/dev/null; do sleep 0.1; done
exit 7
"""
DB_STOPS = ("db stopping", "db stopped")
APP_STOPS = ("app stopping", "app stopped")


class Stack:
    """The services `db` and `app`, as processes that log to one file."""

    def __init__(self, cluster: LocalCluster) -> None:
        self.cluster = cluster
        self.log = cluster.home / "events"
        self.log.touch()
        (cluster.home / "program.sh").write_text(PROGRAM)

    def write_file(self, release: str) -> None:
        services = {"db": self.service("db", release), "app": self.service("app", release)}
        services["app"]["depends_on"] = {"db": {"condition": "service_healthy"}}
        (self.cluster.home / "compose.yaml").write_text(json.dumps({"name": "shop", "services": services}))

    def service(self, name: str, release: str) -> dict[str, object]:
        return {
            "entrypoint": ["sh", "program.sh", name],
            "working_dir": str(self.cluster.home),
            "environment": {"RELEASE": release},
            "restart": "no",
            "stop_grace_period": "1m",
            "healthcheck": {"test": ["CMD", "test", "-e", f"{name}.ready"], "interval": "1s", "retries": 60},
            "network_mode": "host",
            "x-quorate": {
                "runtime": "process",
                # A process has neither a network mode nor an image.
                "network": None,
                "health": {"ignoreImage": None},
                "update": {"minHealthy": "1s"},
            },
        }

    def events(self) -> list[str]:
        return self.log.read_text().splitlines()

    def across_leader_loss(
        self, line: str, has_begun: Callable[[], object], then: Callable[[], object] = lambda: None
    ) -> CompletedProcess[str]:
        self.log.write_text("")
        leader = self.cluster.leader()
        with ThreadPoolExecutor(1) as pool:
            command = pool.submit(self.cluster.attempt, f"compose {line}")
            until(f"{line} to begin", has_begun)
            expect(not command.done(), f"{line} ended before the leader was killed")
            self.cluster.kill(leader)
            then()
            done = command.result()
        self.cluster.restart(leader)
        until("three healthy managers", lambda: self.cluster.attempt("cluster status").returncode == 0)
        return done

    def health(self) -> str:
        """As the managers report it."""
        stacks = self.cluster.json("compose ls")["stacks"]
        return str(stacks[0]["health"]) if stacks else "removed"


@dataclass(frozen=True)
class Operations:
    """Runs every operation, and kills the `victim` as soon as each has begun."""

    stack: Stack
    victim: Literal["client", "leader"]

    def interrupt(self, line: str, has_begun: Callable[[], object], then: Callable[[], object] = lambda: None) -> None:
        if self.victim == "leader":
            done = self.stack.across_leader_loss(line, has_begun, then)
            expect_equal(f"the exit code of {line}, after {done.stderr}", done.returncode, 0)
            return
        cluster = self.stack.cluster
        self.stack.log.write_text("")
        cluster.spawn("client", f"compose {line}")
        until(f"{line} to begin", has_begun)
        expect(cluster.processes["client"].poll() is None, f"{line} ended before its client was killed")
        cluster.kill("client")
        then()

    def expect_end(self, line: str, health: str, *events: str) -> None:
        # A client that has survived must not have returned before its work was done.
        if self.victim == "client":
            until(f"the events of {line}", lambda: len(self.stack.events()) >= len(events))
        expect_equal(f"the events of {line}", self.stack.events(), list(events))
        until(f"the stack to be {health} after {line}", lambda: self.stack.health() == health)
        expect_equal(f"the events after {line}", self.stack.events(), list(events))
        passed(f"{line} with its {self.victim} killed")

    def check(self, line: str, health: str, *events: str) -> None:
        self.interrupt(line, self.stack.events)
        self.expect_end(line, health, *events)

    def check_kill(self) -> None:
        """A kill takes no time, so the agent is frozen until the victim is dead."""
        cluster = self.stack.cluster
        agent = cluster.processes["n1"]
        agent.send_signal(signal.SIGSTOP)
        self.interrupt(
            "kill",
            lambda: "JOB_STATUS_STOPPED" in cluster.run("job ls -o json"),
            lambda: agent.send_signal(signal.SIGCONT),
        )
        cluster.refused("compose wait db app", 137)
        self.expect_end("kill", "stopped")
        for marker in cluster.home.glob("*.ready"):
            marker.unlink()

    def run(self) -> None:
        cluster = self.stack.cluster
        self.stack.write_file("1")
        self.check("up", "healthy", "db started 1", "app started 1")
        self.check("stop", "stopped", *APP_STOPS, *DB_STOPS)
        self.check("start --wait", "healthy", "db started 1", "app started 1")
        self.check("restart", "healthy", *DB_STOPS, "db started 1", *APP_STOPS, "app started 1")
        self.stack.write_file("2")
        self.check("up", "healthy", *DB_STOPS, "db started 2", *APP_STOPS, "app started 2")
        self.check("rollback --yes", "healthy", *DB_STOPS, "db started 1", *APP_STOPS, "app started 1")
        self.check_kill()
        self.check("scale app=2", "healthy", "db started 1", "app started 1", "app started 1")
        self.check("rm --force --stop", "removed", *["app stopping"] * 2, *["app stopped"] * 2, *DB_STOPS)
        cluster.run("compose up")
        self.check("down", "removed", *APP_STOPS, *DB_STOPS)
        expect_equal("the remaining jobs", cluster.run("job ls -q"), "")


def main() -> None:
    with local_cluster(3, {"nodes.lease": "60s"}) as cluster:
        cluster.add_agent("n1")
        stack = Stack(cluster)
        Operations(stack, "client").run()
        Operations(stack, "leader").run()

        cluster.run("compose up")
        done = stack.across_leader_loss("wait app", lambda: True, (cluster.home / "app.exit").touch)
        expect_equal(f"the exit code of wait, after {done.stderr}", done.returncode, 7)
        passed("wait with its leader killed")


if __name__ == "__main__":
    with exit_on_failure():
        main()
