"""The hosts of `chaos bed`, as its command sees them."""

import json
import os
import signal
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

BED = Path(os.environ["BED"])
HERE = Path(__file__).resolve().parent
HOSTS = sorted(path.name for path in (BED / "hosts").iterdir())
MANAGERS = [host for host in HOSTS if host.startswith("m")]
TIMEOUT = 180


def address(host: str) -> str:
    return f"10.0.0.{HOSTS.index(host) + 1}"


def expect(holds: object, failure: str) -> None:
    if not holds:
        raise SystemExit(f"✗ {failure}")


def passed(text: str) -> None:
    print(f"✓ {text}", flush=True)


def run(*words: str | Path, stdin: str = "", fails: bool = False) -> str:
    """Returns the output of a command, or the error of one that must fail."""
    done = subprocess.run(words, input=stdin, capture_output=True, text=True, timeout=TIMEOUT, check=False, cwd=BED)
    expect(bool(done.returncode) == fails, f"{words} exited with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stderr if fails else done.stdout


def cli(executable: str | Path = "quorate") -> list[str | Path]:
    """The command prefix of the CLI on m1, which knows all managers."""
    managers = ",".join(f"{address(host)}:7420" for host in MANAGERS)
    return ["on", "m1", executable, "-m", managers]


def quorate(*words: str | Path, stdin: str = "", fails: bool = False, executable: str | Path = "quorate") -> str:
    return run(*cli(executable), *words, stdin=stdin, fails=fails)


def attempt(*words: str, stdin: str = "") -> str | None:
    """The output of a CLI command, or None if it fails."""
    done = subprocess.run([*cli(), *words], input=stdin, capture_output=True, text=True, timeout=TIMEOUT, check=False)
    return None if done.returncode else done.stdout


def document(*words: str) -> Any:
    return json.loads(quorate(*words, "-o", "json"))


def leader() -> str:
    return str(document("node", "ls")["meta"]["leader"])


def self_signed(file: str, name: str) -> str:
    """Writes FILE.pem and FILE.key, and returns both."""
    options = f"-subj /CN={file} -addext subjectAltName={name} -addext basicConstraints=CA:FALSE"
    run(*f"openssl req -x509 -newkey rsa:2048 -nodes -out {file}.pem -keyout {file}.key {options}".split())
    return (BED / f"{file}.pem").read_text() + (BED / f"{file}.key").read_text()


def until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT / 2
    while not condition():
        expect(time.monotonic() < deadline, f"timed out waiting for {what}")
        time.sleep(0.2)


def until_healthy() -> None:
    """Waits until every manager follows the leader and every node is ready."""

    def healthy() -> bool:
        status = attempt("cluster", "status") or ""
        if status.count(" follower ") != len(MANAGERS) - 1:
            return False
        nodes = attempt("node", "ls", "-o", "json")
        return nodes is not None and all(node["status"].endswith("_READY") for node in json.loads(nodes)["nodes"])

    until("the cluster to be healthy", healthy)


def spawn(host: str, log: str, *words: str | Path) -> int:
    """Starts a daemon, which the harness ends with the bed."""
    with (BED / f"{log}.log").open("a") as file:
        return subprocess.Popen(["on", host, *words], stdin=subprocess.DEVNULL, stdout=file, stderr=file).pid


def has_exited(pid: int) -> bool:
    """A process keeps its locks and ports until its last thread has ended, which may be after its first."""
    try:
        return len(os.listdir(f"/proc/{pid}/task")) <= 1 and not os.path.exists(f"/proc/{pid}/exe")
    except (FileNotFoundError, ProcessLookupError):
        return True


def kill(host: str, how: signal.Signals = signal.SIGKILL) -> None:
    """Ends a host's node process."""
    pid = int((BED / f"{host}.pid").read_text())
    os.kill(pid, how)
    until(f"{host} to exit", lambda: has_exited(pid))


def start(*hosts: str, environment: dict[str, str] | None = None) -> None:
    """Starts node processes again, and waits until they are ready."""
    variables = [f"{name}={value}" for name, value in (environment or {}).items()]
    reports = [BED / "hosts" / host / "var/lib/quorate/node/health.json" for host in hosts]
    for host, report in zip(hosts, reports, strict=True):
        report.unlink(missing_ok=True)
        (BED / f"{host}.pid").write_text(str(spawn(host, host, *variables, "quorate", "node", "run")))
    until(f"{hosts} to be ready", lambda: all(path.exists() and '"ready":true' in path.read_text() for path in reports))
