"""Three machines that run the example, and two empty ones."""

import json
from contextlib import suppress
from pathlib import Path
from typing import Any

import psycopg2

from e2e.harness.bed import BED, HOSTS, address, enroll, run
from e2e.harness.checks import Failure, expect_equal
from e2e.harness.commands import run_command
from e2e.harness.paths import ROOT
from e2e.harness.wait import Wait
from e2e.patroni.client import ADDRESS, PASSWORD, query

EXAMPLE = ROOT / "config/compose/patroni/compose.yaml"
IMAGE = "quorate-test/patroni:1"
# It joins last, and is never unplugged.
CLI_HOST = HOSTS[-1]
COMMAND_SECONDS = 420

patiently = Wait(240, interval=3, tolerated=(Failure, psycopg2.Error))


class Cluster:
    def __init__(self) -> None:
        # The host of each node.
        self.hosts = {"m1": "m1"}
        self.empty_hosts = HOSTS[1:]

    def form(self) -> None:
        enroll("m1", "init")
        context = run("on", "m1", "quorate", "context", "export")
        run("on", CLI_HOST, "quorate", "context", "import", "drill", "-", stdin=context)
        self.join("m2")
        self.join("m3")
        self.quorate("gateway", "address", "add", ADDRESS)

    def join(self, name: str) -> None:
        host = self.empty_hosts.pop(0)
        token = self.quorate("cluster", "token", "create", "--role", "manager", "--node", name, "-q").strip()
        enroll(host, "join", address(min(self.hosts.values())), "--token", token, "--name", name)
        self.hosts[name] = host

    def quorate(self, *words: str | Path) -> str:
        managers = ",".join(f"{address(host)}:7420" for host in self.hosts.values())
        passwords = [f"POSTGRES_PASSWORD={PASSWORD}", "REPLICATION_PASSWORD=0123"]
        command = ["on", CLI_HOST, *passwords, "quorate", "--context", "drill", "-m", managers, *words]
        done = run_command(command, COMMAND_SECONDS)
        with (BED / "commands.log").open("a") as log:
            print(f"$ {done.command}\n{done.output}", file=log)
        return done.checked().stdout

    def up(self, revision: int) -> None:
        """Deploys the shipped file. The hosts reach no registry, so they got its image beforehand."""
        service = f"{{build: !reset null, image: '{IMAGE}', pull_policy: never, environment: [REVISION={revision}]}}"
        override = BED / "override.yaml"
        override.write_text("services:\n" + "".join(f"  {name}: {service}\n" for name in ("postgres", "db", "etcd")))
        self.quorate("compose", "-f", EXAMPLE, "-f", override, "up")

    def report(self) -> Any:
        """Fails unless the stack survives without a warning."""
        return json.loads(self.quorate("compose", "-p", "patroni", "check", "--strict", "-o", "json"))

    def log_state(self) -> None:
        for command in ("volume ls", "compose -p patroni ps --tasks", "compose -p patroni logs --tail 300"):
            with suppress(Failure):
                self.quorate(*command.split())

    def containers(self, node: str, service: str) -> list[str]:
        label = f"label=com.docker.compose.service={service}"
        return run("on", self.hosts[node], "docker", "ps", "--quiet", "--filter", label).split()

    def execute(self, node: str, service: str, *words: str) -> str:
        containers = self.containers(node, service)
        expect_equal(f"containers of {service} on {node}", len(containers), 1)
        return run("on", self.hosts[node], "docker", "exec", containers[0], *words).strip()

    def sql(self, node: str, statement: str) -> str:
        return self.execute(node, "db", "psql", "-Atc", statement)

    def primary(self) -> str:
        primaries = [node for node in self.hosts if self.sql(node, "SELECT pg_is_in_recovery()") == "f"]
        expect_equal("primaries", len(primaries), 1)
        return primaries[0]

    def expect_whole(self) -> None:
        """PostgreSQL and etcd say themselves that they have three members, and Quorate agrees."""
        replicas = query("SELECT state || ' ' || sync_state FROM pg_stat_replication")
        expect_equal("replicas", replicas, ["streaming quorum"] * 2)
        for node in self.hosts:
            members = json.loads(self.execute(node, "etcd", "etcdctl", "member", "list", "-w", "json"))["members"]
            names = sorted(member.get("name", "") for member in members)
            expect_equal(f"members of etcd on {node}", names, ["etcd-1", "etcd-2", "etcd-3"])
        self.report()
