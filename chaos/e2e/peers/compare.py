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
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

from e2e.peers.chart import draw
from e2e.peers.results import BASELINES, NAMES, ROWS, Plan, table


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


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        "chaos/drill.sh peers", description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter
    )
    parser.add_argument("--rows", type=among(ROWS), default=",".join(ROWS), help="what to measure")
    parser.add_argument("--systems", type=among(NAMES), default=",".join(NAMES), help="what to run, in this order")
    parser.add_argument("--rounds", type=count, default=3, help="rounds of each row")
    parser.add_argument("--containers", type=counts, default="5,50", help="sizes of the row `start`")
    parser.add_argument("--clients", type=count, default=64, help="clients that submit at once")
    parser.add_argument("--jobs", type=count, default=2000, help="submissions per round")
    output = Path(os.environ["TARGET"], "bench/peers.json")
    parser.add_argument("--output", type=Path, default=output, help="the results; the chart is written beside them")
    parser.add_argument("--list", action="store_true", help="only print the systems that would run")
    options = parser.parse_args()
    options.systems = [name for name in options.systems if "start" in options.rows or name not in BASELINES]
    if not options.systems:
        parser.error("these systems take part only in the row `start`")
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
    if rows := [row for row in plan.rows if row != "power-loss"]:
        beds.append((replace(plan, rows=rows), ["--dedicated", "--agents", "3"]))
    if "power-loss" in plan.rows:
        # Its three managers run the tasks, and a round leaves one of them dead.
        beds += [(replace(plan, rows=["power-loss"]), ["--agents", "0"])] * plan.rounds
    samples: dict[str, list[float]] = {}
    for part, hosts in beds:
        result = measure_in_bed(system, part, hosts)
        if result is None:
            return None
        for row, values in result["samples"].items():
            samples.setdefault(row, []).extend(values)
    return result | {"samples": samples}


def measure_in_bed(system: str, plan: Plan, hosts: list[str]) -> Any:
    """Runs one system on fresh hosts. Returns None if it fails."""
    # Settings in the caller's environment would change Quorate's defaults.
    environment = {name: value for name, value in os.environ.items() if not name.startswith("QUORATE_")} | {
        "QUORATE_AGENT_PRESSURE__DISK_USED_PERCENT": "100",
        "QUORATE_AGENT_PRESSURE__DISK_FREE": "0B",
    }
    bed = [os.environ["CHAOS"], "--quorate", os.environ["QUORATE"], "bed", "--empty", *hosts]
    with tempfile.NamedTemporaryFile() as file:
        script = [sys.executable, "-B", "-P", "-m", "e2e.peers.measure", system, json.dumps(asdict(plan)), file.name]
        done = subprocess.run([*bed, "--", *script], env=environment, check=False)
        return None if done.returncode else json.load(file)


def main() -> None:
    options = arguments()
    if options.list:
        print(*options.systems)
        return
    plan = Plan(options.rows, options.rounds, options.containers, options.clients, options.jobs)
    results: Any = {"date": time.strftime("%F"), "machine": machine(), "plan": asdict(plan), "systems": {}}
    options.output.parent.mkdir(parents=True, exist_ok=True)
    for system in options.systems:
        print(f"\n{NAMES[system]}", flush=True)
        began = time.monotonic()
        if result := measure(system, replace(plan, rows=["start"]) if system in BASELINES else plan):
            results["systems"][system] = result | {"seconds": round(time.monotonic() - began)}
            options.output.write_text(json.dumps(results, indent=2) + "\n")
            options.output.with_suffix(".svg").write_text(draw(results))
    if results["systems"]:
        print(*table(results), f"\nResults: {options.output}", sep="\n")
    if failed := [system for system in options.systems if system not in results["systems"]]:
        raise SystemExit(f"error: no results for {', '.join(failed)}; see the output above")


if __name__ == "__main__":
    main()
