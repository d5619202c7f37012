"""What a task or an outside client observes. A probe that cannot run fails, rather than report an absence."""

import re
from http.client import HTTPConnection, HTTPException

from e2e.harness.bed import TIMEOUT, address
from e2e.harness.checks import expect
from e2e.harness.commands import Outcome, run_command
from e2e.harness.tasks import Task
from e2e.overlay.workload import PORT

# The kernels complete a handshake without the server's program, so a busy machine needs no longer.
CONNECT_SECONDS = 2
REQUEST_SECONDS = 10
GATEWAY_PORT = 80


def shell(task: Task, script: str) -> Outcome:
    """Runs a script with the task's network and files."""
    return run_command([*task.enter, "/bin/env", "PATH=/bin", "sh", "-ec", script], TIMEOUT)


def resolve(task: Task, name: str) -> list[str]:
    """The addresses that the task's name server gives for a name."""
    done = shell(task, f"nslookup -type=a {name}")
    expect(re.search("Server:|timed out", done.output), f"nslookup did not run:\n{done.output}")
    return re.findall(r"^Name:.*\nAddress: (\S+)", done.stdout, re.MULTILINE)


def connects(task: Task, target: str) -> bool:
    done = shell(task, f"nc -w {CONNECT_SECONDS} {target} {PORT} -e true")
    was_blocked = re.search("nc: (timed out|can't connect)", done.stderr)
    expect(done.succeeded or was_blocked, f"nc did not try to connect:\n{done.output}")
    return done.succeeded


def fetch(task: Task, target: str) -> str:
    """The page at a name or an address, or an empty string."""
    return shell(task, f"timeout {REQUEST_SECONDS} wget -qO- http://{target}:{PORT}/").stdout.strip()


def ask_gateway(host: str, name: str) -> tuple[int, str] | None:
    """The status and body of the response from a host's gateway, if there is one."""
    connection = HTTPConnection(address(host), GATEWAY_PORT, timeout=REQUEST_SECONDS)
    try:
        connection.request("GET", "/", headers={"host": name})
        response = connection.getresponse()
        return response.status, response.read().decode().strip()
    except (OSError, HTTPException):
        return None
    finally:
        connection.close()
