"""Observations, and their comparison with the manual's list of intended differences."""

import json
import re
from dataclasses import dataclass, field
from typing import Any

from e2e.harness.paths import ROOT

PAGE = "docs/reference/compose.md"
HEADING = "\n## Differences from Docker Compose\n"


@dataclass(frozen=True)
class Differs:
    """Marks an observation with a row of the manual, and the value that Quorate must give."""

    id: str
    value: object
    # `quorate dev` must then give Docker Compose's value.
    cluster_only: bool = False

    def applies_to(self, backend: str) -> bool:
        return backend == "cluster" or (backend == "dev" and not self.cluster_only)


@dataclass
class Result:
    """One scenario on one backend. The values are JSON, because they leave the test bed in a file."""

    values: dict[str, Any] = field(default_factory=dict)
    errors: list[str] = field(default_factory=list)


def listed_ids() -> set[str]:
    # The page's tables of keys have rows of the same form.
    section = (ROOT / PAGE).read_text().split(HEADING)[1].split("\n## ")[0]
    return set(re.findall(r"^\| `([a-z-]+)` \|", section, re.MULTILINE))


def check_marks(reference: Result, marks: dict[str, Differs], listed: set[str]) -> list[str]:
    """The faults of a scenario's marks, which show without running Quorate."""
    faults = []
    for name, mark in marks.items():
        if mark.id not in listed:
            faults.append(f"{name}: {PAGE} has no difference `{mark.id}`")
        if reference.values[name] == mark.value:
            faults.append(f"{name}: `{mark.id}` does not occur: Docker Compose also gives {show(mark.value)}")
    return faults


def compare(reference: Result, marks: dict[str, Differs], backend: str, result: Result) -> list[str]:
    """The differences that are not intended."""
    faults = []
    for name, expected in reference.values.items():
        if name not in result.values:
            # After an error, the later observations are bound to be missing.
            if not result.errors:
                faults.append(f"{name}: not observed")
            continue
        actual = result.values[name]
        mark = marks.get(name)
        if mark is None or not mark.applies_to(backend):
            if actual != expected:
                faults.append(f"{name}: {contrast(expected, actual)}")
        elif actual == expected:
            faults.append(f"{name}: `{mark.id}` does not occur: Quorate also gives {show(actual)}")
        elif actual != mark.value:
            faults.append(f"{name}: `{mark.id}` requires {show(mark.value)}, but Quorate gives {show(actual)}")
    if not reference.errors:
        faults += [f"{name}: not observed under Docker Compose" for name in result.values.keys() - reference.values]
    return faults


def contrast(expected: object, actual: object) -> str:
    """Describes two values. Of mappings, it shows only the entries that differ."""
    if isinstance(expected, dict) and isinstance(actual, dict):
        differing = sorted(key for key in expected.keys() | actual.keys() if expected.get(key) != actual.get(key))
        expected, actual = ({key: side.get(key) for key in differing} for side in (expected, actual))
    return f"Docker Compose gives {show(expected)}, Quorate {show(actual)}"


def show(value: object) -> str:
    return json.dumps(value, ensure_ascii=False)
