"""Removing directories that may hold mounts."""

import json
import shutil
from pathlib import Path

from e2e.harness.checks import Failure
from e2e.harness.commands import run_command

LIST_MOUNTS = ["findmnt", "--list", "--json", "--output", "TARGET"]


def mount_points() -> list[Path]:
    listing = json.loads(run_command(LIST_MOUNTS, seconds=60).checked().stdout)
    return [Path(mount["target"]) for mount in listing["filesystems"]]


def remove_tree(directory: Path) -> None:
    """Fails if something is mounted in the directory, because `shutil.rmtree` would delete the mounted files."""
    resolved = directory.resolve()
    for mount_point in mount_points():
        if mount_point.is_relative_to(resolved):
            raise Failure(f"cannot remove {directory}: {mount_point} is still mounted; unmount it and run this again")
    shutil.rmtree(directory)
