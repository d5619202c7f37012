"""`quorate port-forward`."""

import hashlib
import json
import os
import socket
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from e2e.harness.bed import BED, TIMEOUT, address, kill, run, spawn, start, until
from e2e.harness.checks import expect, expect_equal
from e2e.harness.cli import document, leader, quorate, until_healthy
from e2e.interactive.project import NODE, command
from e2e.interactive.server import DEAF_PORT, DIGEST_PORT, ECHO_PORT

MIB = 1 << 20
CONNECTIONS = 100
# The node listens here, and no task does.
NODE_PORT = 7003
LOG = BED / "port-forward.log"


@contextmanager
def forwarding(*words: str, ports: tuple[int, ...], token: str = "") -> Iterator[dict[int, tuple[str, int]]]:
    """The local address of each remote port."""
    line = command("port-forward", *words, *(f":{port}" for port in ports), "-o", "jsonl", token=token)
    with LOG.open("a") as log, subprocess.Popen(line, stdout=subprocess.PIPE, stderr=log, text=True) as process:
        try:
            assert process.stdout is not None
            addresses = {}
            for port in ports:
                report = process.stdout.readline()
                expect(report, f"port-forward has failed:\n{LOG.read_text()}")
                host, _, number = json.loads(report)["address"].rpartition(":")
                addresses[port] = (host, int(number))
            yield addresses
        finally:
            process.terminate()
    expect_equal("the status of port-forward after SIGTERM", process.returncode, 0)


def digest_matches(local: tuple[str, int], size: int) -> bool:
    data = os.urandom(size)
    with socket.create_connection(local, TIMEOUT) as connection:
        connection.sendall(data)
        connection.shutdown(socket.SHUT_WR)
        return connection.makefile().read() == hashlib.sha256(data).hexdigest()


def answers(local: tuple[str, int]) -> bool:
    try:
        return digest_matches(local, 1)
    except OSError:
        return False


def is_reset(connection: socket.socket) -> bool:
    try:
        connection.recv(1)
    except ConnectionResetError:
        return True
    return False


def fill(connection: socket.socket) -> int:
    """Sends until the connection takes no more, and returns the number of bytes."""
    connection.settimeout(3)
    sent = 0
    try:
        while sent < 256 * MIB:
            sent += connection.send(bytes(MIB))
    except TimeoutError:
        pass
    return sent


def check_connections(local: dict[int, tuple[str, int]]) -> str:
    until("the server to listen", lambda: answers(local[DIGEST_PORT]))
    stuck = [socket.create_connection(local[DEAF_PORT]) for _ in range(6)]
    with ThreadPoolExecutor(len(stuck)) as pool:
        taken = max(pool.map(fill, stuck))
    expect(taken < 32 * MIB, f"a server that does not read has taken {taken} bytes")
    expect(digest_matches(local[DIGEST_PORT], 16 * MIB), "an upload beside stuck connections was damaged")
    idle = [socket.create_connection(local[ECHO_PORT], TIMEOUT) for _ in range(CONNECTIONS)]
    for number, connection in enumerate(idle):
        connection.sendall(bytes([number]))
    expect_equal("the echoes", [connection.recv(1)[0] for connection in idle], list(range(CONNECTIONS)))
    for connection in stuck + idle:
        connection.close()
    return f"{CONNECTIONS} connections, a half-close and 16 MiB pass beside 6 that stall after {taken // MIB} MiB"


def check_failures(local: dict[int, tuple[str, int]]) -> str:
    with socket.create_connection(local[NODE_PORT], TIMEOUT) as connection:
        expect(is_reset(connection), "a port on which only the node listens was reached")
    with socket.create_connection(local[ECHO_PORT], TIMEOUT) as connection:
        connection.sendall(b"a")
        expect_equal("the echo", connection.recv(1), b"a")
        victim = leader()
        kill(victim)
        expect(is_reset(connection), "a broken connection ended as if it were complete")
    until("a connection through the new leader", lambda: answers(local[DIGEST_PORT]))
    start(victim)
    until_healthy()
    quorate("job", "restart", "shop-db")
    until("a connection to the new task", lambda: answers(local[DIGEST_PORT]))
    return "the node's port is not reached; a leader kill resets connections; new ones follow the leader and the task"


def check_forwarding() -> Iterator[str]:
    spawn(
        NODE,
        "node-server",
        "python3",
        "-m",
        "http.server",
        "--bind=127.0.0.1",
        f"--directory={BED}/none",
        str(NODE_PORT),
    )
    until("the node to listen", lambda: f":{NODE_PORT}" in run("on", NODE, "ss", "-ltn"))
    ports = (DIGEST_PORT, ECHO_PORT, DEAF_PORT, NODE_PORT)
    with forwarding("shop-db", "--address", address("m1"), ports=ports) as local:
        until("the server to listen", lambda: answers(local[DIGEST_PORT]))
        yield check_failures(local)
        yield check_connections(local)


def check_access() -> str:
    error = run(*command("port-forward", "shop-host", f":{NODE_PORT}"), fails=True)
    expect("shares the network of node" in error, f"a task on the node's network got another error:\n{error}")
    submitter = quorate("auth", "token", "create", "submitter", "--policy", "submitter").strip()
    error = run(*command("port-forward", "shop-db", ":7000", token=submitter), fails=True)
    expect('"forward task"' in error, f"a submitter got another error:\n{error}")

    policy = {"name": "tunnel", "rules": [{"verbs": ["read", "forward"], "resources": ["task"]}]}
    quorate("auth", "policy", "apply", "-", stdin=json.dumps(policy))
    token = quorate("auth", "token", "create", "analyst", "--policy", "tunnel").strip()
    run(*command("exec", "shop-db", "true", token=token), fails=True)
    with forwarding("shop-db[0]", ports=(DIGEST_PORT,), token=token) as local:
        expect_equal("the default address", local[DIGEST_PORT][0], "127.0.0.1")
    with forwarding("shop-db", "--address", address("m1"), ports=(DIGEST_PORT,), token=token) as local:
        expect(answers(local[DIGEST_PORT]), "the permission to forward is not enough")

        def audited() -> list[str]:
            events = document("audit")["events"]
            own = [one for one in events if "analyst" in one["user"] and one["action"] == "ForwardPort"]
            return sorted(f"{one['result']} {one['detail']}" for one in own)

        until("the audit events", lambda: audited() == ["AUDIT_RESULT_OK port 7000", "AUDIT_RESULT_STARTED port 7000"])
    return "forwarding needs its own permission and nothing more, is audited, and refuses a task on the node's network"
