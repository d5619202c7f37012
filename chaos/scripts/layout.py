"""Checks the layout of the repository: import cycles, unused dependencies, tests that never run and dead links.

Usage: python3 chaos/scripts/layout.py

It reads text and compiles nothing, so it covers every feature and target at once and takes seconds.
"""

import os
import re
import subprocess
import sys
import tomllib
from collections import Counter, deque
from collections.abc import Iterator
from functools import cache
from itertools import pairwise
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import unquote

# The crates whose top-level modules must import each other in one direction only.
LAYERED_CRATES = ("src/manager", "src/agent", "src/runtime", "src/daemon", "src/daemon-shared", "src/quorate", "chaos")

# Dependencies that only the output of a build script names, by crate directory.
USED_BY_GENERATED_CODE = {
    "src/proto": {"pbjson", "pbjson-types"},
    "chaos": {"tonic-prost"},
}

PACKAGE_SCRIPT = Path("config/package/build.sh")

# Pages for contributors, who read them in a checkout.
INTERNALS = Path("docs/internals")


@cache
def read(file: Path) -> str:
    return file.read_text(encoding="utf-8", errors="replace")


def line_at(text: str, offset: int) -> int:
    return text.count("\n", 0, offset) + 1


def normalized(path: Path) -> Path:
    return Path(os.path.normpath(path))


def repository_files() -> list[Path]:
    """The files that are tracked, or would be after `git add`."""
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    try:
        names = subprocess.run(command, capture_output=True, check=True, text=True).stdout.split("\0")
    except (OSError, subprocess.CalledProcessError):
        # A source archive has no index.
        names = []
        for directory, children, files in os.walk("."):
            children[:] = [child for child in children if child not in (".git", "target", "node_modules")]
            names += [os.path.join(directory, file) for file in files]
    return sorted({Path(name) for name in names if os.path.isfile(name)})


# Reading Rust

NOT_CODE = re.compile(
    r"""//[^\n]*
      | /\*.*?\*/
      | \b[bc]?r(\#*)".*?"\1
      | "(?:[^"\\]|\\.)*"
      | '(?:[^'\\]|\\.[^']*)'""",
    re.VERBOSE | re.DOTALL,
)
TEST_ONLY = re.compile(r"#\[cfg\((?:test|all\((?:[^()]*,\s*)?test\b[^\]]*\))\)\]")
ITEM = re.compile(r"\s*(?:#\[[^\]]*\]\s*)*(?:pub\b(?:\([^)]*\))?\s*)?(?:async|const|enum|fn|impl|struct|trait|type)\b")
USE = re.compile(r"\buse\s+([^;]+);")
PATH = re.compile(r"(?<!\w)\w+(?:::\w+)+")
MODULE = re.compile(r"\bmod\s+(\w+)\s*([;{])")
PATH_ATTRIBUTE = re.compile(r'#\[path\s*=\s*"([^"]+)"\]\s*(?:pub\S*\s+)?mod\s+(\w+)')

RustPath = tuple[str, ...]


def blank(text: str) -> str:
    """Spaces in place of the text, so that offsets and line numbers stay as they were."""
    return "\n".join(" " * len(line) for line in text.split("\n"))


def code_only(source: str) -> str:
    """Blanks comments, strings and characters.

    >>> code_only('''f::<'a>("a // b", '"', r#"c"d"#) // e''').split()
    ["f::<'a>(", ',', ',', ')']
    """
    return NOT_CODE.sub(lambda found: blank(found[0]), source)


def end_of_item(code: str, start: int) -> int:
    """The offset after the item, statement or field that begins at `start`."""
    # A comma ends a field or a match arm, but an item can have commas in its generics.
    terminators = ";" if ITEM.match(code, start) else ";,"
    depth = 0
    for offset in range(start, len(code)):
        character = code[offset]
        depth += (character in "([{") - (character in ")]}")
        if depth < 0:
            return offset
        if depth == 0 and character in terminators + "}":
            return offset + 1
    return len(code)


def without_tests(code: str) -> str:
    """Blanks what `#[cfg(test)]` applies to.

    >>> without_tests("#[cfg(test)] impl<A, B> T { fn f() {} } #[cfg(all(test, unix))] mod t; mod a;").split()
    ['mod', 'a;']
    >>> without_tests("S { #[cfg(test)] a: A, b: B, #[cfg(test)] c: C }").split()
    ['S', '{', 'b:', 'B,', '}']
    >>> "mod a;" in without_tests("#[cfg(any(test, unix))] mod a;")
    True
    """
    while found := TEST_ONLY.search(code):
        end = end_of_item(code, found.end())
        code = code[: found.start()] + blank(code[found.start() : end]) + code[end:]
    return code


def use_tree(tree: str) -> Iterator[tuple[RustPath, str]]:
    """The paths in a `use` declaration, each with the name that it binds.

    >>> list(use_tree("a::{self, b::{C as D, *}, e,}"))
    [(('a',), 'a'), (('a', 'b', 'C'), 'D'), (('a', 'b', '*'), '*'), (('a', 'e'), 'e')]
    """
    prefixes: list[RustPath] = [()]
    path: RustPath = ()
    alias = ""
    for token in re.findall(r"\bas\s+\w+|\w+|[*{},]", tree + ","):
        if token == "{":
            prefixes.append(path)
        elif token in ("}", ","):
            if path != prefixes[-1]:
                whole = path[:-1] if path[-1] == "self" else path
                yield whole, alias or whole[-1]
            if token == "}":
                prefixes.pop()
            path = prefixes[-1]
            alias = ""
        elif len(words := token.split()) == 2:
            alias = words[1]
        else:
            path += (token,)


def paths_in(code: str) -> Iterator[tuple[RustPath, int]]:
    """Every path that the code imports or spells out, with its offset.

    >>> [path for path, _ in paths_in("use std::{time::Duration}; pub(in crate::a) fn f() { hex::encode(x) }")]
    [('std', 'time', 'Duration'), ('hex', 'encode')]
    """
    for found in USE.finditer(code):
        for path, _ in use_tree(found[1]):
            yield path, found.start()
    rest = re.sub(rf"{USE.pattern}|\bpub\(in [^)]*\)", lambda found: blank(found[0]), code)
    for found in PATH.finditer(rest):
        yield tuple(found[0].split("::")), found.start()


# Import cycles


class Module(NamedTuple):
    path: RustPath
    file: Path
    # Without comments, strings, tests and child modules.
    code: str


def modules(path: RustPath, file: Path, children: Path, code: str | None = None) -> Iterator[Module]:
    """A module and all below it. Their files are in the directory `children`; an inline module passes its `code`."""
    if code is None:
        code = without_tests(code_only(read(file)))
    moved = {name: normalized(file.parent / place) for place, name in PATH_ATTRIBUTE.findall(read(file))}
    offset = 0
    while found := MODULE.search(code, offset):
        name = found[1]
        offset = end_of_item(code, found.start())
        if found[2] == "{":
            body = blank(code[: found.end()]) + code[found.end() : offset]
            yield from modules((*path, name), file, children / name, body)
            code = code[: found.end()] + blank(code[found.end() : offset]) + code[offset:]
        elif (child := moved.get(name, children / f"{name}.rs")).is_file():
            yield from modules((*path, name), child, children / name)
    yield Module(path, file, code)


def from_root(path: RustPath, module: RustPath) -> RustPath:
    """A path as seen from the crate's root. It is empty unless it starts with `crate` or `super`.

    >>> from_root(("super", "super", "c", "D"), ("a", "b"))
    ('c', 'D')
    >>> from_root(("super", "c"), ("a", "b"))
    ('a', 'c')
    >>> from_root(("std", "fs"), ("a",))
    ()
    """
    if path[0] == "crate":
        return path[1:]
    if path[0] != "super":
        return ()
    steps = path.count("super")
    return module[: len(module) - steps] + path[steps:]


def owners_of_root_names(crate: list[Module]) -> dict[str, str]:
    """The top-level module behind each name that the crate's root declares as a module or imports."""
    by_path = {module.path: module for module in crate}
    top_level = {path[0] for path in by_path if path}
    owners = {name: name for name in top_level}
    for found in USE.finditer(by_path[()].code):
        for path, name in use_tree(found[1]):
            local = path[1:] if path[0] in ("crate", "self") else path
            if not local or local[0] not in top_level:
                continue
            names = [name]
            if name == "*" and local[:-1] in by_path:
                names = public_names(by_path[local[:-1]].code)
            for exported in names:
                owners.setdefault(exported, local[0])
    return owners


def public_names(code: str) -> list[str]:
    """What a glob import takes from a module.

    >>> public_names("pub(crate) const fn a() {}\\nfn b() {}\\npub use c::{D, E};")
    ['a', 'D', 'E']
    """
    keywords = r"(?:(?:async|const|enum|fn|mod|static|struct|trait|type)\s+)+"
    defined = re.findall(rf"^pub\S* {keywords}(\w+)", code, re.MULTILINE)
    trees = re.findall(rf"^pub\S* {USE.pattern}", code, re.MULTILINE)
    return defined + [name for tree in trees for _, name in use_tree(tree)]


def imports(crate: list[Module]) -> dict[str, dict[str, list[str]]]:
    """For each top-level module, the others that it imports, and where it does."""
    owners = owners_of_root_names(crate)
    graph: dict[str, dict[str, list[str]]] = {}
    for module in crate:
        # The root assembles the crate, so it may import everything.
        if not module.path:
            continue
        importer = module.path[0]
        for path, offset in paths_in(module.code):
            names = list(from_root(path, module.path)[:1])
            if names == ["*"]:
                names = sorted(set(re.findall(r"(?<![\w.:])(?:[A-Z]\w*|\w+(?=::|\())", module.code)))
            for owner in {owners[name] for name in names if name in owners} - {importer}:
                place = f"{module.file}:{line_at(module.code, offset)}: {'::'.join(path)}"
                graph.setdefault(importer, {}).setdefault(owner, []).append(place)
    return graph


def shortest_cycle(graph: dict[str, dict[str, list[str]]], start: str) -> list[str]:
    """The shortest way from `start` back to it, or nothing.

    >>> graph = {"a": {"b": []}, "b": {"c": [], "d": []}, "c": {"a": []}}
    >>> shortest_cycle(graph, "a"), shortest_cycle(graph, "d")
    (['a', 'b', 'c', 'a'], [])
    """
    ways = deque([[start]])
    seen = {start}
    while ways:
        way = ways.popleft()
        for step in sorted(graph.get(way[-1], {})):
            if step == start:
                return [*way, step]
            if step not in seen:
                seen.add(step)
                ways.append([*way, step])
    return []


def import_cycles(directory: Path) -> Iterator[str]:
    roots = [root for root in (directory / "lib.rs", directory / "main.rs") if root.is_file()]
    if not roots:
        yield f"{directory}: no lib.rs or main.rs; update LAYERED_CRATES in chaos/scripts/layout.py"
    for root in roots:
        graph = imports(list(modules((), root, directory)))
        cycles = {frozenset(cycle): cycle for start in sorted(graph) if (cycle := shortest_cycle(graph, start))}
        for cycle in cycles.values():
            lines = [f"{directory}: import cycle {' -> '.join(cycle)}; move what they share into a lower module"]
            for importer, imported in pairwise(cycle):
                places = graph[importer][imported]
                more = f" (and {len(places) - 1} more)" if len(places) > 1 else ""
                lines.append(f"    {places[0]}{more}")
            yield "\n".join(lines)


# Unused dependencies


def dependencies(manifest: dict[str, Any]) -> Iterator[tuple[str, str, Any]]:
    """The table, name and specification of each dependency, for all targets.

    >>> list(dependencies({"dependencies": {"a": "1"}, "target": {"cfg(unix)": {"dev-dependencies": {"b": "2"}}}}))
    [('dependencies', 'a', '1'), ('dev-dependencies', 'b', '2')]
    """
    for scope in (manifest, *manifest.get("target", {}).values()):
        for table in ("dependencies", "dev-dependencies", "build-dependencies"):
            for name, specification in scope.get(table, {}).items():
                yield table, name, specification


def crates_named_in(sources: set[Path]) -> set[str]:
    """The first segments of all paths in these files, and in those that they bring in with `#[path]`."""
    included = {file.parent / place for file in sources for place, _ in PATH_ATTRIBUTE.findall(read(file))}
    files = sources | {file for file in included if file.is_file()}
    return {path[0] for file in files for path, _ in paths_in(code_only(read(file)))}


def declaration(manifest: Path, table: str, name: str) -> str:
    text = read(manifest)
    found = re.search(rf"[\[.]{re.escape(table)}\].*?^({re.escape(name)})[ .=]", text, re.MULTILINE | re.DOTALL)
    return f"{manifest}:{line_at(text, found.start(1)) if found else 1}"


def unused_dependencies(files: list[Path]) -> Iterator[str]:
    manifests = {file.parent: tomllib.loads(read(file)) for file in files if file.name == "Cargo.toml"}
    sources: dict[Path, set[Path]] = {directory: set() for directory in manifests}
    for file in files:
        if file.suffix == ".rs":
            sources[next(parent for parent in file.parents if parent in manifests)].add(file)

    inherited = set()
    for directory, manifest in manifests.items():
        if "package" not in manifest:
            continue
        script = directory / str(manifest["package"].get("build", "build.rs"))
        of_script = {module.file for module in modules((), script, script.parent)} if script.is_file() else set()
        named_by_script = crates_named_in(of_script)
        named_by_crate = crates_named_in(sources[directory] - of_script)
        for table, name, specification in dependencies(manifest):
            if isinstance(specification, dict) and specification.get("workspace"):
                inherited.add(name)
            named = named_by_script if table == "build-dependencies" else named_by_crate
            if name.replace("-", "_") not in named and name not in USED_BY_GENERATED_CODE.get(str(directory), ()):
                yield (
                    f"{declaration(directory / 'Cargo.toml', table, name)}: nothing uses {name}; remove it from"
                    f" [{table}], or add it to USED_BY_GENERATED_CODE in chaos/scripts/layout.py"
                )

    for name in manifests[Path()]["workspace"]["dependencies"]:
        if name not in inherited:
            place = declaration(Path("Cargo.toml"), "dependencies", name)
            yield f"{place}: no crate uses {name}; remove it from [workspace.dependencies]"


# Tests that never run


def skipped_unit_tests(files: list[Path]) -> Iterator[str]:
    for manifest in (file for file in files if file.name == "Cargo.toml"):
        library = tomllib.loads(read(manifest)).get("lib", {})
        if library.get("test", True):
            continue
        root = manifest.parent / library.get("path", "src/lib.rs")
        for file in sorted({module.file for module in modules((), root, root.parent)}):
            if "#[cfg(test)]" in read(file):
                yield f"{file}: its tests never run, because {manifest} sets test = false; move them to tests/it"


# Dead links

FENCED = re.compile(r"^[ \t]*(`{3,}|~{3,})[^`\n]*\n.*?^[ \t]*\1|<!--.*?-->", re.MULTILINE | re.DOTALL)
INLINE_CODE = re.compile(r"(?<!`)(`+)(?!`)(?:[^\n]|\n(?!\n))+?(?<!`)\1(?!`)")
LINK = re.compile(r"""\]\(\s*<?([^\s)>]+)|^\[[^\]^]+\]:[ \t]+<?([^\s>]+)|\b(?:href|src)="([^"]+)\"""", re.MULTILINE)
EXTERNAL = re.compile(r"[a-z][a-z0-9+.-]*:|//")
# The alternative without a group passes over URLs, which name other projects' pages.
MANUAL_PAGE = re.compile(r"https?://\S+|(?<![\w-])(docs/[\w./-]+\.md(?:#[\w-]+)?)(?!\w)")


def prose(markdown: str) -> str:
    return FENCED.sub(lambda found: blank(found[0]), markdown)


def anchors(markdown: str) -> set[str]:
    """The anchors of a page, as GitHub derives them.

    >>> sorted(anchors("# `job run`: a [guide](x.md)\\n## Why?\\n## Why?\\n```\\n# no\\n```\\n<a id=\\"own\\"></a>"))
    ['job-run-a-guide', 'own', 'why', 'why-1']
    """
    text = prose(markdown)
    found = set(re.findall(r'<\w+ [^>]*\b(?:id|name)="([^"]+)"', text))
    repeats: Counter[str] = Counter()
    for heading in re.findall(r"^#{1,6} +(.*?)(?: +#+)? *$", text, re.MULTILINE):
        shown = re.sub(r"\]\([^)]*\)", "", heading)
        slug = re.sub(r"[^\w -]", "", shown.lower()).replace(" ", "-")
        found.add(f"{slug}-{repeats[slug]}" if repeats[slug] else slug)
        repeats[slug] += 1
    return found


def relative_links(markdown: str) -> Iterator[tuple[str, int]]:
    """The target and line of each link that stays in the repository.

    >>> list(relative_links("[`a`](a.md#x) `[b](b.md)` [c](https://example.com)\\n\\n[d]: ../d\\n<img src=\\"e.png\\">"))
    [('a.md#x', 1), ('../d', 3), ('e.png', 4)]
    """
    text = INLINE_CODE.sub(lambda found: blank(found[0]), prose(markdown))
    for found in LINK.finditer(text):
        target = found[1] or found[2] or found[3]
        if not EXTERNAL.match(target):
            yield unquote(target), line_at(text, found.start())


def why_dead(target: Path, anchor: str, existing: set[Path]) -> str | None:
    if target not in existing:
        return f"{target} does not exist"
    if anchor and target.suffix == ".md" and anchor not in anchors(read(target)):
        return f"{target} has no heading #{anchor}"
    return None


class Installed(NamedTuple):
    """What the package copies from the repository into its documentation directory."""

    copied: list[str]
    removed: list[str]

    @classmethod
    def by(cls, script: str) -> "Installed":
        """Reads the `cp` and `rm` commands of the packaging script.

        >>> script = 'cp -r "$ROOT"/{a.md,b} "$usr/share/doc/quorate"\\nrm -r "$usr/share/doc/quorate/b/c"'
        >>> [Installed.by(script).has(Path(path)) for path in ("a.md", "b/d", "b/c/d", "src")]
        [True, True, False, False]
        """
        copied = re.findall(r'^cp .*"\$ROOT"/\{(.*)\} "\$usr/share/doc/quorate"$', script, re.MULTILINE)
        removed = re.findall(r'^rm .*"\$usr/share/doc/quorate/(.*)"$', script, re.MULTILINE)
        return cls([name for names in copied for name in names.split(",")], removed)

    def has(self, path: Path) -> bool:
        return any(map(path.is_relative_to, self.copied)) and not any(map(path.is_relative_to, self.removed))


def dead_links(files: list[Path]) -> Iterator[str]:
    existing = {path for file in files for path in (file, *file.parents)}
    installed = Installed.by(read(PACKAGE_SCRIPT))
    if not installed.copied:
        yield f"{PACKAGE_SCRIPT}: cannot tell which documents it installs; update Installed.by in chaos/scripts/layout.py"
        return
    for page in (file for file in files if file.suffix == ".md"):
        in_manual = page == Path("README.md") or page.is_relative_to("docs")
        read_from_package = in_manual and not page.is_relative_to(INTERNALS)
        for link, line in relative_links(read(page)):
            name, _, anchor = link.partition("#")
            target = normalized(page.parent / name) if name else page
            if reason := why_dead(target, anchor, existing):
                yield f"{page}:{line}: dead link: {reason}; correct or remove it"
            elif read_from_package and not installed.has(target):
                yield (
                    f"{page}:{line}: the package does not install {target}, so the link is dead there;"
                    " link to a page of the manual, or write the path as code"
                )


def dead_mentions(files: list[Path]) -> Iterator[str]:
    """Checks the pages of the manual that code, comments, scripts and messages name."""
    existing = set(files)
    # A golden file records what a past release wrote.
    for file in (file for file in files if file.suffix != ".md" and "golden" not in file.parts[:-1]):
        text = read(file)
        for found in MANUAL_PAGE.finditer(text) if "docs/" in text else ():
            name, _, anchor = (found[1] or "").partition("#")
            if name and (reason := why_dead(Path(name), anchor, existing)):
                yield f"{file}:{line_at(text, found.start())}: {reason}; name the page that covers this now"


def main() -> int:
    os.chdir(Path(__file__).resolve().parents[2])
    files = repository_files()
    problems = [problem for crate in LAYERED_CRATES for problem in import_cycles(Path(crate))]
    problems += [*unused_dependencies(files), *skipped_unit_tests(files), *dead_links(files), *dead_mentions(files)]
    for problem in problems:
        print(problem, file=sys.stderr)
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
