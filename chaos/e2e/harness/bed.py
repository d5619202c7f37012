"""The hosts of `chaos bed`, as its command sees them."""

import atexit
import os
import signal
import subprocess
from pathlib import Path

from e2e.harness.checks import expect
from e2e.harness.commands import run_command
from e2e.harness.wait import Wait

BED = Path(os.environ["BED"])
HOSTS = sorted(path.name for path in (BED / "hosts").iterdir())
MANAGERS = [host for host in HOSTS if host.startswith("m")]
# The address of the drill itself, which no fault of a host affects.
OUTSIDE = "10.0.0.254"
TIMEOUT = 180

until = Wait(TIMEOUT / 2).until


def address(host: str) -> str:
    return f"10.0.0.{HOSTS.index(host) + 1}"


def run(*words: str | Path, stdin: str = "", fails: bool = False) -> str:
    """Returns the output of a command, or the error of one that must fail."""
    done = run_command(words, TIMEOUT, stdin=stdin, directory=BED)
    expect(done.succeeded != fails, f"{done.command} exited with {done.status}:\n{done.output}")
    return done.stderr if fails else done.stdout


def self_signed(file: str, name: str) -> str:
    """Writes FILE.pem and FILE.key, and returns both."""
    options = f"-subj /CN={file} -addext subjectAltName={name} -addext basicConstraints=CA:FALSE"
    run(*f"openssl req -x509 -newkey rsa:2048 -nodes -out {file}.pem -keyout {file}.key {options}".split())
    return (BED / f"{file}.pem").read_text() + (BED / f"{file}.key").read_text()


def spawn(host: str, log: str, *words: str | Path) -> int:
    """Starts a daemon, which the harness ends with the bed."""
    with (BED / f"{log}.log").open("a") as file:
        return subprocess.Popen(["on", host, *words], stdin=subprocess.DEVNULL, stdout=file, stderr=file).pid


def spawn_outside(log: str, *words: str | Path) -> subprocess.Popen[bytes]:
    """Starts a daemon on none of the hosts. It ends with the drill."""
    with (BED / f"{log}.log").open("a") as file:
        process = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=file, stderr=file)
    atexit.register(process.kill)
    return process


def enroll(host: str, *words: str, executable: str = "quorate") -> None:
    """Runs `cluster init` or `cluster join` on a host of an empty bed, and waits until its node is ready."""
    pid = spawn(host, host, executable, "cluster", *words, "--foreground", "--advertise", address(host))
    (BED / f"{host}.pid").write_text(str(pid))
    until(f"{host} to be ready", lambda: " is ready as " in (BED / f"{host}.log").read_text())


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
