"""The network and PID namespaces of a bed. Every process of the bed ends with the first one."""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from e2e.harness.checks import expect
from e2e.harness.wait import Wait

# Set for the processes in a bed's namespaces, to its directory.
INSIDE = "QUORATE_INSIDE_KERNEL_BED"
# The shell is process 1, and reaps what a power cut leaves. Without `exit` it would replace itself with the command.
UNSHARE = ("unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc", "bash", "-c", '"$@"; exit', "bed")


def this_program() -> list[str]:
    return [sys.executable, *sys.orig_argv[1:]]


def current() -> Path | None:
    """The directory of the bed that this process is in."""
    return Path(os.environ[INSIDE]) if INSIDE in os.environ else None


def run_in_temporary() -> int:
    """Runs this program again in new namespaces. A failure keeps the logs, but not the machines' disks."""
    directory = Path(tempfile.mkdtemp(prefix="quorate-kernels.", dir="/var/tmp"))
    print(f"the bed is in {directory}", flush=True)
    status = 1
    try:
        status = subprocess.call([*UNSHARE, *this_program()], env=os.environ | {INSIDE: str(directory)})
    finally:
        shutil.rmtree(directory if status == 0 else directory / "disks", ignore_errors=True)
        if status != 0:
            (directory / "quorate").unlink(missing_ok=True)
            print(f"the logs are in {directory / 'logs'}", file=sys.stderr)
    return status


def holder(directory: Path) -> int | None:
    """Process 1 of a kept bed, if that is up."""
    try:
        pid = int((directory / "holder.pid").read_text())
        variables = Path(f"/proc/{pid}/environ").read_bytes().split(b"\0")
    except (FileNotFoundError, ProcessLookupError):
        return None
    # The number may belong to another process by now.
    return pid if f"{INSIDE}={directory}".encode() in variables else None


def keep(directory: Path) -> None:
    """Creates namespaces that outlast this program."""
    directory.mkdir(parents=True)
    with (directory / "holder.log").open("w") as log:
        parent = subprocess.Popen(
            [*UNSHARE, "sleep", "infinity"],
            env=os.environ | {INSIDE: str(directory)},
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            start_new_session=True,
        )

    def children(pid: int | str) -> list[str]:
        listing = subprocess.run(["pgrep", "--parent", str(pid)], capture_output=True, text=True, check=False)
        return listing.stdout.split()

    [pid] = Wait(30).until("the namespaces", lambda: children(parent.pid))
    Wait(30).until("the bed's /proc", lambda: children(pid))
    (directory / "holder.pid").write_text(pid)


def run_in_kept(directory: Path) -> int:
    """Runs this program again in the namespaces of a kept bed."""
    pid = holder(directory)
    expect(pid, f"no bed is up in {directory}")
    enter = ["nsenter", f"--target={pid}", "--net", "--pid", "--mount", f"--wdns={Path.cwd()}"]
    return subprocess.call([*enter, *this_program()], env=os.environ | {INSIDE: str(directory)})
