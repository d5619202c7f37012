"""The comparison's plan, and its results as rows."""

from collections.abc import Iterator
from dataclasses import dataclass
from statistics import median
from typing import Any

ROWS = {
    "failover": "Leader SIGKILL to next write",
    "failover-frozen": "Leader freeze or power loss to next write",
    "submissions": "Job submissions, {} clients",
    "start": "{} containers, submit to serving",
    "node-death": "Node death to replacement serving",
    "power-loss": "Leader and address lose power, to served again",
}
NAMES = {
    "quorate": "Quorate",
    "quorate-no-overlay": "Quorate, no overlay",
    "engine": "Bare engine",
    "nomad": "Nomad",
    "swarm": "Swarm",
}
# These take part only in the row `start`.
BASELINES = ("quorate-no-overlay", "engine")


@dataclass(frozen=True)
class Plan:
    rows: list[str]
    rounds: int
    containers: list[int]
    clients: int
    jobs: int


@dataclass(frozen=True)
class Row:
    title: str
    # Whether the samples are per second. Otherwise they are seconds.
    is_rate: bool
    samples: dict[str, list[float]]

    def format(self, value: float) -> str:
        if self.is_rate:
            return f"{value:,.0f}/s"
        return f"{value * 1000:.0f} ms" if value < 1 else f"{value:.1f} s"

    def comparison(self, system: str) -> str:
        if system == "quorate" or "quorate" not in self.samples:
            return ""
        ours, theirs = median(self.samples["quorate"]), median(self.samples[system])
        speed = ours / theirs if self.is_rate else theirs / ours
        return f"Quorate is {speed:.2f}× faster" if speed >= 1 else f"Quorate is {1 / speed:.2f}× slower"


def rows(results: Any) -> Iterator[Row]:
    measured = {name: results["systems"][name]["samples"] for name in NAMES if name in results["systems"]}
    keys = dict.fromkeys(key for samples in measured.values() for key in samples)
    for key in sorted(keys, key=lambda key: list(ROWS).index(key.partition("/")[0])):
        kind, _, size = key.partition("/")
        samples = {name: own[key] for name, own in measured.items() if key in own}
        yield Row(ROWS[kind].format(size), kind == "submissions", samples)


def table(results: Any) -> Iterator[str]:
    for row in rows(results):
        yield f"\n{row.title}: median (range)"
        for system, values in row.samples.items():
            spread = f"({row.format(min(values))} to {row.format(max(values))})"
            yield f"  {NAMES[system]:20}{row.format(median(values)):>9}  {spread:24}{row.comparison(system)}".rstrip()
