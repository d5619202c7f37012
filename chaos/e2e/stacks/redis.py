"""Redis with replicas and three Sentinels. A record is a list element, and a comment in each sentinel.conf."""

import json
import signal
from collections.abc import Callable, Iterator
from typing import Any

from e2e.harness.checks import expect, expect_equal
from e2e.stacks.checks import eventually
from e2e.stacks.engine import Container
from e2e.stacks.project import Project
from e2e.stacks.stack import Edit, Scaling, Service, Stack

SERVERS = ("primary", "replica")
SENTINELS = ("sentinel1", "sentinel2", "sentinel3")
SENTINEL_FILE = "/etc/redis/sentinel.conf"
COMMENT = "# record "
# How long a master may be silent. The patient value, which the files have, outlasts a planned restart.
PATIENT_MS = 120_000
HASTY_MS = 2_000


class Redis(Stack):
    edit = Edit("redis.conf", SERVERS, old="1001", new="1002")
    # A Sentinel never forgets a replica, so there is no scaling down.
    scaling = Scaling("replica", (3,))
    drained = ("replica",)

    def __init__(self, project: Project) -> None:
        super().__init__(project)
        for sentinel in SENTINELS:
            # Sentinel exits unless its user may write to the file, and Git does not keep this mode.
            (project.directory / sentinel / "sentinel.conf").chmod(0o666)

    def services(self) -> dict[str, Service]:
        return {"primary": Service(), "replica": Service(replicas=2)} | dict.fromkeys(SENTINELS, Service())

    def info(self, server: Container) -> dict[str, str]:
        lines = self.project.execute(server, "redis-cli", "INFO", "server", "clients", "replication").splitlines()
        return dict(line.split(":", 1) for line in lines if ":" in line)

    def ask(self, sentinel: Container, *words: str) -> Any:
        return json.loads(
            self.project.execute(sentinel, "redis-cli", "-e", "-p", "26379", "--json", "SENTINEL", *words)
        )

    def masters(self, servers: list[Container]) -> list[Container]:
        return [server for server in servers if self.info(server).get("role") == "master"]

    def check(self) -> None:
        servers = [self.info(server) for server in self.project.containers(*SERVERS)]
        masters = [server for server in servers if server.get("role") == "master"]
        replicas = [server for server in servers if server.get("master_link_status") == "up"]
        expect_equal("the number of masters", len(masters), 1)
        expect_equal("the number of replicas in step", len(replicas), len(servers) - 1)
        expect_equal("the master's replicas", int(masters[0]["connected_slaves"]), len(replicas))
        healthy_replicas = sorted((replica["run_id"], "slave") for replica in replicas)
        for sentinel in self.project.containers(*SENTINELS):
            master = self.ask(sentinel, "MASTER", "drill")
            expect_equal(
                f"the master of {sentinel}", (master["runid"], master["flags"]), (masters[0]["run_id"], "master")
            )
            expect_equal(f"the peers of {sentinel}", int(master["num-other-sentinels"]), len(SENTINELS) - 1)
            known = sorted((replica["runid"], replica["flags"]) for replica in self.ask(sentinel, "REPLICAS", "drill"))
            expect_equal(f"the replicas of {sentinel}", known, healthy_replicas)

    def settings(self) -> set[str]:
        return {self.info(server)["maxclients"] for server in self.project.containers(*SERVERS)}

    def write(self, record: str) -> None:
        [master] = self.masters(self.project.containers(*SERVERS))
        self.project.execute(master, "redis-cli", "-e", "RPUSH", "records", record)
        for sentinel in self.project.containers(*SENTINELS):
            self.project.execute(sentinel, "sh", "-c", f"echo '{COMMENT}{record}' >>{SENTINEL_FILE}")

    def read(self) -> dict[str, list[str]]:
        places = {}
        for server in self.project.containers(*SERVERS):
            places[str(server)] = self.project.execute(
                server, "redis-cli", "-e", "LRANGE", "records", "0", "-1"
            ).split()
        for sentinel in self.project.containers(*SENTINELS):
            lines = self.project.execute(sentinel, "cat", SENTINEL_FILE).splitlines()
            places[f"the file of {sentinel}"] = [
                line.removeprefix(COMMENT) for line in lines if line.startswith(COMMENT)
            ]
        return places

    def crashes(self) -> Iterator[tuple[str, Callable[[], None]]]:
        # The primary's priority makes it the master again in the second one, as the later restarts assume.
        yield "first-failover", self.fail_over
        yield "second-failover", self.fail_over

    def fail_over(self) -> None:
        servers = self.project.containers(*SERVERS)
        [master] = self.masters(servers)
        survivors = [server for server in servers if server != master]
        self.set_patience(HASTY_MS)
        # Killed at once, the master would be back before the Sentinels miss it.
        master.send(signal.SIGSTOP)
        try:
            eventually(lambda: self.check_promoted(survivors))
            self.set_patience(PATIENT_MS)
        finally:
            self.crash(master)

    def check_promoted(self, survivors: list[Container]) -> None:
        promoted = [self.info(master)["run_id"] for master in self.masters(survivors)]
        expect(promoted, "no replica was promoted")
        for sentinel in self.project.containers(*SENTINELS):
            expect_equal(f"the master of {sentinel}", [self.ask(sentinel, "MASTER", "drill")["runid"]], promoted)

    def set_patience(self, milliseconds: int) -> None:
        setting = "down-after-milliseconds"
        for sentinel in self.project.containers(*SENTINELS):
            # Sentinel applies the setting and then reports an error, because it cannot rename over a mounted file.
            self.project.execute(
                sentinel, "redis-cli", "-p", "26379", "SENTINEL", "SET", "drill", setting, str(milliseconds)
            )
            expect_equal(f"{setting} of {sentinel}", int(self.ask(sentinel, "MASTER", "drill")[setting]), milliseconds)
