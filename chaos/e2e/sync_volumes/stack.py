"""The stack under test, and what the cluster says about it."""

import json
import shutil
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from typing import Any

from e2e.harness.checks import expect, expect_equal
from e2e.harness.commands import Outcome
from e2e.harness.kernels.bed import Bed, slowly
from e2e.harness.kernels.machine import Machine
from e2e.sync_volumes.clients import Client
from e2e.sync_volumes.databases import POSTGRES, RABBITMQ, REDIS_ALWAYS, REDIS_DEFAULT, SQLITE, Database

SYNCHRONOUS = {"survive": "node-loss", "standby": {"sync": True}}
IN_SYNC = "SYNC_STATE_IN_SYNC"
PGDATA = "/var/lib/postgresql/data"
# Each connection gets a shell of its own.
SQLITE_SHELL = "exec sqlite3 -bail -cmd '.timeout 60000' /named/ledger.db 2>&1"
SQLITE_SERVER = ["nc", "-ll", "-p", str(SQLITE.port), "-e", "sh", "-c", SQLITE_SHELL]
# Before a crash recovery, PostgreSQL otherwise syncs its files one by one, which takes these machines ten seconds.
POSTGRES_SERVER = ["start-postgres", "-c", "recovery_init_sync_method=syncfs"]
REDIS_SERVER = ["redis-server", "--protected-mode", "no", "--dir", "/named", "--appendonly", "yes"]
RABBITMQ_IMAGE = "quorate-stacks/rabbitmq:1"
RABBITMQ_ENVIRONMENT = {
    # It files its queues under this name.
    "RABBITMQ_NODENAME": "rabbit@localhost",
    # One scheduler that does not spin, and small tables. The default user may log in from outside, and slowly.
    "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": "-setcookie drill +S 1:1 +SDcpu 1:1 +sbwt none +sbwtdcpu none +sbwtdio none"
    " -rabbit loopback_users [] -rabbit handshake_timeout 60000",
    "RABBITMQ_MAX_NUMBER_OF_PROCESSES": "32768",
    "ERL_MAX_PORTS": "1024",
}
# Where the SQLite service mounts a named volume, a ./directory and an absolute path.
DIRECTORIES = ("/named", "/project", "/path")


@dataclass(frozen=True)
class Roles:
    primary: Machine
    standby: Machine
    third: Machine


def service(image: str, port: int, **keys: object) -> dict[str, Any]:
    return {"image": f"quorate-test/{image}:1", "pull_policy": "never", "ports": [f"{port}:{port}"], **keys}


def redis_service(database: Database, *options: str) -> dict[str, Any]:
    command = [*REDIS_SERVER, "--port", str(database.port), *options]
    return service("redis", database.port, volumes=[f"{database.name}:/named"], command=command)


def rabbitmq_service() -> dict[str, Any]:
    keys = {"volumes": [f"{RABBITMQ.name}:/var/lib/rabbitmq"], "environment": RABBITMQ_ENVIRONMENT, "init": True}
    return service(RABBITMQ.name, RABBITMQ.port, **keys) | {"image": RABBITMQ_IMAGE}


class Stack:
    """All its data is in one group, so each fault hits every database. Change `project`, and call `up` again.
    Scripts run in the container of the last database. SQLite and Redis have their volume at /named."""

    def __init__(self, bed: Bed, databases: Sequence[Database] = (SQLITE,), name: str = "ledger") -> None:
        self.bed = bed
        self.name = name
        self.clients = [Client(bed, database) for database in databases]
        self.file = bed.directory / "projects" / name / "compose.json"
        services = {
            POSTGRES: service("postgres", POSTGRES.port, volumes=[f"postgres:{PGDATA}"], command=POSTGRES_SERVER),
            SQLITE: service("sqlite", SQLITE.port, volumes=["sqlite:/named"], command=SQLITE_SERVER, init=True),
            REDIS_ALWAYS: redis_service(REDIS_ALWAYS, "--appendfsync", "always"),
            REDIS_DEFAULT: redis_service(REDIS_DEFAULT),
            RABBITMQ: rabbitmq_service(),
        }
        self.project: dict[str, Any] = {
            "name": name,
            "services": {database.name: services[database] for database in databases},
            "volumes": {database.name: {} for database in databases},
        }
        self.volume = f"{name}_{databases[0].name}"
        self.protect(SYNCHRONOUS)
        shutil.rmtree(self.file.parent, ignore_errors=True)
        self.file.parent.mkdir(parents=True)

    def protect(self, settings: dict[str, Any]) -> None:
        timing = {"update": {"minHealthy": "1s"}, "migrate": {"minHealthy": "1s"}}
        self.project["x-quorate"] = {"placement": {"dataGroup": "main"}, **timing, **settings}

    def mount_every_kind(self) -> None:
        (self.file.parent / "files").mkdir()
        (self.file.parent / "files/delivered").write_text("from the project\n")
        # No command deletes a path, so each stack has a new one.
        path = f"/srv/{self.name}-{time.time_ns()}"
        self.project["services"][SQLITE.name]["volumes"] += ["./files:/project", f"{path}:/path"]

    def attempt(self, *words: str, seconds: float = 600) -> Outcome:
        self.file.write_text(json.dumps(self.project, indent=2))
        return self.bed.attempt("compose", "--file", self.file, *words, seconds=seconds)

    def compose(self, *words: str) -> str:
        self.bed.note(f"{self.name}: compose {' '.join(words)}")
        output = self.attempt(*words).checked().output
        self.bed.note(output)
        return output

    def up(self) -> None:
        self.compose("up")
        if self.project["x-quorate"].get("standby", {}).get("sync"):
            expect_equal("the copy when `up` returns", self.sync_state(), IN_SYNC)

    def down(self) -> None:
        self.compose("down", "--volumes", "--directories", "--yes")

    @contextmanager
    def under_writes(self) -> Iterator[None]:
        with ExitStack() as clients:
            for client in self.clients:
                clients.enter_context(client.running())
            yield
            self.expect_nothing_lost()

    def until_steady(self) -> None:
        for client in self.clients:
            client.until_steady()

    def is_steady(self, since: float) -> bool:
        return all(client.is_steady(since) for client in self.clients)

    def longest_gap(self, since: float) -> float:
        return max(client.longest_gap(since) for client in self.clients)

    def expect_nothing_lost(self) -> None:
        self.until_steady()
        for client in self.clients:
            if client.database.is_durable:
                client.expect_nothing_lost()

    def health(self) -> str:
        status = json.loads(self.bed.attempt("status", "--stack", self.name, "-o", "json").stdout or "{}")
        return str(status.get("stack", {}).get("health", "unknown")).removeprefix("STACK_HEALTH_").lower()

    def alerts(self) -> set[tuple[str, str]]:
        """The kind and start time of each alert about the volume, open or past."""
        incidents = self.bed.document("notify", "history").get("incidents", [])
        alerts = [alert for incident in incidents for alert in (incident["alert"], *incident.get("effects", []))]
        return {(alert["kind"], alert["startTime"]) for alert in alerts if alert["subject"] == f"volume {self.volume}"}

    def inspect(self) -> Any:
        return self.bed.document("volume", "inspect", self.volume)["volume"]

    def sync_state(self) -> str | None:
        state = self.inspect().get("standby", {}).get("sync", {}).get("state")
        return None if state is None else str(state)

    def primary(self) -> Machine:
        return self.bed.machine(self.inspect()["node"])

    def roles(self) -> Roles:
        """Fails unless the copy is in sync."""
        volume = self.inspect()
        copy = volume.get("standby", {})
        expect(copy.get("sync", {}).get("state") == IN_SYNC, f"the copy is not in sync: {copy}")
        primary = self.bed.machine(volume["node"])
        standby = self.bed.machine(copy["node"])
        [third] = self.bed.others(primary, standby)
        return Roles(primary, standby, third)

    def report(self) -> Any:
        """Fails unless `compose check` passes."""
        report = json.loads(self.attempt("check", "-o", "json").checked().stdout)
        expect_equal(f"the verdict, with {report.get('gaps')}", report["verdict"], "SURVIVAL_VERDICT_SURVIVES")
        return report

    def until_protected(self) -> Roles:
        self.bed.until_healthy()
        slowly.retry(self.report)
        return slowly.retry(self.roles)

    def until_stale(self) -> None:
        slowly.until("the status to show the stale copy", lambda: self.sync_state() != IN_SYNC)

    def until_running_on(self, machine: Machine) -> None:
        slowly.retry(lambda: self.container(machine))

    def container(self, machine: Machine) -> str:
        database = self.clients[-1].database
        running = machine.run(f"docker ps --quiet --no-trunc --filter label=quorate.job={self.name}-{database.name}")
        expect_equal(f"the number of {database.name} containers on {machine}", len(running.split()), 1)
        return running.strip()

    def inside(self, script: str) -> Outcome:
        """Runs a script in the container, without the help of Quorate."""

        def locate() -> tuple[Machine, str]:
            machine = self.primary()
            return machine, self.container(machine)

        machine, container = slowly.retry(locate)
        return machine.attempt(f"docker exec -i {container} sh -e <<'END'\n{script}\nEND", seconds=600)

    def fail_over(self) -> None:
        """Cuts the primary's power until the standby serves, which shows what that has."""
        roles = self.until_protected()
        roles.primary.cut_power()
        self.until_running_on(roles.standby)
        self.bed.heal()
        expect_equal("the primary after the failover", self.until_protected().primary, roles.standby)

    def write_notes(self, text: str) -> None:
        """Writes and syncs a file in each kind of mount."""
        self.inside("; ".join([*(f"echo {text} >{directory}/note" for directory in DIRECTORIES), "sync"])).checked()

    def expect_notes(self, text: str) -> None:
        files = [*(f"{directory}/note" for directory in DIRECTORIES), "/project/delivered"]
        found = self.inside(f"cat {' '.join(files)}").stdout.splitlines()
        expect_equal(f"the content of {files}", found, [text] * len(DIRECTORIES) + ["from the project"])

    def write_ballast(self, mebibytes: int) -> Outcome:
        """Writes and syncs a file in the volume, and prints its checksum."""
        write = f"dd if=/dev/urandom of=/named/ballast bs=1M count={mebibytes} conv=fsync status=none"
        return self.inside(f"{write}; md5sum /named/ballast")

    def expect_ballast(self, checksum: str) -> None:
        expect_equal("the large file", self.inside("md5sum /named/ballast").checked().stdout, checksum)

    def free_mebibytes(self) -> int:
        """What `df` shows in the volume."""
        blocks, block_size = self.inside("stat -f -c '%a %S' /named").checked().stdout.split()
        return int(blocks) * int(block_size) >> 20

    def back_up_to(self, repository: str) -> None:
        self.protect(SYNCHRONOUS | {"backup": {"target": repository, "passwordSecret": "restic"}})
        self.project["secrets"] = {"restic": {"file": "./password"}}
        (self.file.parent / "password").write_text("correct horse")


def remove_leftovers(bed: Bed) -> None:
    """Removes the stacks and the data that an earlier scenario has left."""
    bed.uncordon_all()
    for stack in bed.quorate("compose", "ls", "--quiet").split():
        name = stack.removeprefix("default/")
        bed.quorate("compose", "--project-name", name, "down", "--volumes", "--directories", "--yes")

    def remove_volumes() -> bool:
        """Paths and kept copies outlast their stack. A standby copy goes with its volume."""
        volumes = bed.document("volume", "ls").get("volumes", [])
        for volume in volumes:
            if volume.get("copy", {}).get("role") != "COPY_ROLE_STANDBY":
                bed.quorate("volume", "rm", volume["name"], "--force", "--yes")
        return not volumes

    slowly.until("all volumes to be removed", remove_volumes)
