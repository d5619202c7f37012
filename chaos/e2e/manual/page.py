"""What a page of the manual asks its reader to do, and whether a command printed what the page shows."""

import re
from collections.abc import Iterator
from dataclasses import dataclass

BLOCK = re.compile(r"^```(console|diff)\n(.*?)^```$|^<!-- drill: (.*?) -->$", re.MULTILINE | re.DOTALL)
# What differs from run to run. Counts do not.
VARYING = {
    "DURATION": r"\b(\d+(\.\d+)? ?(ms|s|m|h))+\b",
    "MACHINE": r"\bm[123]\b",
    "ID": r"\b[0-9a-f]{8,}\b",
}


@dataclass(frozen=True)
class Command:
    line: str
    shown: str

    @property
    def status(self) -> int:
        stated = re.search(r"# exits with (\d+)", self.line)
        return int(stated[1]) if stated else 0

    @property
    def starts_dev(self) -> bool:
        """Whether it is `quorate dev`, which the reader leaves running."""
        return self.line.split("#")[0].split()[:2] == ["quorate", "dev"]

    def deviation(self, status: int, printed: str) -> str | None:
        r"""How a run differs from the page, if it does.

        >>> Command("a", "b\n").deviation(0, "b") is None
        True
        >>> Command("a", "b\n").deviation(1, "b")
        '`a` exited with 1, not 0'
        >>> Command("a", "b\n").deviation(0, "c")
        '`a` did not print these lines of the page:\nb'
        """
        if status != self.status:
            return f"`{self.line}` exited with {status}, not {self.status}"
        if missing := missing_lines(self.shown, printed):
            return "\n".join([f"`{self.line}` did not print these lines of the page:", *missing])
        return None


@dataclass(frozen=True)
class Edit:
    """A change to the Compose file."""

    old: str
    new: str


@dataclass(frozen=True)
class Action:
    """Something that the page asks for in words, and names in a comment."""

    name: str


def sections(markdown: str) -> dict[str, str]:
    """The text below each second-level heading, by its anchor."""
    parts = (part.partition("\n") for part in markdown.split("\n## ")[1:])
    return {heading.lower().replace(" ", "-"): text for heading, _, text in parts}


def instructions(markdown: str) -> Iterator[Command | Edit | Action]:
    r"""The commands of `console` blocks, the `diff` blocks and the comments for the drill, in order.

    >>> list(instructions("```console\n$ a\nb\n```\n```diff\n c\n+d\n```\n<!-- drill: e -->"))
    [Command(line='a', shown='b\n'), Edit(old='c\n', new='c\nd\n'), Action(name='e')]
    """
    for language, body, action in BLOCK.findall(markdown):
        if language == "console":
            for entry in re.split(r"(?m)^\$ ", body)[1:]:
                line, _, shown = entry.partition("\n")
                yield Command(line, shown)
        elif language == "diff":
            lines = body.splitlines(keepends=True)
            old = "".join(line[1:] for line in lines if not line.startswith("+"))
            new = "".join(line[1:] for line in lines if not line.startswith("-"))
            yield Edit(old, new)
        else:
            yield Action(action)


def normalized(line: str) -> str:
    for name, pattern in VARYING.items():
        line = re.sub(pattern, name, line)
    return " ".join(line.split())


def missing_lines(shown: str, printed: str) -> list[str]:
    r"""The shown lines that were not printed. `…` stands for any text. Rows may change places, as tasks do.

    >>> missing_lines("m1  back in 31s\n…\nkey: …\nvisitor 2", "key: x\nm3 back in 1m2s\nvisitor 1")
    ['visitor 2']
    >>> missing_lines("m1 ready\nm2 ready", "m1 ready\nm2 down")
    ['m2 ready']
    """
    unmatched = [normalized(line) for line in printed.splitlines()]
    missing = []
    for line in (line for line in shown.splitlines() if line.strip(" …")):
        pattern = ".*".join(map(re.escape, normalized(line).split("…")))
        if found := next((candidate for candidate in unmatched if re.fullmatch(pattern, candidate)), None):
            unmatched.remove(found)
        else:
            missing.append(line)
    return missing
