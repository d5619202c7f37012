"""Quorate processes on loopback, with a private home directory."""

import json
import os
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from e2e.harness.wait import Wait

# Tolerates a busy machine, and leaves its firewall and routes alone.
SETTINGS = {
    "QUORATE_NETWORK": "off",
    "QUORATE_MANAGER_RAFT__HEARTBEAT": "200ms",
    "QUORATE_MANAGER_RAFT__ELECTION_TIMEOUT": "1s,2s",
    "QUORATE_MANAGER_API__DRAIN_DELAY": "0s",
    "QUORATE_MANAGER_NODES__LEASE": "10s",
    "QUORATE_AGENT_RUNTIMES": "process,fake",
    "QUORATE_AGENT_PRESSURE__DISK_USED_PERCENT": "100",
    "QUORATE_AGENT_PRESSURE__DISK_FREE": "1MiB",
    "QUORATE_AGENT_PRESSURE__MEMORY_AVAILABLE_PERCENT": "0",
}
LISTENERS = ("api", "agents", "raft", "admin")


until = Wait(60).until


class Cluster:
    def __init__(self, quorate: Path, home: Path) -> None:
        self.quorate = quorate.resolve()
        self.home = home
        self.env = {"PATH": os.environ["PATH"], "HOME": str(home), **SETTINGS}
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.ports: dict[tuple[str, str], socket.socket] = {}

    def port(self, name: str, listener: str) -> int:
        """A bound socket that never listens reserves the port, and still lets a daemon listen on it."""
        if (name, listener) not in self.ports:
            reserved = self.ports[name, listener] = socket.socket()
            reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            reserved.bind(("127.0.0.1", 0))
        return int(self.ports[name, listener].getsockname()[1])

    def address(self, name: str, listener: str = "api") -> str:
        return f"127.0.0.1:{self.port(name, listener)}"

    def words(self, line: str) -> list[str]:
        return line.split()

    def attempt(self, line: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        command = [str(self.quorate), *self.words(line)]
        return subprocess.run(
            command, input=stdin, env=self.env, cwd=self.home, text=True, capture_output=True, timeout=320, check=False
        )

    def run(self, line: str, stdin: str = "") -> str:
        done = self.attempt(line, stdin)
        assert done.returncode == 0, f"quorate {line}: {done.stderr}"
        return done.stdout.strip()

    def json(self, line: str) -> Any:
        return json.loads(self.run(f"{line} -o json"))

    def submit(self, name: str, flags: str = "", **fields: object) -> None:
        self.run(f"run - {flags}", json.dumps({"apiVersion": "quorate/v1", "name": name, "runtime": "fake", **fields}))

    def spawn(self, name: str, line: str) -> None:
        with (self.home / f"{name}.out").open("w") as out, (self.home / f"{name}.log").open("a") as log:
            self.processes[name] = subprocess.Popen(
                [self.quorate, *line.split()],
                env=self.env,
                cwd=self.home,
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=log,
            )

    def start(self, name: str, line: str) -> Any:
        """Starts a command that stays in the foreground, and returns its report."""
        self.spawn(name, f"{line} -o jsonl")
        out = self.home / f"{name}.out"
        process = self.processes[name]
        until(name, lambda: out.read_text().endswith("\n") or process.poll() is not None)
        assert process.poll() is None, f"{name} exited"
        return json.loads(out.read_text())

    def join_address(self) -> str:
        return self.address("m1", "agents")

    def add_node(self, name: str, role: str, flags: str) -> None:
        """Runs `cluster init` for m1, and `cluster join` for the others."""
        flags += f" --foreground --name {name} --data-dir {name} --advertise 127.0.0.1"
        flags += "".join(f" --set manager.{key}.listen={self.address(name, key)}" for key in LISTENERS)
        flags += f" --set agent.admin.listen={self.address(name, 'agent')}"
        if name == "m1":
            self.start(name, f"cluster init {flags}")
        else:
            token = self.run(f"cluster token create --role {role} -q")
            self.start(name, f"cluster join --token {token} {self.join_address()} {flags}")

    def leader(self) -> str:
        return str(self.json("job ls")["meta"]["leader"])

    def kill(self, name: str) -> None:
        process = self.processes.pop(name)
        process.kill()
        process.wait()

    def restart(self, name: str) -> None:
        self.spawn(name, f"node run --data-dir {name}")


@contextmanager
def temporary(quorate: Path) -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory(prefix="quorate-ui.", ignore_cleanup_errors=True) as home:
        cluster = Cluster(quorate, Path(home))
        try:
            yield cluster
        except Exception:
            for log in sorted(cluster.home.glob("*.log")):
                print(f"--- {log.name}", *log.read_text().splitlines()[-3:], sep="\n", file=sys.stderr)
            raise
        finally:
            for name in list(cluster.processes):
                cluster.kill(name)
