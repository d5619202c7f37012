"""PostgreSQL as a Compose stack."""

import json
from typing import Any

from e2e.harness.bed import BED, TIMEOUT, address
from e2e.harness.cli import attempt, document, quorate
from e2e.harness.ledger import CREATE_TABLE, Database, Ledger, ask_postgres
from e2e.harness.wait import Wait

WORKERS = ("n1", "n2")
JOB = "shop-db"
VOLUME = "shop_data"
PGDATA = "/var/lib/postgresql/data"
COMPOSE_FILE = BED / "compose.json"


def deploy(service: dict[str, object] | None = None, volume: dict[str, object] | None = None, **fields: object) -> None:
    """Creates or updates the stack. `service` and `volume` are their `x-quorate`; `fields` are keys of the service."""
    timing = {"update": {"minHealthy": "1s"}, "migrate": {"minHealthy": "4s"}}
    db = {
        "image": "quorate-test/postgres:1",
        "pull_policy": "never",
        "ports": [{"target": 5432, "published": 5432, "mode": "host"}],
        "volumes": [f"data:{PGDATA}"],
        "healthcheck": {"test": ["CMD", "pg_isready", "-h", "127.0.0.1"], "interval": "1s", "start_period": "60s"},
        "x-quorate": timing | (service or {}),
    }
    project = {"name": "shop", "services": {"db": db | fields}, "volumes": {"data": {"x-quorate": volume or {}}}}
    COMPOSE_FILE.write_text(json.dumps(project))
    quorate("compose", "-f", COMPOSE_FILE, "up")
    query(CREATE_TABLE)


def try_query(statement: str, host: str) -> str | None:
    return ask_postgres(statement, address(host))


POSTGRES = Database("PostgreSQL", WORKERS, try_query, Wait(TIMEOUT / 2))
query = POSTGRES.query


def fill(mebibytes: int) -> None:
    """Adds about this much data that does not compress."""
    query("create table if not exists bulk (data bytea); alter table bulk alter data set storage plain")
    row = "select string_agg(sha512((random()::text || row || part)::bytea), '') from generate_series(1, 125) part"
    for start in range(0, mebibytes, 128):
        rows = 128 * min(128, mebibytes - start)
        query(f"insert into bulk select ({row}) from generate_series(1, {rows}) row")
    query("checkpoint")


def inspect(name: str = VOLUME) -> Any:
    return document("volume", "inspect", name)["volume"]


def volumes() -> list[Any]:
    """All volumes, or none while the cluster does not respond."""
    return list(json.loads(attempt("volume", "ls", "-o", "json") or "{}").get("volumes", []))


def other_worker(host: str) -> str:
    return WORKERS[1 - WORKERS.index(host)]


def running_task() -> str:
    """The ID of the task, and its number of restarts."""
    [task] = [task for task in document("ps", JOB)["tasks"] if task["state"].endswith("RUNNING")]
    return f"{task['id']}+{task.get('restarts', 0)}"


def writing() -> Ledger:
    return Ledger(POSTGRES)
