"""Compares Quorate with Nomad, Docker Swarm and the bare engine. See docs/internals/peer-benchmarks.md."""

import argparse
import json
import os
import platform
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Collection
from dataclasses import asdict, fields, replace
from pathlib import Path
from typing import Any

from e2e.harness.paths import ROOT
from e2e.peers.chart import draw
from e2e.peers.results import BASELINES, NAMES, RELEASED, ROWS, Plan, table

# The command prefix that gives a test bed each engine.
ENGINES = {
    "docker28": [str(ROOT / "chaos/e2e/machines/with_engine.sh"), "--bed", "docker28", "containerd"],
    "installed": [],
}
SEPARATE_WORKERS = ["--dedicated", "--agents", "3"]
MANAGERS_AS_WORKERS = ["--agents", "0"]


def among(choices: Collection[str]) -> Callable[[str], list[str]]:
    def parse(text: str) -> list[str]:
        names = [name.strip().lower() for name in text.split(",")]
        if unknown := [name for name in names if name not in choices]:
            raise argparse.ArgumentTypeError(f"unknown name {unknown[0]!r}; choose from {', '.join(choices)}")
        return list(dict.fromkeys(names))

    return parse


def count(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def counts(text: str) -> list[int]:
    return sorted({count(one) for one in text.split(",")})


def rows_of(system: str, rows: list[str]) -> list[str]:
    return [row for row in rows if row in BASELINES.get(system, ROWS)]


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        "chaos/drill.sh peers", description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter
    )
    parser.add_argument("--rows", type=among(ROWS), default=",".join(ROWS), help="what to measure")
    systems = ",".join(name for name in NAMES if name != RELEASED)
    parser.add_argument("--systems", type=among(NAMES), default=systems, help="what to run, in this order")
    parser.add_argument("--released", action="store_true", help=f"first run the last release, as {RELEASED}")
    parser.add_argument(
        "--engine", choices=ENGINES, default="docker28", help="Docker 28 with the containerd store, or this machine's"
    )
    parser.add_argument("--rounds", type=count, default=3, help="rounds of each row")
    parser.add_argument("--containers", type=counts, default="5,50", help="sizes of the row `start`")
    parser.add_argument("--clients", type=count, default=64, help="clients that submit at once")
    parser.add_argument("--jobs", type=count, default=2000, help="submissions per round")
    parser.add_argument("--services", type=count, default=20, help="services of the row `idle`")
    parser.add_argument("--idle-seconds", type=count, default=60, help="length of its warm-up and of each round")
    output = Path(os.environ["TARGET"], "bench/peers.json")
    parser.add_argument("--output", type=Path, default=output, help="the results; the chart is written beside them")
    parser.add_argument("--list", action="store_true", help="only print the systems that would run")
    options = parser.parse_args()
    if options.released and RELEASED not in options.systems:
        options.systems.insert(0, RELEASED)
    options.systems = [name for name in options.systems if rows_of(name, options.rows)]
    if not options.systems:
        parser.error("these systems take part in none of these rows")
    return options


def machine() -> dict[str, object]:
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    return {
        "cpu": model[1] if model else platform.machine(),
        "cores": os.cpu_count(),
        "kernel": platform.release(),
        "load_before": round(os.getloadavg()[0], 2),
    }


def measure(system: str, plan: Plan) -> Any:
    """Measures every row of one system. Returns None if it fails."""
    beds: list[tuple[Plan, list[str]]] = []
    if rows := [row for row in plan.rows if row not in ("power-loss", "idle")]:
        beds.append((replace(plan, rows=rows), SEPARATE_WORKERS))
    if "power-loss" in plan.rows:
        # A round leaves one host dead.
        beds += [(replace(plan, rows=["power-loss"]), MANAGERS_AS_WORKERS)] * plan.rounds
    if "idle" in plan.rows:
        beds.append((replace(plan, rows=["idle"]), MANAGERS_AS_WORKERS))
    samples: dict[str, list[float]] = {}
    usage: dict[str, list[dict[str, float]]] = {}
    for part, hosts in beds:
        result = measure_in_bed(system, part, hosts)
        if result is None:
            return None
        for sample in result["samples"]:
            samples.setdefault(sample["key"], []).append(round(sample["value"], 4))
            if sample["usage"]:
                usage.setdefault(sample["key"], []).append(sample["usage"])
    return result | {"samples": samples, "usage": usage}


def measure_in_bed(system: str, plan: Plan, hosts: list[str]) -> Any:
    """Runs one system on fresh hosts. Returns None if it fails."""
    # Settings in the caller's environment would change Quorate's defaults.
    environment = {name: value for name, value in os.environ.items() if not name.startswith("QUORATE_")} | {
        "QUORATE_AGENT_PRESSURE__DISK_USED_PERCENT": "100",
        "QUORATE_AGENT_PRESSURE__DISK_FREE": "0B",
    }
    if machines := os.environ.get("QUORATE_MACHINES"):
        environment["QUORATE_MACHINES"] = machines
    executable = os.environ["RELEASED" if system == RELEASED else "QUORATE"]
    bed = [*ENGINES[plan.engine], os.environ["CHAOS"], "--quorate", executable, "bed", "--empty", *hosts]
    with tempfile.NamedTemporaryFile() as file:
        script = [sys.executable, "-B", "-P", "-m", "e2e.peers.measure", system, json.dumps(asdict(plan)), file.name]
        done = subprocess.run([*bed, "--", *script], env=environment, check=False)
        return None if done.returncode else json.load(file)


def main() -> None:
    options = arguments()
    if options.list:
        print(*options.systems)
        return
    # The first use builds the engine.
    if subprocess.run([*ENGINES[options.engine], "true"], check=False).returncode:
        raise SystemExit("error: cannot set up Docker 28; --engine installed uses this machine's engine")
    plan = Plan(**{field.name: getattr(options, field.name) for field in fields(Plan)})
    results: Any = {"date": time.strftime("%F"), "machine": machine(), "plan": asdict(plan), "systems": {}}
    options.output.parent.mkdir(parents=True, exist_ok=True)
    for system in options.systems:
        print(f"\n{NAMES[system]}", flush=True)
        began = time.monotonic()
        if result := measure(system, replace(plan, rows=rows_of(system, plan.rows))):
            results["systems"][system] = result | {"seconds": round(time.monotonic() - began)}
            options.output.write_text(json.dumps(results, indent=2) + "\n")
            options.output.with_suffix(".svg").write_text(draw(results))
    if results["systems"]:
        print(*table(results), f"\nResults: {options.output}", sep="\n")
    if failed := [system for system in options.systems if system not in results["systems"]]:
        raise SystemExit(f"error: no results for {', '.join(failed)}; see the output above")


if __name__ == "__main__":
    main()
