"""Reads stages.toml, and decides which stages a run has and which of them may start."""

import os
import tomllib
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

TABLE = Path(__file__).with_name("stages.toml")
GROUPS = ("check", "fast", "full")
LANES = ("main", "side", "idle", "last")
# The stage that builds each kind of `programs`.
BUILDS = {"debug": "build", "release": "release", "none": None}


class UsageError(Exception):
    """The command line or the table is wrong."""


@dataclass(frozen=True)
class Stage:
    """A row of the table, whose first lines describe the fields."""

    name: str
    run: str = ""
    options: str = ""
    needs: Sequence[str] = ()
    env: Mapping[str, str] = field(default_factory=dict)
    programs: str = "release"
    groups: Sequence[str] = ("full",)
    requires: Sequence[str] = ()
    after: Sequence[str] = ()
    root: bool = False
    minutes: int = 20
    lane: str = "main"

    def requirements(self) -> list[str]:
        """The stages without which it cannot run."""
        build = BUILDS[self.programs]
        has_prebuilt_programs = self.programs == "release" and bool(os.environ.get("QUORATE"))
        if build is None or has_prebuilt_programs:
            return list(self.requires)
        return [build, *self.requires]

    def uses_engine(self) -> bool:
        """Whether it needs this machine's Docker engine."""
        return any(need in ("docker", "bed", "machines") for need in self.needs)


def load() -> dict[str, Stage]:
    """The stages by name, in the table's order."""
    rows = tomllib.loads(TABLE.read_text())
    table = {name: Stage(name, **row) for name, row in rows.items()}
    for stage in table.values():
        unknown = {*stage.requires, *stage.after} - table.keys()
        unknown |= set(stage.groups) - set(GROUPS)
        unknown |= {stage.lane} - set(LANES)
        unknown |= {stage.programs} - BUILDS.keys()
        if unknown:
            raise UsageError(f"{TABLE}: [{stage.name}] names what does not exist: {', '.join(sorted(unknown))}")
    return table


def select(table: Mapping[str, Stage], names: Iterable[str]) -> list[Stage]:
    """The named stages and groups and what they require, in the table's order.

    >>> rows = [Stage("a", programs="none", groups=[]), Stage("b", programs="none", requires=["a"], groups=["fast"])]
    >>> table = {row.name: row for row in rows}
    >>> [stage.name for stage in select(table, ["fast", "b"])]
    ['a', 'b']
    >>> select(table, ["c"])  # doctest: +IGNORE_EXCEPTION_DETAIL
    Traceback (most recent call last):
    UsageError: unknown stage 'c'
    """
    pending: list[str] = []
    for name in names:
        if name in GROUPS:
            pending += [stage.name for stage in table.values() if name in stage.groups]
        elif name in table:
            pending.append(name)
        else:
            raise UsageError(f"unknown stage '{name}'; use {', '.join(GROUPS)} or any of: {' '.join(table)}")
    selected: set[str] = set()
    while pending:
        name = pending.pop()
        if name not in selected:
            selected.add(name)
            pending += table[name].requirements()
    return [stage for stage in table.values() if stage.name in selected]


def remaining(table: Mapping[str, Stage], names: Iterable[str], passed: Collection[str]) -> list[Stage]:
    """The named stages that have not passed. What they require runs again, so that a build picks up a fix.

    >>> rows = [Stage("a", programs="none"), Stage("b", programs="none"), Stage("c", programs="none", requires=["a"])]
    >>> table = {row.name: row for row in rows}
    >>> [stage.name for stage in remaining(table, table, passed=["a", "b"])]
    ['a', 'c']
    >>> remaining(table, table, passed=["a", "b", "c"])
    []
    """
    return select(table, (name for name in names if name not in passed))


def next_to_start(waiting: Sequence[Stage], running: Collection[Stage]) -> Stage | None:
    """The first waiting stage whose lane is free, and whose predecessors have ended.

    >>> build = Stage("build", programs="none")
    >>> tests = Stage("tests", programs="none", requires=["build"], lane="side")
    >>> lint = Stage("lint", programs="none", lane="side")
    >>> speed = Stage("speed", programs="none", lane="last")
    >>> next_to_start([speed, tests, lint], [build]).name
    'lint'
    >>> next_to_start([tests], [lint]) is None and next_to_start([speed], [lint]) is None
    True
    >>> next_to_start([speed], []).name
    'speed'
    """
    unfinished = [*waiting, *running]
    unfinished_names = {stage.name for stage in unfinished}
    busy_lanes = {stage.lane for stage in running}
    only_last_is_left = all(stage.lane == "last" for stage in unfinished)
    for stage in waiting:
        has_predecessor = not unfinished_names.isdisjoint([*stage.requirements(), *stage.after])
        waits_for_quiet = stage.lane == "last" and not only_last_is_left
        if stage.lane not in busy_lanes and not has_predecessor and not waits_for_quiet:
            return stage
    return None
