"""Runs scenarios under Docker Compose and Quorate, and fails on every difference that the manual does not list."""

import argparse
import json
import os
import secrets
import signal
import subprocess
import sys
import tempfile
import textwrap
import time
import traceback
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import asdict, dataclass
from pathlib import Path

from e2e.compose import (  # noqa: F401 (they register their scenarios)
    container_settings,
    daily,
    data,
    development,
    files,
    hooks,
    inspection,
    life_cycle,
    names,
    one_off,
    operations,
)
from e2e.compose.backends import PYTHON, Backend, Cluster, docker_compose, quorate_dev
from e2e.compose.differences import PAGE, Differs, Result, check_marks, compare, listed_ids, show
from e2e.compose.interface import LISTING, check_listing
from e2e.compose.project import SCENARIOS, Project, Scenario
from e2e.harness.checks import Failure
from e2e.harness.paths import ROOT

BACKENDS = ("compose", "dev", "cluster")
# What Docker Compose showed in the quick scenarios, for machines that cannot install it.
RECORDING = Path(__file__).with_name("recording.json")


@dataclass(frozen=True)
class Run:
    """The selected scenarios, and how to run them."""

    scenarios: Sequence[Scenario]
    jobs: int
    verbose: bool
    # Part of every project's name, so that runs can share an engine.
    id: str

    @property
    def needs_python_image(self) -> bool:
        return not all(scenario.quick for scenario in self.scenarios)

    def on(self, backend: Backend) -> dict[str, Project]:
        """Runs all scenarios, and returns their projects by scenario name."""
        parallel = [scenario for scenario in self.scenarios if not scenario.exclusive]
        exclusive = [scenario for scenario in self.scenarios if scenario.exclusive]
        pool = ThreadPoolExecutor(self.jobs)
        try:
            projects = list(pool.map(lambda scenario: self.play(scenario, backend), parallel))
        finally:
            pool.shutdown(cancel_futures=True)
        projects += [self.play(scenario, backend) for scenario in exclusive]
        return {scenario.name: project for scenario, project in zip(parallel + exclusive, projects, strict=True)}

    def play(self, scenario: Scenario, backend: Backend) -> Project:
        started = time.monotonic()
        cleanup = ExitStack()
        project = Project(backend, f"{scenario.name}-{self.id}", cleanup)
        result = project.result
        try:
            record_error(result, lambda: scenario.run(project))
        finally:
            for deployed in project.deployed:
                record_error(result, deployed.purge)
            record_error(result, cleanup.close)
        summary = f"{len(result.values)} observations" + (", then an error" if result.errors else "")
        lines = [f"{backend.name:<8} {scenario.name:<22} {time.monotonic() - started:5.1f} s  {summary}"]
        if self.verbose:
            lines += [f"    {name}: {show(value)}" for name, value in result.values.items()]
            lines += [textwrap.indent(error, "    ") for error in result.errors]
        print("\n".join(lines), flush=True)
        return project

    def projects_on_dev(self) -> dict[str, Project]:
        with quorate_dev(self.id, os.environ["QUORATE"]) as backend:
            return self.on(backend)

    def on_dev(self) -> dict[str, Result]:
        return {name: project.result for name, project in self.projects_on_dev().items()}

    def on_cluster(self) -> dict[str, Result]:
        """Runs this program again as the command of a test bed, and reads its results."""
        images = [f"--image={PYTHON}"] if self.needs_python_image else []
        chaos = [os.environ["CHAOS"], f"--quorate={os.environ['QUORATE']}", f"--root={ROOT}"]
        with tempfile.NamedTemporaryFile("r", prefix="quorate-compose-") as file:
            bed = [*chaos, "bed", "--managers=1", "--agents=2", *images]
            command = [sys.executable, "-B", "-P", "-m", "e2e.compose"]
            command += [f"--record-bed={file.name}", f"--jobs={self.jobs}"]
            command += ["--verbose"] if self.verbose else []
            command += [scenario.name for scenario in self.scenarios]
            with subprocess.Popen([*bed, "--", *command], stdin=subprocess.DEVNULL) as process:
                try:
                    status = process.wait()
                except KeyboardInterrupt:
                    process.send_signal(signal.SIGINT)
                    process.wait()
                    raise
            if status != 0:
                raise Failure(f"the test bed exited with {status}")
            return {name: Result(**fields) for name, fields in json.load(file).items()}

    def record_bed(self, file: Path) -> None:
        projects = self.on(Cluster(Path(os.environ["BED"])))
        file.write_text(json.dumps({name: asdict(project.result) for name, project in projects.items()}))


def record_error(result: Result, action: Callable[[], object]) -> None:
    try:
        action()
    except (Failure, OSError, LookupError, ValueError) as error:
        frames = traceback.extract_tb(error.__traceback__)
        scenario_names = {scenario.run.__name__ for scenario in SCENARIOS}
        places = [f"{Path(frame.filename).name}:{frame.lineno}" for frame in frames if frame.name in scenario_names]
        reason = str(error) if isinstance(error, Failure) else repr(error)
        result.errors.append(f"{places[0] if places else 'clean-up'}: {reason}")


def report(backend: str, scenario: str, faults: list[str]) -> int:
    for fault in faults:
        print(f"✗ {scenario} on {backend}: " + textwrap.indent(fault, "    ").lstrip(), flush=True)
    return len(faults)


def count_recorded_faults(run: Run) -> int:
    """Compares `quorate dev` with the recording, and prints each fault."""
    recording = json.loads(RECORDING.read_text())
    faults = 0
    for name, project in run.projects_on_dev().items():
        differences = compare(Result(recording[name]), project.marks, "dev", project.result)
        faults += report("dev", name, differences + project.result.errors)
    return faults


def check_recording(run: Run, reference: dict[str, Project]) -> list[str]:
    """The quick scenarios whose recording is out of date. With QUORATE_UPDATE_RECORDING=1, it rewrites them instead."""
    recording = json.loads(RECORDING.read_text())
    observed = {one.name: reference[one.name].result.values for one in run.scenarios if one.quick}
    if os.environ.get("QUORATE_UPDATE_RECORDING"):
        RECORDING.write_text(json.dumps(recording | observed, indent=2, ensure_ascii=False) + "\n")
        return []
    stale = [name for name, values in observed.items() if recording.get(name) != values]
    return [f"{name} is out of date: run it with QUORATE_UPDATE_RECORDING=1" for name in stale]


def count_faults(run: Run, backends: Sequence[str]) -> int:
    """Runs the reference and then the other backends, and prints each fault."""
    listed = listed_ids()
    faults = report("compose", LISTING.name, check_listing())
    with docker_compose(run.id) as backend:
        reference = run.on(backend)
    marks: list[Differs] = []
    for name, project in reference.items():
        faults += report("compose", name, project.result.errors + check_marks(project.result, project.marks, listed))
        marks += project.marks.values()
    faults += report("compose", RECORDING.name, check_recording(run, reference))
    if len(run.scenarios) == len(SCENARIOS):
        unused = sorted(listed - {mark.id for mark in marks})
        faults += report("compose", PAGE, [f"no scenario shows `{difference}`" for difference in unused])
    for backend_name, run_on in (("dev", run.on_dev), ("cluster", run.on_cluster)):
        if backend_name not in backends:
            continue
        for name, result in run_on().items():
            differences = compare(reference[name].result, reference[name].marks, backend_name, result)
            faults += report(backend_name, name, differences + result.errors)
    return faults


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="chaos/drill.sh compose-compare", description=__doc__)
    parser.add_argument("selected", nargs="*", metavar="SCENARIO", help="a scenario or topic (default: all)")
    parser.add_argument("--backends", help="comma-separated: compose, dev, cluster; compose always runs (default: all)")
    parser.add_argument("--quick", action="store_true", help="only the quick scenarios, by default without the cluster")
    parser.add_argument("--jobs", type=int, default=1, metavar="N", help="scenarios to run at a time (default: 1)")
    parser.add_argument("--verbose", action="store_true", help="print every observation")
    parser.add_argument("--list", action="store_true", help="describe the scenarios instead of running them")
    parser.add_argument("--recorded", action="store_true", help="with --quick: use a recording of Docker Compose")
    parser.add_argument("--needs", action="store_true", help=argparse.SUPPRESS)
    parser.add_argument("--record-bed", type=Path, help=argparse.SUPPRESS)
    arguments = parser.parse_args()

    default_backends = "compose,dev" if arguments.quick else "compose,dev,cluster"
    arguments.backends = (arguments.backends or default_backends).split(",")
    for backend in arguments.backends:
        if backend not in BACKENDS:
            parser.error(f"unknown backend {backend!r}; use compose, dev or cluster")
    known = {name for scenario in SCENARIOS for name in (scenario.name, scenario.topic)}
    for name in arguments.selected:
        if name not in known:
            parser.error(f"unknown scenario {name!r}; --list shows them")
    if arguments.recorded and (not arguments.quick or arguments.backends != ["compose", "dev"]):
        parser.error("--recorded needs --quick, and its default backends")
    if arguments.jobs < 1:
        parser.error("--jobs must be at least 1")

    def is_selected(scenario: Scenario) -> bool:
        is_named = not arguments.selected or bool({scenario.name, scenario.topic}.intersection(arguments.selected))
        return is_named and (scenario.quick or not arguments.quick)

    arguments.scenarios = list(filter(is_selected, SCENARIOS))
    if not arguments.scenarios:
        parser.error("none of these scenarios is quick")
    return arguments


def main() -> int:
    arguments = parse_arguments()
    run = Run(arguments.scenarios, arguments.jobs, arguments.verbose, secrets.token_hex(3))
    if arguments.needs:
        # What chaos/drill.sh must set up.
        if not arguments.list:
            print("needs: compose", *arguments.backends, "web registry" if run.needs_python_image else "")
        return 0
    if arguments.list:
        for scenario in run.scenarios:
            print(
                f"{scenario.topic:<19}{scenario.name:<22}{'quick' if scenario.quick else '':<6}{scenario.run.__doc__}"
            )
        return 0
    # The modes of the files that scenarios write are observed.
    os.umask(0o022)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    if arguments.record_bed:
        run.record_bed(arguments.record_bed)
        return 0
    faults = count_recorded_faults(run) if arguments.recorded else count_faults(run, arguments.backends)
    if faults:
        print(f"✗ {faults} faults")
        return 1
    compared = [backend for backend in arguments.backends if backend != "compose"]
    outcome = f"show only the listed differences on {' and '.join(compared)}" if compared else "ran, without Quorate"
    print(f"✓ {len(run.scenarios)} scenarios {outcome}")
    return 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except Failure as failure:
        sys.exit(f"error: {failure}")
    except KeyboardInterrupt:
        sys.exit(130)
