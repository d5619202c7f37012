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


def quorate(*words: str | Path, stdin: str = "", fails: bool = False) -> str:
    managers = ",".join(f"{address(host)}:7420" for host in MANAGERS)
    return run("on", "m1", "quorate", "-m", managers, *words, stdin=stdin, fails=fails)


def document(*words: str) -> Any:
    return json.loads(quorate(*words, "-o", "json"))


def leader() -> str:
    return str(document("node", "ls")["meta"]["leader"])


def until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT / 2
    while not condition():
        expect(time.monotonic() < deadline, f"timed out waiting for {what}")
        time.sleep(0.2)


def spawn(host: str, log: str, *words: str | Path) -> int:
    """Starts a daemon, which the harness ends with the bed."""
    with (BED / f"{log}.log").open("a") as file:
        return subprocess.Popen(["on", host, *words], stdin=subprocess.DEVNULL, stdout=file, stderr=file).pid


def kill(host: str, how: signal.Signals = signal.SIGKILL) -> None:
    """Ends a host's node process."""
    pid = int((BED / f"{host}.pid").read_text())
    os.kill(pid, how)
    until(f"{host} to exit", lambda: not os.path.exists(f"/proc/{pid}/exe"))


def start(*hosts: str) -> None:
    """Starts node processes again, and waits until they are ready."""
    reports = [BED / "hosts" / host / "var/lib/quorate/node/health.json" for host in hosts]
    for host, report in zip(hosts, reports, strict=True):
        report.unlink(missing_ok=True)
        (BED / f"{host}.pid").write_text(str(spawn(host, host, "quorate", "node", "run")))
    until(f"{hosts} to be ready", lambda: all(path.exists() and '"ready":true' in path.read_text() for path in reports))
