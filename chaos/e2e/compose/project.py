"""What scenarios are written with: a project on any backend, and definitions of services."""

import json
import re
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from e2e.compose.backends import BUSYBOX, ENVIRONMENT, WAIT, WAIT_TIMEOUT, Backend, free_port, until
from e2e.compose.differences import Differs, Result
from e2e.harness.checks import Failure
from e2e.harness.commands import Outcome

Service = dict[str, Any]

IDLE = "exec sleep 1d"
HTTPD = "exec httpd -f -p 0.0.0.0:80 -h /www"
# How long a change of health or membership may take to reach all containers.
PROPAGATION_TIMEOUT = 20
# How many of the last characters of a background command a failure shows.
SHOWN_OUTPUT = 2000
# Prints a line for each entry below the working directory: its path, a tab and a description.
DESCRIBE_TREE = """find . -mindepth 1 | while IFS= read -r path; do
    if [ -L "$path" ]; then entry="link to $(readlink "$path")"
    elif [ -f "$path" ]; then entry="file $(stat -c %a "$path") $(cat "$path")"
    else entry=$(stat -c '%F %a' "$path"); fi
    printf '%s\\t%s\\n' "${path#./}" "$entry"
done"""


def literal(text: str) -> str:
    """Protects a string of a Compose file from interpolation."""
    return text.replace("$", "$$")


def container(script: str | None = IDLE, **keys: object) -> Service:
    """A service that runs a shell script in busybox, or without one the image's command."""
    defaults: Service = {"image": BUSYBOX, "pull_policy": "never", "init": True, "stop_grace_period": "1s"}
    if script is not None:
        defaults["command"] = ["sh", "-c", literal(script)]
    return defaults | keys


def service(script: str | None = IDLE, **keys: object) -> Service:
    """A long-running `container`, whose deployments Quorate watches for one second instead of ten."""
    return container(script, **keys) | {"x-quorate": {"update": {"minHealthy": "1s"}}}


def healthcheck(script: str, retries: int = 60) -> dict[str, object]:
    return {"test": ["CMD-SHELL", literal(script)], "interval": "1s", "timeout": "5s", "retries": retries}


def get(host: str, path: str = "") -> str:
    """The command for an HTTP request. The `-T` option of Debian's busybox wget crashes."""
    return f"timeout 3 wget -qO- http://{host}/{path}"


@dataclass(frozen=True)
class Background:
    """A Compose command that is still running."""

    process: subprocess.Popen[bytes]
    log: Path

    @property
    def output(self) -> str:
        return self.log.read_text(errors="replace")

    def await_output(self, pattern: str) -> None:
        WAIT.comes_true(lambda: self.process.poll() is not None or re.search(pattern, self.output), WAIT_TIMEOUT)
        if not re.search(pattern, self.output):
            raise Failure(f"the output lacks {pattern!r}")

    def send(self, line: str) -> None:
        assert self.process.stdin
        self.process.stdin.write(f"{line}\n".encode())

    def await_exit(self) -> int:
        until("the command to exit", lambda: self.process.poll() is not None)
        return self.process.returncode

    def interrupt(self) -> None:
        self.process.send_signal(signal.SIGINT)

    def interrupt_until_exit(self) -> None:
        def has_exited() -> bool:
            self.interrupt()
            return self.process.poll() is not None

        until("Ctrl-C to end the command", has_exited)


class Project:
    """A Compose project on one backend. Its methods raise `Failure` unless they return the outcome of an attempt."""

    def __init__(self, backend: Backend, name: str, cleanup: ExitStack) -> None:
        self.backend = backend
        self.name = name
        self.cleanup = cleanup
        self.directory = backend.local_path(backend.root / name)
        self.directory.mkdir(parents=True)
        self.services: dict[str, Service] = {}
        self.top_level: dict[str, object] = {}
        self.result = Result()
        self.marks: dict[str, Differs] = {}
        self.revision = 0
        # This project and its siblings. They are purged before `cleanup` removes what they use.
        self.deployed: list[Project] = []

    # Observations

    def observe(self, name: str, value: object, mark: Differs | None = None) -> None:
        if name in self.result.values:
            raise Failure(f"two observations are named {name!r}")
        self.result.values[name] = json.loads(json.dumps(value))
        if mark:
            self.marks[name] = mark

    def observe_soon(self, name: str, probe: Callable[[], object], usual: object, mark: Differs | None = None) -> None:
        """Observes a value that takes time to propagate. `usual` is the one that Docker Compose must reach."""
        awaited = mark.value if mark and mark.applies_to(self.backend.name) else usual
        seen = []

        def has_arrived() -> bool:
            seen.append(probe())
            return seen[-1] == awaited

        arrived = WAIT.comes_true(has_arrived, PROPAGATION_TIMEOUT)
        if not arrived and self.backend.name == "compose":
            raise Failure(f"{name}: expected {usual!r}, but found {seen[-1]!r}")
        self.observe(name, seen[-1], mark)

    # The user's files

    def write(self, path: str, content: str | bytes, mode: int | None = None) -> Path:
        """Writes a file in place, as a single-file bind mount requires."""
        file = self.directory / path
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(content.encode() if isinstance(content, str) else content)
        if mode is not None:
            file.chmod(mode)
        return file

    def delete(self, path: str) -> None:
        target = self.directory / path
        if target.is_dir() and not target.is_symlink():
            shutil.rmtree(target)
        else:
            target.unlink()

    def absolute_path(self, name: str) -> Path:
        """A path outside the project's directory, as the hosts see it. It does not exist yet."""
        return self.backend.root / f"{self.name}.{name}"

    # Commands

    def define(self, services: dict[str, Service], **top_level: object) -> None:
        """Sets the Compose file, which the next command writes."""
        self.services = services
        self.top_level = top_level

    def save(self) -> None:
        self.write("compose.yaml", json.dumps({"services": self.services, **self.top_level}, indent=2))
        if self not in self.deployed:
            self.deployed.append(self)

    @contextmanager
    def background(self, *words: str, terminal: int | None = None) -> Iterator[Background]:
        """Runs a command until the block ends. Its input is a pipe, or that terminal."""
        self.save()
        command = self.backend.command(self.name, *words)
        stdin = subprocess.PIPE if terminal is None else terminal
        with (
            tempfile.NamedTemporaryFile() as log,
            subprocess.Popen(command, bufsize=0, stdin=stdin, stdout=log, stderr=log, env=ENVIRONMENT) as process,
        ):
            running = Background(process, Path(log.name))
            try:
                yield running
            except Failure as failure:
                # The traceback names the line of the scenario, so it must stay.
                failure.args = (f"{failure}\n{words[0]} printed:\n{running.output[-SHOWN_OUTPUT:]}",)
                raise
            finally:
                process.kill()

    def try_compose(self, *words: str) -> Outcome:
        self.save()
        return self.backend.compose(self.name, *words)

    def compose(self, *words: str) -> Outcome:
        return self.try_compose(*words).checked()

    def try_up(self, *flags: str) -> Outcome:
        return self.try_compose("up", "--detach", "--wait", f"--wait-timeout={WAIT_TIMEOUT}", *flags)

    def up(self, *flags: str) -> Outcome:
        return self.try_up(*flags).checked()

    def update(self, *names: str) -> Outcome:
        """Changes a variable of these services and runs `up`."""
        self.revision += 1
        for name in names:
            self.services[name].setdefault("environment", {})["REVISION"] = str(self.revision)
        return self.up()

    def down(self, *flags: str) -> None:
        self.try_compose("down", *flags).checked()

    def purge(self) -> None:
        """Removes the project with all its data."""
        self.down(*self.backend.purge_flags)

    # Containers

    def try_sh(self, name: str, script: str, replica: int = 1) -> Outcome:
        return self.backend.shell(self.name, name, replica, script)

    def sh(self, name: str, script: str, replica: int = 1) -> str:
        return self.try_sh(name, script, replica).checked().stdout.strip()

    def holds(self, name: str, script: str, replica: int = 1) -> bool:
        """Whether a script succeeds. A container that cannot be entered is a failure."""
        return self.sh(name, f"if ({script}) >/dev/null 2>&1; then echo yes; fi", replica) == "yes"

    def wait_for(self, name: str, script: str, replica: int = 1) -> None:
        """Waits until the container runs and a script succeeds in it."""
        until(f"`{script}` in {name}", lambda: self.try_sh(name, script, replica).succeeded)

    def read(self, name: str, path: str, replica: int = 1) -> str | None:
        """A file's content, or None if it does not exist."""
        content = self.sh(name, f"if [ -e '{path}' ]; then echo -n +; cat '{path}'; fi", replica)
        return content[1:] if content else None

    def tree(self, name: str, path: str) -> dict[str, str]:
        """The type, mode and content of everything in a directory. Files must have one line."""
        lines = self.sh(name, f"cd '{path}'; {DESCRIBE_TREE}").splitlines()
        return {entry: description.strip() for entry, description in sorted(line.split("\t") for line in lines)}

    def fetch(self, name: str, host: str, path: str = "") -> str | None:
        """The body of an HTTP response, or None if there is none."""
        return self.sh(name, f"{get(host, path)} || true") or None

    def resolve(self, name: str, host: str, replica: int = 1) -> list[str]:
        """The IPv4 addresses that DNS returns."""
        response = self.sh(name, f"nslookup -type=a {host}. || true", replica)
        records = response.partition("Name:")[2]
        return sorted(re.findall(r"^Address: ([\d.]+)$", records, re.MULTILINE))

    def has_ended(self, name: str) -> bool:
        return self.backend.has_ended(self.name, name)

    # Resources outside the project

    def sibling(self, suffix: str) -> "Project":
        """A second project, which is removed with this one."""
        other = Project(self.backend, f"{self.name}-{suffix}", self.cleanup)
        other.deployed = self.deployed
        return other

    def external(self, kind: str) -> dict[str, object]:
        """Creates a network or a volume, and returns its declaration."""
        # Docker looks for a name in a container's networks in alphabetical order, so this one comes last.
        name = f"zz-{self.name}"
        self.backend.manage(kind, "create", name).checked()
        self.cleanup.callback(lambda: self.backend.manage(kind, "rm", name).checked())
        return {"external": True, "name": name}

    def image(self, name: str, *instructions: str) -> str:
        """Builds an image from busybox on every host, and returns its tag."""
        tag = f"quorate-test/{self.name}:{name}"
        dockerfile = "\n".join([f"FROM {BUSYBOX}", *instructions])
        for host in self.backend.hosts:
            # The classic builder needs no plugin.
            build = ("env", "DOCKER_BUILDKIT=0", "docker", "build", "--force-rm", "--no-cache", f"--tag={tag}", "-")
            host.run(*build, stdin=dockerfile).checked()
            self.cleanup.callback(host.docker, "image", "rm", "--force", tag)
        return tag

    def publish(self) -> tuple[int, str]:
        """A free port, and the entry of `ports` that leads from it to port 80."""
        port = free_port()
        return port, f"{self.backend.publish_address}:{port}:80"

    def fetch_published(self, port: int) -> list[str | None]:
        """The response of a published port on each host."""
        request = ("curl", "--silent", "--fail", "--noproxy", "*", "--max-time", "3", f"http://127.0.0.1:{port}/")
        return [host.run(*request).stdout.strip() or None for host in self.backend.hosts]


@dataclass(frozen=True)
class Scenario:
    name: str
    run: Callable[[Project], None]
    # Part of `--quick`. It needs neither root nor an image other than busybox.
    quick: bool
    # It affects the whole cluster, or others affect it, so nothing runs beside it.
    exclusive: bool

    @property
    def topic(self) -> str:
        return self.run.__module__.rpartition(".")[2].replace("_", "-")


SCENARIOS: list[Scenario] = []


def scenario(*, quick: bool = False, exclusive: bool = False) -> Callable[[Callable[[Project], None]], None]:
    """Registers a function as a scenario."""

    def register(function: Callable[[Project], None]) -> None:
        SCENARIOS.append(Scenario(function.__name__.replace("_", "-"), function, quick, exclusive))

    return register
