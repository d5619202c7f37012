"""When the Docker engines were asked to start containers."""

import re
import time
from datetime import datetime

from e2e.harness.kernels.machine import Machine

START_REQUEST = re.compile(r'^time="([^"]+)".*POST.*/containers/([^/\s]+)/start\b', re.MULTILINE)


def start_requests(machine: Machine, since: float) -> list[tuple[float, str]]:
    """The time of each request after `since`, both by `time.monotonic()`, and the ID or name of its container."""
    clock_offset = float(machine.run("echo $EPOCHREALTIME")) - time.monotonic()
    found = START_REQUEST.findall(machine.log("docker").read_text(errors="replace"))
    requests = [(datetime.fromisoformat(stamp).timestamp() - clock_offset, container) for stamp, container in found]
    return [(at, container) for at, container in requests if at > since]


def starts_of(machine: Machine, job: str, since: float) -> list[float]:
    """The times of the requests for those containers of a job that still exist."""
    listing = f"docker ps --all --no-trunc --filter label=quorate.job={job} --format '{{{{.ID}}}} {{{{.Names}}}}'"
    containers = machine.run(listing).split()
    return [at for at, container in start_requests(machine, since) if container in containers]
