"""Prints the crates that the working tree changes, one per line: changed.py [BASE]

Changes count from where HEAD left BASE, by default `main`. Crates that only depend on a changed one are not included.
"""

import re
import subprocess
import sys
import tomllib
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# What decides how every crate is built, linted or tested.
SHARED = ("Cargo.toml", "clippy.toml", ".cargo/config.toml", ".config/nextest.toml")


@dataclass(frozen=True)
class Crate:
    """A member of the workspace. Paths are relative to the root."""

    directory: str
    inputs: Collection[str] = ()


def inputs_named(source: str) -> list[str]:
    """The paths outside its crate that Rust code names, such as protos, golden data and pages of the manual.

    >>> inputs_named('include_str!("../../docs/README.md"); concat!(DIR, "/../../proto"); open("b/c")')
    ['docs/README.md', 'proto']
    """
    return re.findall(r'"/?(?:\.\./)+(\w[\w./-]*)"', source)


def touched(crates: Mapping[str, Crate], files: Collection[str]) -> list[str]:
    """The crates that contain or read one of the files.

    >>> crates = {"daemon": Crate("src/daemon", ["config"]), "shared": Crate("src/daemon-shared")}
    >>> touched(crates, ["src/daemon-shared/lib.rs", "README.md"])
    ['shared']
    >>> touched(crates, ["config/agent.toml"]), touched(crates, ["README.md"])
    (['daemon'], [])
    >>> touched(crates, ["Cargo.toml"])
    ['daemon', 'shared']

    A changed manifest explains a changed lock file. Otherwise any dependency may have been updated.

    >>> touched(crates, ["Cargo.lock", "src/daemon/Cargo.toml"]), touched(crates, ["Cargo.lock"])
    (['daemon'], ['daemon', 'shared'])
    """
    changes_a_manifest = any(f"{crate.directory}/Cargo.toml" in files for crate in crates.values())
    updates_dependencies = "Cargo.lock" in files and not changes_a_manifest
    if updates_dependencies or any(file in SHARED for file in files):
        return sorted(crates)

    def is_touched(crate: Crate) -> bool:
        return any(Path(file).is_relative_to(path) for file in files for path in [crate.directory, *crate.inputs])

    return sorted(name for name, crate in crates.items() if is_touched(crate))


def git_paths(command: str, *arguments: str) -> list[str]:
    output = subprocess.check_output(["git", command, "-z", *arguments], cwd=ROOT, text=True)
    return output.split("\0")[:-1]


def workspace() -> dict[str, Crate]:
    crates = {}
    for pattern in tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["members"]:
        for manifest in ROOT.glob(f"{pattern}/Cargo.toml"):
            name = tomllib.loads(manifest.read_text())["package"]["name"]
            inputs = {path for source in manifest.parent.rglob("*.rs") for path in inputs_named(source.read_text())}
            crates[name] = Crate(str(manifest.parent.relative_to(ROOT)), inputs)
    return crates


def main() -> None:
    base = sys.argv[1] if len(sys.argv) > 1 else "main"
    try:
        # A file that moves changes both crates.
        changed = git_paths("diff", "--name-only", "--no-renames", "--merge-base", base, "--")
        untracked = git_paths("ls-files", "--others", "--exclude-standard")
    except subprocess.CalledProcessError:
        sys.exit(f"error: cannot compare the working tree with '{base}'; set BASE to a branch or commit")
    for name in touched(workspace(), changed + untracked):
        print(name)


if __name__ == "__main__":
    main()
