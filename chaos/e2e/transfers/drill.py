"""Imports, exports and copies with bad input, during kills, and with PostgreSQL's data."""

import io
import os
import subprocess
import tarfile
from pathlib import Path

from e2e.harness.bed import BED, TIMEOUT, kill, run, start, until
from e2e.harness.checks import exit_on_failure, expect, expect_equal, passed
from e2e.harness.cli import attempt, cli, document, leader, quorate, until_healthy
from e2e.harness.commands import run_command
from e2e.transfers.round_trip import check_round_trip, refused, sleeper
from e2e.transfers.tree import MIB

AGENT = "n1"
# More than the buffers between a node and the CLI hold.
CONTENT = os.urandom(32 * MIB)
POSTGRES = "quorate-test/postgres:1"
PGDATA = "/var/lib/postgresql/data"
CONFLICT = 7
INTERRUPTED = 9


def archive(file: str, members: dict[str, bytes]) -> Path:
    with tarfile.open(BED / file, "w") as tar:
        for name, content in members.items():
            member = tarfile.TarInfo(name)
            member.size = len(content)
            tar.addfile(member, io.BytesIO(content))
    return BED / file


def begin(*words: str | Path) -> subprocess.Popen[str]:
    """Starts a slow transfer, and returns once it has reported progress."""
    command = [*cli(), *words, "--limit-rate", "1MiB", "--progress", "plain"]
    process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)
    expect(any("transferred" in line for line in process.stderr or []), f"{words} reported no progress")
    return process


def expect_exit(process: subprocess.Popen[str], status: int) -> None:
    _, error = process.communicate(timeout=TIMEOUT)
    expect_equal(f"the exit status after '{error}'", process.returncode, status)


def expect_content(source: str) -> None:
    quorate("cp", source, BED / "fetched")
    expect((BED / "fetched").read_bytes() == CONTENT, f"{source} differs from what was imported")


def until_marked(volume: str) -> None:
    until(f"{volume} to be marked", lambda: "import has not finished" in (attempt("volume", "inspect", volume) or ""))


def check_bad_input(whole: Path) -> str:
    (BED / "dump.sql").write_text("SELECT 1;\n" * 100)
    refused("expected a tar archive", "volume", "import", "bad", "--file", BED / "dump.sql")
    token = quorate("auth", "token", "create", "submitter", "--policy", "submitter").strip()
    error = run("on", "m1", f"QUORATE_TOKEN={token}", "quorate", "volume", "import", "bad", "--file", whole, fails=True)
    expect('"import volume"' in error, f"a submitter got another error:\n{error}")
    refused("there is no volume", "volume", "inspect", "bad")

    cut = archive("cut.tar", {"first": b"1", "second": b"2"})
    os.truncate(cut, 2 * tarfile.BLOCKSIZE)
    outside = archive("outside.tar", {"first": b"1", "../outside": b"2"})
    for file, reason in ((cut, "ARCHIVE_INVALID"), (outside, "ARCHIVE_INVALID"), (whole, "space")):
        refused(reason, "volume", "import", "bad", "--file", file, "--size", "16MiB")
    until_marked("bad")
    refused("import has not finished", "volume", "export", "bad")

    quorate("volume", "import", "bad", "--file", archive("good.tar", {"kept": b"kept"}))
    refused("space", "cp", whole, "volume:bad:/kept")
    quorate("cp", "volume:bad:/", BED / "bad")
    found = {path.name: path.read_text() for path in (BED / "bad").iterdir()}
    expect_equal("the volume after the failures", found, {"kept": "kept"})
    return "bad input: a wrong, cut, escaping or oversized archive is refused, and leaves no file behind"


def check_interrupted_import(whole: Path, victim: str) -> str:
    name = f"without-{victim}"
    command = ("volume", "import", name, "--file", str(whole), "--node", AGENT)
    process = begin(*command)
    if victim == "client":
        process.kill()
        process.communicate()
    else:
        host = leader() if victim == "leader" else AGENT
        kill(host)
        expect_exit(process, INTERRUPTED)
        start(host)
        until_healthy()
    until_marked(name)

    quorate("run", "--detach", sleeper(name, name))
    until("its task to wait", lambda: "import has not finished" in str(document("ps", name)))
    quorate("stop", name, "--yes")
    quorate(*command)
    quorate("run", sleeper(name, name))
    expect_content(f"{name}[0]:/data/content")
    return f"killed {victim}: no task starts on the unfinished volume, and a second import is complete"


def check_task_waits_for_import(whole: Path) -> str:
    process = begin("volume", "import", "slow", "--file", whole, "--node", AGENT)
    quorate("run", "--detach", sleeper("early", "slow"))
    until("the task to wait", lambda: "waiting for its import" in str(document("ps", "early")))
    expect_equal("its state", document("volume", "inspect", "slow")["volume"]["state"], "VOLUME_STATE_CREATING")
    expect_exit(process, 0)
    until("the task to run", lambda: attempt("exec", "early[0]", "--", "ls", "/data"))
    expect_content("early[0]:/data/content")
    return "a task that is submitted during an import starts with its data"


def check_interrupted_export(whole: Path) -> str:
    quorate("volume", "import", "source", "--file", whole, "--node", AGENT)
    target = BED / "export.tar"
    target.write_text("previous")
    process = begin("volume", "export", "source", "--file", target)
    kill(AGENT)
    expect_exit(process, INTERRUPTED)
    expect_equal("the previous export", target.read_text(), "previous")
    start(AGENT)
    until_healthy()
    expect_content("volume:source:/content")
    return "an interrupted export fails, and spares the previous one"


def check_deletion_during_export(whole: Path) -> str:
    (BED / "nfs").mkdir()
    with (BED / "hosts" / AGENT / "var/lib/quorate/node/agent.toml").open("a") as settings:
        settings.write(f'\n[storage.nfs]\npath = "{BED}/nfs"\nshared = true\n')
    kill(AGENT)
    start(AGENT)
    until("the shared class", lambda: "nfs" in quorate("volume", "classes"))
    quorate("volume", "import", "shared", "--file", whole, "--class", "nfs")
    process = begin("volume", "export", "shared")
    quorate("volume", "rm", "shared", "--yes")
    expect_exit(process, CONFLICT)
    return "the export of a shared volume fails if the volume is deleted meanwhile"


def check_adoption() -> str:
    docker = ("on", AGENT, "docker")
    psql = ("psql", "-h", "127.0.0.1", "-U", "postgres", "-Atc")
    run(*docker, "volume", "create", "--label", "com.docker.compose.project=shop", "shop_data")
    options = f"--name old --network none --pull never -e POSTGRES_HOST_AUTH_METHOD=trust -v shop_data:{PGDATA}"
    run(*docker, "run", "--detach", *options.split(), POSTGRES)
    fill = [*docker, "exec", "old", *psql, "create table t as select generate_series(1, 10000)"]
    until("PostgreSQL to take rows", lambda: run_command(fill, TIMEOUT).succeeded)
    refused("a running container uses", "volume", "import", "--from-docker", "shop_data")
    run(*docker, "stop", "old")
    quorate("volume", "import", "--from-docker", "shop_data", "--node", "m2")

    file = BED / "compose.yaml"
    service = f"{{image: '{POSTGRES}', pull_policy: never, volumes: ['data:{PGDATA}']}}"
    file.write_text(f"name: shop\nservices: {{db: {service}}}\nvolumes: {{data: }}\n")
    quorate("compose", "-f", file, "up", "--detach")
    rows = until("the rows", lambda: attempt("exec", "shop-db[0]", "--", *psql, "select count(*) from t"))
    expect_equal("the rows", rows, "10000\n")

    quorate("compose", "-f", file, "down", "--volumes")
    refused("there is no volume", "volume", "inspect", "shop_data")
    run(*docker, "volume", "inspect", "shop_data")
    return "PostgreSQL starts on another node with the rows of a Docker volume, which stays"


def main() -> None:
    whole = archive("whole.tar", {"content": CONTENT})
    passed(check_round_trip(AGENT))
    passed(check_bad_input(whole))
    passed(check_adoption())
    passed(check_task_waits_for_import(whole))
    for victim in ("client", "agent", "leader"):
        passed(check_interrupted_import(whole, victim))
    passed(check_interrupted_export(whole))
    passed(check_deletion_during_export(whole))


if __name__ == "__main__":
    with exit_on_failure():
        main()
