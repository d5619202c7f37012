"""A directory with everything that a copy must keep, and a description by which copies are compared."""

import hashlib
import os
import stat
from pathlib import Path

from e2e.harness.checks import expect_equal

MIB = 1 << 20
MODIFIED_NS = 1_600_000_000_123_456_789


def create(root: Path) -> Path:
    (root / "private").mkdir(parents=True)
    program = root / "private/program"
    program.write_bytes(os.urandom(MIB))
    os.chown(program, 1234, 4321)
    program.chmod(0o4750)
    os.setxattr(program, "user.note", b"two\nlines\0")
    (root / "hard").hardlink_to(program)
    (root / "soft").symlink_to("/etc/passwd")
    (root / ("long é " * 25)).touch()
    os.mkfifo(root / "pipe")
    with (root / "sparse").open("wb") as sparse:
        sparse.seek(32 * MIB)
        sparse.write(b"middle")
        sparse.truncate(64 * MIB)
    for directory in (root, root / "private"):
        os.chown(directory, 999, 999)
        directory.chmod(0o700)
    for path in (root, *root.rglob("*")):
        os.utime(path, ns=(MODIFIED_NS, MODIFIED_NS), follow_symlinks=False)
    return root


def describe(path: Path) -> dict[str, object]:
    found = path.lstat()
    facts: dict[str, object] = {
        "mode": stat.filemode(found.st_mode),
        "owner": (found.st_uid, found.st_gid),
        "modified": found.st_mtime_ns,
    }
    if stat.S_ISLNK(found.st_mode):
        facts["target"] = path.readlink()
    if stat.S_ISREG(found.st_mode):
        facts["content"] = hashlib.sha256(path.read_bytes()).hexdigest()
        facts["links"] = found.st_nlink
        facts["has holes"] = found.st_blocks * 512 + MIB < found.st_size
        facts["attributes"] = {name: os.getxattr(path, name) for name in os.listxattr(path) if name.startswith("user.")}
    return facts


def expect_same(copy: Path, original: Path) -> None:
    def names(root: Path) -> list[Path]:
        return sorted(path.relative_to(root) for path in (root, *root.rglob("*")))

    expect_equal(f"the entries of {copy}", names(copy), names(original))
    for name in names(original):
        expect_equal(str(copy / name), describe(copy / name), describe(original / name))
