"""One tree travels from GNU tar through a volume and a task, and back."""

from pathlib import Path

from e2e.harness.bed import BED, run
from e2e.harness.checks import expect
from e2e.harness.cli import quorate
from e2e.harness.tasks import job
from e2e.transfers import tree

TAR = ("tar", "--xattrs", "--numeric-owner")


def refused(reason: str, *words: str | Path) -> None:
    error = quorate(*words, fails=True)
    expect(reason in error, f"{words} did not say '{reason}':\n{error}")


def sleeper(name: str, volume: str) -> Path:
    """Writes a job that mounts an existing volume at /data."""
    volumes = {"data": {"source": volume, "external": True}}
    return job(name, "", ["sleep", "3600"], volumes=volumes, mounts=["data:/data"])


def check_round_trip(host: str) -> str:
    work = BED / "round-trip"
    original = tree.create(work / "original")
    archive = work / "in.tar.gz"
    run(*TAR, "--sparse", "--format=posix", "-czf", archive, "-C", original, ".")
    # The tree fits only if its holes stay holes.
    quorate("volume", "import", "tree", "--file", archive, "--size", "16MiB", "--node", host)
    refused("not empty", "volume", "import", "tree", "--file", archive)

    quorate("run", sleeper("holder", "tree"))
    refused("in use by task", "volume", "import", "tree", "--file", archive)
    refused("FILE_NOT_FOUND", "cp", "holder[0]:/missing", work)
    refused("mount point", "cp", archive, "holder[0]:/etc/hosts")
    quorate("cp", "holder[0]:/data", work / "from-task")
    tree.expect_same(work / "from-task", original)

    quorate("cp", original, "holder[0]:/tmp")
    quorate("volume", "create", "second")
    quorate("cp", "holder[0]:/tmp/original", "volume:second:/renamed")
    quorate("volume", "export", "second", "--file", work / "out.tar")
    run(*TAR, "-xpf", work / "out.tar", "-C", work)
    tree.expect_same(work / "renamed", original)
    return "files: owners, modes, times, links, holes and attributes survive import, cp and export"
