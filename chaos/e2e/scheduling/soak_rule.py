"""Decides whether a series of samples is level. The examples are run by the `python` stage."""

from collections.abc import Sequence
from dataclasses import dataclass
from statistics import median

# The growth that each measure may show: a share of its early value, or an amount, whichever is more.
ALLOWANCES = {
    "memory_mib": (0.05, 2.0),
    "disk_mib": (0.05, 2.0),
    "descriptors": (0.1, 5.0),
    "threads": (0.1, 5.0),
    "async_tasks": (0.1, 10.0),
    "files": (0.25, 50.0),
    "jobs": (0.1, 5.0),
    "tasks": (0.1, 10.0),
    "containers": (0.1, 3.0),
    "processes": (0.1, 6.0),
}


@dataclass(frozen=True)
class Verdict:
    early: float
    late: float
    allowed: float

    @property
    def level(self) -> bool:
        return self.late - self.early <= self.allowed


def judge(measure: str, values: Sequence[float]) -> Verdict:
    """Compares the median of the last fifth with that of the second fifth. Histories fill during the first.

    >>> judge("memory_mib", [min(n, 30) + n % 12 for n in range(180)]).level
    True
    >>> judge("memory_mib", [100 + n * 0.06 for n in range(180)]).level
    False
    >>> judge("descriptors", [30 + n // 12 for n in range(180)]).level
    False
    """
    fifth = len(values) // 5
    assert fifth > 0, f"too few samples of {measure}: {len(values)}"
    early, late = median(values[fifth : 2 * fifth]), median(values[-fifth:])
    share, amount = ALLOWANCES[measure]
    return Verdict(early, late, max(share * early, amount))
