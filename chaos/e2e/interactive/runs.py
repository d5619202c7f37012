"""`quorate compose run` while its client, a manager or the agent fails."""

import hashlib
import os
import signal
import subprocess
import time
from concurrent.futures import Future, ThreadPoolExecutor
from typing import IO

from e2e.harness.bed import BED, TIMEOUT, kill, run, start, until
from e2e.harness.checks import expect, expect_equal
from e2e.harness.cli import attempt, leader, quorate, until_healthy
from e2e.interactive.project import NODE, compose

PIECE = 256 << 10


def begin(name: str, script: str, *flags: str) -> subprocess.Popen[bytes]:
    """Returns once the script has started."""
    line = compose("run", "--name", name, *flags, "app", "sh", "-c", f"echo; {script}")
    pipe = subprocess.PIPE
    process = subprocess.Popen(line, stdin=pipe, stdout=pipe, stderr=pipe)
    assert process.stdout is not None
    if not os.read(process.stdout.fileno(), 1):
        expect(False, f"{name} did not start: {process.communicate()[1].decode()}")
    return process


def has_container(job: str) -> bool:
    return bool(run("on", NODE, "docker", "ps", "--all", "--quiet", f"--filter=label=quorate.job={job}").strip())


def is_gone(job: str) -> bool:
    jobs = attempt("job", "ls", "-q")
    return jobs is not None and job not in jobs and not has_container(job)


def expect_removed(job: str, complaint: str) -> None:
    """The job must be gone already. Its node deletes the stopped container only after that."""
    expect(job not in quorate("job", "ls", "-q"), complaint)
    until(f"the container of {job} to be deleted", lambda: not has_container(job))


def check_manager_failures() -> str:
    """Data flows in both directions while the leader is killed, and then while its successor is frozen."""
    process = begin("copy", "cat; exit 3", "--rm")
    assert process.stdin is not None and process.stdout is not None
    stdin = process.stdin
    sent = hashlib.sha256()

    def send_until(fault: Future[None]) -> None:
        while not fault.done():
            piece = os.urandom(PIECE)
            stdin.write(piece)
            sent.update(piece)
        fault.result()

    def kill_leader() -> None:
        victim = leader()
        kill(victim)
        start(victim)
        until_healthy()

    def freeze_leader() -> None:
        victim = leader()
        pid = int((BED / f"{victim}.pid").read_text())
        os.kill(pid, signal.SIGSTOP)
        try:
            # More than any buffer holds, so the client must have moved on to the new leader.
            goal = progress[0] + 8 * (1 << 20)
            until("the stream to resume", lambda: progress[0] > goal)
        finally:
            os.kill(pid, signal.SIGCONT)
        until_healthy()

    progress = [0]

    def receive(stdout: IO[bytes]) -> str:
        received = hashlib.sha256()
        while piece := stdout.read(PIECE):
            received.update(piece)
            progress[0] += len(piece)
        return received.hexdigest()

    with ThreadPoolExecutor(2) as pool:
        try:
            received = pool.submit(receive, process.stdout)
            send_until(pool.submit(kill_leader))
            send_until(pool.submit(freeze_leader))
            stdin.close()
            expect_equal("the exit status", process.wait(TIMEOUT), 3)
        finally:
            process.kill()
    expect_equal("the digest of the output", received.result(), sent.hexdigest())
    expect_removed("copy", "--rm has returned before the job was removed")
    return f"{progress[0] >> 20} MiB pass through a command unchanged while one leader is killed and one frozen"


def check_lost_clients() -> str:
    # A command that sees the end of its input would take a part of it for the whole.
    script = "echo kept >/data/$0; cat; touch /data/saw-the-end; sleep 1d"
    killed = begin("killed", script, "--rm")
    silent = begin("silent", script, "--rm")
    unwatched = begin("unwatched", "sleep 1d")
    watched = begin("watched", "cat", "--rm")
    try:
        began = time.monotonic()
        killed.kill()
        unwatched.kill()
        # To the cluster, this is a lost network: the connection stays open, and nothing arrives.
        silent.send_signal(signal.SIGSTOP)
        victim = leader()
        kill(victim)
        until("the jobs of lost clients to be removed", lambda: is_gone("killed") and is_gone("silent"))
        took = time.monotonic() - began
        start(victim)
        output, _ = watched.communicate(b"still here", TIMEOUT)
        expect_equal("the command whose client stayed", (watched.returncode, output), (0, b"still here"))
        expect_equal("the volume", run(*compose("exec", "app", "ls", "/data")), "sh\n")
        quorate("exec", "unwatched", "true")
    finally:
        for process in (killed, silent, unwatched, watched):
            process.kill()
            process.wait()
    until_healthy()
    return (
        f"killed and silent --rm clients lose their tasks {took:.0f} s after a leader kill; the rest and the data stay"
    )


def check_agent_restart() -> str:
    process = begin("survivor", "until test -e /data/go; do echo tick; sleep 0.2; done; echo done", "--rm")
    try:
        kill(NODE)
        start(NODE)
        until("the agent to take commands", lambda: attempt("exec", "shop-app", "touch", "/data/go") is not None)
        _, error = process.communicate(timeout=TIMEOUT)
    finally:
        process.kill()
    expect(b"exited with 0, but some of its input or output may have been lost" in error, error.decode())
    expect_equal("the exit status", process.returncode, 1)
    return "a command outlives its agent, and its client reports the gap instead of a success"


def check_permissions() -> str:
    token = quorate("auth", "token", "create", "ci", "--policy", "submitter").strip()
    error = run(*compose("run", "--name=denied", "app", "touch", "/data/denied", token=token), fails=True)
    expect('"exec task"' in error, f"a submitter got another error:\n{error}")
    expect_removed("denied", "the job of a refused client stays")
    expect_equal(
        "the output of -d", run(*compose("run", "-d", "--rm", "--name=ci", "app", "true", token=token)), "ci\n"
    )
    until("a detached --rm job to be removed", lambda: not has_container("ci"))
    expect("denied" not in run(*compose("exec", "app", "ls", "/data")), "the command of a refused client has run")
    operator = quorate("auth", "token", "create", "operator", "--policy", "operator").strip()
    error = run(*compose("exec", "--privileged", "app", "true", token=operator), fails=True)
    expect('"use host-privileged"' in error, f"an operator got another error:\n{error}")
    return "attaching needs the permission to exec, and --privileged that for privileged containers"
