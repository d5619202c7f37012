"""Kills the leader in the middle of each command that operates a stack, and checks what the programs have seen."""

import json
import signal
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from subprocess import CompletedProcess

from e2e.harness.checks import exit_on_failure, expect, expect_equal, passed
from e2e.harness.cluster import until
from e2e.harness.local_cluster import LocalCluster, local_cluster

# Takes its time to stop and to become healthy, so that the leader can be killed meanwhile. It exits on request.
PROGRAM = """
trap 'echo $1 stopping >>events; rm $1.ready; sleep 2; echo $1 stopped >>events; exit' TERM
echo $1 started >>events
(sleep 2; touch $1.ready) &
until rm $1.exit 2>/dev/null; do sleep 0.1; done
exit 7
"""
# Longer than one attempt to signal a task.
ABSENCE_SECONDS = 5


class Stack:
    """The services `db` and `app`, as processes that log to one file."""

    def __init__(self, cluster: LocalCluster) -> None:
        self.cluster = cluster
        self.log = cluster.home / "events"
        self.log.touch()
        (cluster.home / "program.sh").write_text(PROGRAM)
        services = {"db": self.service("db"), "app": self.service("app")}
        services["app"]["depends_on"] = {"db": {"condition": "service_healthy"}}
        (cluster.home / "compose.yaml").write_text(json.dumps({"name": "shop", "services": services}))

    def service(self, name: str) -> dict[str, object]:
        return {
            "entrypoint": ["sh", "program.sh", name],
            "working_dir": str(self.cluster.home),
            "restart": "no",
            "stop_grace_period": "1m",
            "healthcheck": {"test": ["CMD", "test", "-e", f"{name}.ready"], "interval": "1s", "retries": 60},
            "network_mode": "host",
            # A process has neither a network mode nor an image.
            "x-quorate": {"runtime": "process", "network": None, "health": {"ignoreImage": None}},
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

    def check(self, line: str, *events: str) -> None:
        """Kills the leader after the first event."""
        done = self.across_leader_loss(line, self.events)
        expect_equal(f"the exit code of {line}, after {done.stderr}", done.returncode, 0)
        expect_equal(f"the events of {line}", self.events(), list(events))
        passed(f"{line} across a leader kill")

    def check_kill(self, when: str, then: Callable[[], object] = lambda: None) -> None:
        done = self.across_leader_loss("kill db", lambda: True, then)
        expect_equal(f"the exit code of kill, after {done.stderr}", done.returncode, 0)
        expect_equal(f"the events of kill, after {done.stderr}", self.events(), [])
        self.cluster.refused("compose wait db", 137)
        passed(f"kill {when}")
        self.cluster.run("compose start --wait")


def main() -> None:
    with local_cluster(3, {"nodes.lease": "60s"}) as cluster:
        cluster.add_agent("n1")
        stack = Stack(cluster)
        cluster.run("compose up")
        stops = {name: (f"{name} stopping", f"{name} stopped") for name in ("db", "app")}
        stack.check("stop", *stops["app"], *stops["db"])
        stack.check("start --wait", "db started", "app started")
        stack.check("restart", *stops["db"], "db started", *stops["app"], "app started")

        done = stack.across_leader_loss("wait app", lambda: True, (cluster.home / "app.exit").touch)
        expect_equal(f"the exit code of wait, after {done.stderr}", done.returncode, 7)
        passed("wait across a leader kill")

        stack.check_kill("during an election")

        agent = cluster.processes["n1"]

        def resume_agent() -> None:
            time.sleep(ABSENCE_SECONDS)
            agent.send_signal(signal.SIGCONT)

        agent.send_signal(signal.SIGSTOP)
        stack.check_kill("while the agent is slow to reconnect", resume_agent)

        stack.check("rm --force --stop", *stops["app"], *stops["db"])
        expect_equal("the remaining jobs", cluster.run("job ls -q"), "")


if __name__ == "__main__":
    with exit_on_failure():
        main()
