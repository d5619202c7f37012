"""The commands and flags in Docker Compose's help. A unit test of the CLI checks Quorate against the recorded list."""

import os
import re

from e2e.compose.backends import execute
from e2e.harness.paths import ROOT

LISTING = ROOT / "src/quorate/commands/compose/parity.txt"
# A description that is wrapped before the name of a flag is indented further.
FLAG = re.compile(r"^  (?:-(\w), |    )--([\w-]+)( \w)?", re.MULTILINE)
COMMAND = re.compile(r"^  ([a-z][\w-]*) ", re.MULTILINE)


def help_page(*command: str) -> str:
    return execute(["docker-compose", *command, "--help"]).checked().stdout


def describe(name: str, page: str) -> str:
    """The line of a command. A flag is `[SHORT,]LONG[=]`, where `=` means that it takes a value."""
    flags = [
        (f"{short}," if short else "") + long + ("=" if value else "") for short, long, value in FLAG.findall(page)
    ]
    return f"{name}: {' '.join(flags)}"


def check_listing() -> list[str]:
    """How the list differs from the help. With QUORATE_UPDATE_RECORDING=1, it rewrites the list instead."""
    overview = help_page()
    commands = sorted(COMMAND.findall(overview.partition("Commands:")[2]))
    lines = [describe("compose", overview), *(describe(name, help_page(name)) for name in commands)]
    if os.environ.get("QUORATE_UPDATE_RECORDING"):
        LISTING.write_text("\n".join(lines) + "\n")
    differing = set(lines).symmetric_difference(LISTING.read_text().splitlines())
    stale = sorted({line.partition(":")[0] for line in differing})
    return [f"{name} is out of date: run with QUORATE_UPDATE_RECORDING=1" for name in stale]
