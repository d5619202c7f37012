"""The comparison's plan, and its results as rows."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from statistics import median
from typing import Any

ROWS = ("failover", "failover-frozen", "submissions", "start", "node-death", "power-loss", "idle")
# The title and unit of each kind of sample.
MEASURES = {
    "failover": ("Leader SIGKILL to next write", "s"),
    "failover-frozen": ("Leader freeze or power loss to next write", "s"),
    "node-death": ("Node death to replacement serving", "s"),
    "power-loss": ("Leader and address lose power, to served again", "s"),
    "idle-memory": ("Idle memory per machine, {} services", "MiB"),
    "idle-cpu": ("Idle CPU per machine, {} services (% of a core)", "%"),
    "start": ("{} containers, submit to serving", "s"),
    "submissions": ("Job submissions, {} clients", "/s"),
}
RELEASED = "quorate-released"
NAMES = {
    "quorate": "Quorate",
    RELEASED: "Quorate, last release",
    "quorate-no-overlay": "Quorate, no overlay",
    "engine": "Bare engine",
    "nomad": "Nomad",
    "swarm": "Swarm",
}
# The systems that are not peers, and the rows in which they take part.
BASELINES = {
    "quorate-no-overlay": ("start",),
    "engine": ("start", "idle"),
    RELEASED: ROWS,
}
# A row is flagged if it costs more than this many times the last release's.
MAX_REGRESSION = 1.1


@dataclass(frozen=True)
class Plan:
    rows: list[str]
    rounds: int
    containers: list[int]
    clients: int
    jobs: int
    services: int
    idle_seconds: int
    engine: str


@dataclass(frozen=True)
class Sample:
    # A key of MEASURES, followed by `/SIZE` if its title has one.
    key: str
    value: float
    # The resources that each program used.
    usage: dict[str, float] = field(default_factory=dict)


@dataclass(frozen=True)
class Row:
    title: str
    unit: str
    samples: dict[str, list[float]]
    # The median of the engine's part of each system's samples, where that is measured.
    engine_shares: dict[str, float]

    @property
    def is_rate(self) -> bool:
        return self.unit == "/s"

    def format(self, value: float) -> str:
        if self.is_rate:
            return f"{value:,.0f}/s"
        if self.unit == "MiB":
            return f"{value:,.0f} MiB"
        if self.unit == "%":
            return f"{value:.2f}%"
        return f"{value * 1000:.0f} ms" if value < 1 else f"{value:.1f} s"

    def comparison(self, system: str) -> str:
        if system == "quorate" or "quorate" not in self.samples:
            return ""
        ours = median(self.samples["quorate"])
        theirs = median(self.samples[system])
        if not ours or not theirs:
            return ""
        cost = theirs / ours if self.is_rate else ours / theirs
        flag = f"  ✗ over {MAX_REGRESSION}×" if system == RELEASED and cost > MAX_REGRESSION else ""
        if self.engine_shares:
            return f"Quorate uses {cost:.2f}× as much{flag}"
        return f"Quorate is {1 / cost:.2f}× faster" if cost <= 1 else f"Quorate is {cost:.2f}× slower{flag}"


def rows(results: Any) -> Iterator[Row]:
    systems = {name: results["systems"][name] for name in NAMES if name in results["systems"]}
    keys = dict.fromkeys(key for system in systems.values() for key in system["samples"])
    for key in sorted(keys, key=lambda key: list(MEASURES).index(key.partition("/")[0])):
        kind, _, size = key.partition("/")
        title, unit = MEASURES[kind]
        samples = {name: system["samples"][key] for name, system in systems.items() if key in system["samples"]}
        shares = {}
        if kind.startswith("idle-"):
            shares = {name: median(usage["engine"] for usage in systems[name]["usage"][key]) for name in samples}
        yield Row(title.format(size), unit, samples, shares)


def engines(results: Any) -> str:
    used = (system["engine"] for system in results["systems"].values())
    return "; ".join(sorted({f"Docker {one['version']} with the {one['store']} image store" for one in used}))


def table(results: Any) -> Iterator[str]:
    yield f"\n{engines(results)}"
    for row in rows(results):
        yield f"\n{row.title}: median (range)"
        for system, values in row.samples.items():
            spread = f"({row.format(min(values))} to {row.format(max(values))})"
            share = f"engine {row.format(row.engine_shares[system]):10}" if row.engine_shares else ""
            figures = f"{row.format(median(values)):>9}  {spread:24}{share}"
            yield f"  {NAMES[system]:22}{figures}{row.comparison(system)}".rstrip()
