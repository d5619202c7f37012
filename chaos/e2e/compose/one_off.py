"""`exec` and `run`."""

import fcntl
import hashlib
import os
import select
import signal
import struct
import subprocess
import termios
from collections.abc import Iterator
from contextlib import contextmanager

from e2e.compose.backends import COMMAND_TIMEOUT, ENVIRONMENT, execute, until
from e2e.compose.differences import Differs
from e2e.compose.project import HTTPD, Project, container, get, healthcheck, scenario, service
from e2e.harness.checks import Failure
from e2e.harness.commands import Outcome

BOTH_STREAMS = "echo out; echo err >&2; exit 7"
# More than all buffers between a container and its client hold.
LARGE_INPUT = "".join(f"{number:031}\n" for number in range(100_000))
COMPLETED = {"condition": "service_completed_successfully"}


def piped(p: Project, stdin: str, *words: str) -> Outcome:
    return execute(p.backend.command(p.name, *words), stdin)


def output(p: Project, *words: str) -> str:
    return p.compose(*words).stdout


def streams(outcome: Outcome) -> list[object]:
    """The status, all of standard output, and whether `BOTH_STREAMS` reached standard error."""
    return [outcome.status, outcome.stdout, "err" in outcome.stderr.splitlines()]


@contextmanager
def running(p: Project, *words: str) -> Iterator[subprocess.Popen[str]]:
    """A command that has printed its first line, with an open standard input."""
    command = p.backend.command(p.name, *words)
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, env=ENVIRONMENT, text=True) as process:
        try:
            assert process.stdout is not None
            if not select.select([process.stdout], [], [], COMMAND_TIMEOUT)[0] or not process.stdout.readline():
                process.kill()
                raise Failure(f"{words} printed nothing: {process.communicate()[1]}")
            yield process
        finally:
            process.kill()


def finish(process: subprocess.Popen[str], stdin: str = "") -> list[object]:
    rest, _ = process.communicate(stdin, timeout=COMMAND_TIMEOUT)
    return [process.returncode, rest]


def in_terminal(p: Project, *words: str) -> list[object]:
    """Runs a shell in a terminal of 31 by 97, and interrupts a command in it. Returns its status and its reports."""
    script = """trap 'echo "=interrupted"; exit 5' INT; echo ready; read -r line
        until stty size 2>/dev/null | grep -qv '^0'; do sleep 0.1; done
        echo "=$line $(stty size)"; echo waiting; while :; do sleep 0.2; done"""
    ours, theirs = os.openpty()
    fcntl.ioctl(theirs, termios.TIOCSWINSZ, struct.pack("HHHH", 31, 97, 0, 0))
    command = ["setsid", "--ctty", *p.backend.command(p.name, *words, "sh", "-c", script)]
    screen = ""
    with subprocess.Popen(command, stdin=theirs, stdout=theirs, stderr=theirs, env=ENVIRONMENT) as process:
        try:
            for awaited, keys in (("ready", b"typed\r"), ("waiting", b"\x03"), ("=interrupted", b"")):
                while awaited not in screen:
                    if not select.select([ours], [], [], 60)[0]:
                        raise Failure(f"the terminal does not show {awaited!r}: {screen!r}")
                    screen += os.read(ours, 4096).decode(errors="replace")
                os.write(ours, keys)
            status = process.wait(COMMAND_TIMEOUT)
            is_restored = bool(termios.tcgetattr(theirs)[3] & termios.ECHO)
        finally:
            process.kill()
            os.close(ours)
            os.close(theirs)
    return [status, [line.partition("=")[2] for line in screen.splitlines() if "=" in line], is_restored]


@scenario()
def exec_command(p: Project) -> None:
    """exec passes flags, streams, terminals and exit codes to the chosen replica."""
    p.define(
        {
            "app": service(environment={"A": "file"}, deploy={"replicas": 2}),
            "host": service(),
            "guest": container(network_mode="service:host", environment={"A": "guest"}),
            "off": service(profiles=["off"]),
        }
    )
    p.up()
    p.observe("streams", streams(p.try_compose("exec", "app", "sh", "-c", BOTH_STREAMS)))
    p.observe("flags after the service", output(p, "exec", "app", "echo", "-d", "--index", "2"))
    flags = ("-e", "A=flag", "-e", "PATH", "-e", "UNSET_HERE", "-u", "nobody", "-w", "/tmp")
    script = 'echo "$A ${UNSET_HERE-unset} $(id -u) $PWD"'
    p.observe("-e, -u and -w", output(p, "exec", "-T", *flags, "app", "/bin/sh", "-c", script))
    p.observe("input", piped(p, "a\nb", "exec", "-T", "app", "cat").stdout)
    p.observe("input with -i", piped(p, "a\nb", "exec", "-i", "app", "cat").stdout)
    p.sh("app", "touch /second", replica=2)
    p.observe("--index", [p.try_compose("exec", f"--index={n}", "app", "test", "-e", "/second").status for n in (1, 2)])
    p.observe("the default replica", p.try_compose("exec", "app", "test", "-e", "/second").status)
    p.observe("a service in another's network", output(p, "exec", "guest", "sh", "-c", "echo $A"))
    p.observe("-d", output(p, "exec", "-d", "host", "sh", "-c", "until test -e /go; do sleep 0.2; done; touch /done"))
    p.sh("host", "touch /go")
    p.wait_for("host", "test -e /done")
    capabilities = ("host", "grep", "CapEff", "/proc/self/status")
    # Inside a container, the engine may be unable to grant every capability. That shows the flag's effect too.
    privileged = p.try_compose("exec", "--privileged", *capabilities)
    p.observe("--privileged", [privileged.status, privileged.stdout != output(p, "exec", *capabilities)])
    for case in (("nope", "true"), ("off", "true"), ("--index=3", "app", "true"), ("app", "/etc/passwd")):
        p.observe(f"status of {' '.join(case)}", p.try_compose("exec", *case).status)
    p.observe("terminal", in_terminal(p, "exec", "app"))


@scenario(quick=True)
def run_streams(p: Project) -> None:
    """run passes streams, terminals, signals and exit codes, from the first byte to the last."""
    p.define({"app": service()})
    run = ("run", "--rm", "app")
    p.observe("streams", streams(p.try_compose(*run, "sh", "-c", BOTH_STREAMS)))
    p.observe("flags after the service", output(p, *run, "echo", "-d", "$HOME", "", "a  b"))
    copied = piped(p, LARGE_INPUT, "run", "--rm", "-T", "app", "cat").checked().stdout
    p.observe("a large input returns", hashlib.sha256(copied.encode()).hexdigest())
    p.observe("unread input", piped(p, LARGE_INPUT, *run, "true").status)
    p.observe("killed", p.try_compose(*run, "sh", "-c", "kill -KILL $$").status)
    for number in (signal.SIGINT, signal.SIGTERM):
        script = f"trap 'echo got; exit 9' {number.value}; echo ready; while :; do sleep 0.2; done"
        with running(p, *run, "sh", "-c", script) as process:
            process.send_signal(number)
            p.observe(number.name, finish(process))
    p.observe("terminal", in_terminal(p, *run))
    p.observe("an unknown service fails", not p.try_compose("run", "--rm", "nope", "true").succeeded)
    p.services["plain"] = service(init=False)
    p.observe("a missing program", p.try_compose("run", "--rm", "plain", "nope").status)
    p.services["plain"] = service(image="quorate-test/missing:1")
    p.observe("a missing image", p.try_compose("run", "--rm", "plain", "true").status)


@scenario()
def run_settings(p: Project) -> None:
    """run uses the service's image, volumes, secrets and configs, as changed by its flags."""
    image = p.image("entry", 'ENTRYPOINT ["echo", "entry"]', 'CMD ["default"]')
    p.write("password", "secret\n")
    p.write("site/page", "page\n")
    p.write("extra/file", "extra\n")
    mounts = ["data:/data", "./site:/site:ro", "/scratch"]
    p.define(
        {
            "app": service(volumes=mounts, secrets=["password"], configs=["setting"], environment={"A": "a", "B": "b"}),
            "tool": service(None, image=image, profiles=["tools"], command=["own"], volumes=["other:/other"]),
        },
        volumes={"data": {}, "other": {}},
        secrets={"password": {"file": "password"}},
        configs={"setting": {"content": "config\n"}},
    )
    run = ("run", "--rm")
    p.observe("the service's command", output(p, *run, "tool"))
    p.observe("a command", output(p, *run, "tool", "given"))
    p.observe("--entrypoint", output(p, *run, "--entrypoint", "echo 'a  b'", "tool"))
    p.observe("an empty --entrypoint", output(p, *run, "--entrypoint=", "tool", "echo", "plain"))
    p.compose(*run, "app", "sh", "-c", "echo before >/data/file")
    p.up()
    p.sh("app", "echo service >>/data/file; touch /scratch/file")
    files = "cat /data/file /site/page /run/secrets/password /setting; ls /scratch; echo run >>/data/file"
    p.observe("files", output(p, *run, "app", "sh", "-c", files))
    p.observe("the data outlives --rm", p.sh("app", "cat /data/file; ls /scratch"))
    p.write("vars", "A=file\nC='c c'\n")
    flags: tuple[str, ...] = ("--env-from-file=vars", "-e", "B=$flag", "-u", "nobody", "-w", "/tmp", "-l", "a=b")
    flags += ("-v", "./extra:/extra:ro", "-v", "data:/again")
    script = 'echo "$A $B $C $(id -u) $PWD"; cat /extra/file /again/file'
    p.observe("flags", output(p, *run, *flags, "app", "sh", "-c", script))


@scenario()
def run_dependencies(p: Project) -> None:
    """run starts the service's dependencies and waits for them, but not the service."""
    p.define(
        {
            "db": service(f"sleep 2; touch /ready; {HTTPD}", healthcheck=healthcheck("test -e /ready")),
            "setup": container("echo >>/log/setup", volumes=["log:/log"]),
            "app": service(
                volumes=["log:/log"], depends_on={"db": {"condition": "service_healthy"}, "setup": COMPLETED}
            ),
        },
        volumes={"log": {}},
    )
    report = ("app", "sh", "-c", f"{get('db')} 2>/dev/null; cat /log/setup 2>/dev/null | wc -l")
    p.observe("--no-deps", output(p, "run", "--rm", "--no-deps", *report))
    p.observe("the first run", output(p, "run", "--rm", *report))
    p.observe("the service runs", p.try_sh("app", "true").succeeded)
    p.sh("db", "touch /marker")
    p.observe("the second run", output(p, "run", "--rm", *report))
    p.observe("a running dependency is kept", p.holds("db", "test -e /marker"))
    p.services["db"]["environment"] = {"CHANGED": "1"}
    p.compose("run", "--rm", *report)
    p.observe("a changed one is kept", p.holds("db", "test -e /marker"), Differs("run-dependencies", True))
    p.services["setup"] = container("exit 3")
    failed = p.try_compose("run", "--rm", "app", "echo", "ran")
    p.observe("after a failed dependency", [failed.status, failed.stdout])


@scenario()
def run_beside_up(p: Project) -> None:
    """A one-off container gets no traffic, outlasts up, and is removed by down."""
    port, published = p.publish()
    own_port, own_published = p.publish()
    p.define({"web": service(HTTPD, ports=[published]), "client": service()})
    p.up()
    serve = "echo one-off >/www/index.html; httpd -p 80 -h /www; echo ready"
    with running(p, "run", "--rm", "-T", "web", "sh", "-c", f"{serve}; cat") as process:
        p.observe("by name", p.sh("client", f"for _ in $(seq 20); do {get('web')}; done | sort -u"))
        p.observe("by port", sorted({str(body) for _ in range(5) for body in p.fetch_published(port)}))
        p.update("web")
        p.up("--remove-orphans")
        p.observe("after up", finish(process, "still here"))

    name = f"{p.name}-extra"
    p.compose("run", "-d", "--name", name, "-p", own_published, "web", "sh", "-c", f"{serve}; exec sleep 1d")
    until("the published port", lambda: set(p.fetch_published(own_port)) == {"one-off"})
    p.observe("a name that is taken", p.try_compose("run", "--name", name, "web", "true").status)
    p.observe(
        "a port that is taken fails", not p.try_compose("run", "--rm", "--service-ports", "web", "true").succeeded
    )
    p.down("--remove-orphans")
    p.observe_soon("after down", lambda: set(p.fetch_published(own_port)) == {None}, True)
    with running(p, "run", "--rm", "--service-ports", "web", "sh", "-c", f"{serve}; cat") as process:
        p.observe_soon("--service-ports", lambda: set(p.fetch_published(port)) == {"one-off"}, True)
        finish(process)


@scenario()
def unset_variables(p: Project) -> None:
    """A name without a value takes that of .env or else of the file, and an unset variable names no server."""
    p.write(".env", "DOT=dotenv\n")
    p.write("vars", "LISTED=env_file\n")
    keys = {"environment": {"MODE": "file", "DOT": "file"}, "env_file": "vars", "dns": "${UNSET}"}
    p.define({"app": service("exec sleep 1d", extra_hosts=["twice=192.0.2.2,192.0.2.3"], **keys)})
    p.up()
    flags = [f"--env={name}" for name in ("MODE", "DOT", "LISTED", "UNSET")]
    script = "echo ${MODE-unset} $DOT ${LISTED-unset} ${UNSET-unset}"
    p.observe("run", output(p, "run", "--rm", *flags, "app", "sh", "-c", script))
    p.observe("exec", output(p, "exec", "--env=DOT", "app", "sh", "-c", script))
    p.observe("a host with two addresses", sorted(p.sh("app", "grep twice /etc/hosts").split()))
