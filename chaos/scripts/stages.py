"""Runs rows of stages.toml, for test.sh and drill.sh.

stages.py test STAGE|GROUP…         runs them in their lanes
    KEEP_GOING=1 goes on after a failure, SERIAL=1 runs one at a time, and RESUME=1 leaves out those that have passed
stages.py uses-engine STAGE|GROUP…  prints yes or no
stages.py drill NAME [OPTION…]      runs what it requires, and then becomes it
"""

import contextlib
import dataclasses
import os
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import NoReturn

from passes import Passes, describe_checkout
from table import Stage, UsageError, load, next_to_start, remaining, select

ROOT = Path(__file__).resolve().parents[2]
LOGS = Path(os.environ.get("CARGO_TARGET_DIR") or ROOT / "target").absolute() / "logs"
# How long a stage has to clean up after a signal.
GRACE_SECONDS = 30
SHOWN_LOG_LINES = 100
RESUME_HINT = "to go on without the stages that passed, repeat the command with RESUME=1"


def say(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def is_on(variable: str) -> bool:
    value = os.environ.get(variable, "")
    if value not in ("", "0", "1"):
        raise UsageError(f"invalid {variable}={value}; use 1 or 0")
    return value == "1"


def command_of(stage: Stage, options: Sequence[str]) -> list[str]:
    variables = [f"{name}={value}" for name, value in stage.env.items()]
    set_up = "\n".join(f"need_{need}" for need in stage.needs)
    return ["env", *variables, str(ROOT / "chaos/scripts/stage.sh"), stage.programs, set_up, stage.run, *options]


def yield_processor() -> None:
    """Gives this process and its children the lowest priority."""
    os.setsid()
    os.nice(19)
    # Where Linux groups processes by session, niceness only counts inside the group. Elsewhere this file is missing.
    with contextlib.suppress(OSError):
        Path("/proc/self/autogroup").write_text("19")


class Running:
    """A stage's process group."""

    def __init__(self, stage: Stage, shows_output: bool) -> None:
        self.stage = stage
        self.log = None if shows_output else LOGS / f"{stage.name}.log"
        self.started = time.monotonic()
        say(f"── {stage.name}" + (f" (log: {self.log})" if self.log else ""))
        LOGS.mkdir(parents=True, exist_ok=True)
        with self.log.open("wb") if self.log else contextlib.nullcontext() as output:
            self.process = subprocess.Popen(
                command_of(stage, shlex.split(stage.options)),
                cwd=ROOT,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                preexec_fn=yield_processor if stage.lane == "idle" else os.setpgrp,  # noqa: PLW1509 (no threads)
            )

    def seconds(self) -> int:
        return round(time.monotonic() - self.started)

    def outcome(self) -> str | None:
        """`passed`, or how it failed. None while it runs."""
        status = self.process.poll()
        if status is not None:
            return "passed" if status == 0 else f"failed with exit status {status}"
        if self.seconds() > self.stage.minutes * 60:
            return f"failed to end within {self.stage.minutes} minutes"
        return None

    def send(self, number: int) -> bool:
        """Signals its processes, and returns whether there are any."""
        # A leader that nobody has waited for would still count.
        self.process.poll()
        try:
            os.killpg(self.process.pid, number)
        except (ProcessLookupError, PermissionError):
            return False
        return True

    def show_log(self) -> None:
        if self.log:
            lines = self.log.read_text(errors="replace").splitlines()
            say("\n".join([f"── the end of {self.log}:", *lines[-SHOWN_LOG_LINES:]]))


def stop(stages: Sequence[Running]) -> None:
    """Interrupts them as Ctrl-C would. What is left after the grace period, or after another Ctrl-C, is killed."""
    deadline = time.monotonic() + GRACE_SECONDS
    try:
        for running in stages:
            running.send(signal.SIGINT)
        while time.monotonic() < deadline and any(running.send(0) for running in stages):
            time.sleep(0.1)
    finally:
        for running in stages:
            running.send(signal.SIGKILL)


class Run:
    """The stages of one command, on their way from waiting to ended."""

    def __init__(self, stages: Sequence[Stage], passes: Passes) -> None:
        self.passes = passes
        self.is_serial = is_on("SERIAL") or len({stage.lane for stage in stages}) == 1
        self.keeps_going = is_on("KEEP_GOING")
        self.waiting = list(stages)
        self.running: list[Running] = []
        self.failed: list[str] = []
        self.report: list[str] = []

    def complete(self) -> None:
        """Returns when every stage has ended, or at the first failure."""
        # A stage that this run does not reach must not count as passed when the run is resumed.
        self.passes.forget(stage.name for stage in self.waiting)
        try:
            while (self.waiting or self.running) and (self.keeps_going or not self.failed):
                self.start_stages()
                time.sleep(0.1)
                self.collect_stages()
        finally:
            stop(self.running)

    def start_stages(self) -> None:
        while not (self.is_serial and self.running):
            stage = next_to_start(self.waiting, [running.stage for running in self.running])
            if stage is None:
                break
            self.waiting.remove(stage)
            missing = [name for name in stage.requirements() if name in self.failed]
            if missing:
                self.record(stage, 0, f"not run, because it requires {missing[0]}")
            else:
                self.running.append(Running(stage, shows_output=self.is_serial or stage.lane in ("main", "last")))
        if self.waiting and not self.running:
            raise UsageError(f"these stages wait for each other: {' '.join(stage.name for stage in self.waiting)}")

    def collect_stages(self) -> None:
        for running in list(self.running):
            outcome = running.outcome()
            if outcome is None:
                continue
            seconds = running.seconds()
            if outcome != "passed":
                stop([running])
                running.show_log()
            self.running.remove(running)
            self.record(running.stage, seconds, outcome)

    def record(self, stage: Stage, seconds: int, outcome: str) -> None:
        say(f"── {stage.name}: {outcome} ({seconds} s)")
        self.report.append(f"{seconds:5} s  {stage.lane:4}  {stage.name}: {outcome}")
        if outcome == "passed":
            self.passes.record(stage.name, seconds)
        else:
            self.failed.append(stage.name)


def test(names: Sequence[str]) -> int:
    """Runs the stages, and returns the exit status."""
    started = time.monotonic()
    table = load()
    selected = select(table, names)
    may_leave_out = os.geteuid() != 0 and list(names) == ["fast"]
    left_out = [stage for stage in selected if stage.root and may_leave_out]
    wanted = [stage.name for stage in selected if stage not in left_out]
    passes = Passes(LOGS / "passed", describe_checkout(ROOT))
    earlier = passes.earlier(wanted) if is_on("RESUME") else {}
    stages = remaining(table, wanted, earlier)
    not_repeated = [f"      -  {name}: {result}" for name, result in earlier.items() if table[name] not in stages]
    run = Run(stages, passes)
    try:
        run.complete()
    except KeyboardInterrupt:
        say("\n" + "\n".join([*not_repeated, *run.report, f"interrupted; {RESUME_HINT}"]))
        raise
    say("\n" + "\n".join([*not_repeated, *run.report]))
    for stage in left_out:
        say(f"note: the stage {stage.name} needs root and was left out; as root, run: make test STAGES={stage.name}")
    if run.failed:
        say(f"error: not every stage passed: {' '.join(run.failed)}")
        say(RESUME_HINT)
        return 1
    resumed = f", {len(not_repeated)} of them in earlier runs" if not_repeated else ""
    say(f"all stages passed{resumed} ({round(time.monotonic() - started)} s)")
    return 0


def drill(name: str, options: Sequence[str]) -> NoReturn:
    """Replaces this process, so that the drill has the terminal and no time limit."""
    table = load()
    if name not in table:
        raise UsageError(f"unknown drill '{name}'; use any of: {' '.join(table)}")
    stage = table[name]
    # Only a release build can be replaced, but by hand a drill of the gate may try any executable.
    if stage.programs == "debug" and os.environ.get("QUORATE"):
        stage = dataclasses.replace(stage, programs="release")
    only_asks = not {"-h", "--help", "--list"}.isdisjoint(options)
    needs_harness_to_answer = "run_chaos" in stage.run or "in_bed" in stage.run
    requirements = stage.requirements() if needs_harness_to_answer or not only_asks else []
    for required in select(table, requirements):
        status = subprocess.run(command_of(required, []), cwd=ROOT, stdout=sys.stderr, check=False).returncode
        if status != 0:
            sys.exit(status)
    # Python ignores these two, and the drill would inherit that.
    for number in (signal.SIGPIPE, signal.SIGXFSZ):
        signal.signal(number, signal.SIG_DFL)
    os.execvp("env", command_of(stage, options))


def main(arguments: Sequence[str]) -> int:
    # The stages are in other process groups, so each way of ending must reach them through this process.
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        is_ignored = signal.getsignal(number) == signal.SIG_IGN
        # `nohup` must keep working. A shell ignores SIGINT in its background jobs, but `stop` relies on it.
        if not (is_ignored and number == signal.SIGHUP):
            signal.signal(number, signal.default_int_handler)
    match arguments:
        case ["test", *names]:
            return test(names)
        case ["uses-engine", *names]:
            print("yes" if any(stage.uses_engine() for stage in select(load(), names)) else "no")
            return 0
        case ["drill", name, *options]:
            drill(name, options)
        case _:
            raise UsageError(__doc__)


if __name__ == "__main__":
    try:
        sys.exit(main(sys.argv[1:]))
    except UsageError as error:
        sys.exit(f"error: {error}")
    except KeyboardInterrupt:
        sys.exit(130)
