"""The processes of the test-bed hosts, and the CPU time and memory that they use."""

import mmap
import os
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from e2e.harness.bed import BED, HOSTS, run

# Every other program counts as the orchestrator's, so that no helper can be missed.
ENGINE_PROGRAMS = ("dockerd", "docker-proxy", "containerd", "containerd-shim-runc-v2", "runc")
# The workload, and the process that keeps a host's namespaces.
IGNORED_PROGRAMS = ("busybox", "sleep")
EXITED = (FileNotFoundError, ProcessLookupError)
# An entry of /proc/PID/pagemap. Bit 63 says that the page is resident, and bit 61 that it is of a file or shared.
PAGEMAP_ENTRY_BYTES = 8
RESIDENT_FILE_PAGE = 1 << 63 | 1 << 61


@dataclass(frozen=True)
class Process:
    directory: Path
    host: str
    # The program and its subcommand, such as `nomad logmon`.
    name: str
    # Includes the children that it has waited for, such as `nft`.
    cpu_seconds: float

    @property
    def is_engine(self) -> bool:
        return self.name in ENGINE_PROGRAMS


@cache
def hosts_by_namespace() -> dict[str, str]:
    return {run("on", host, "readlink", "/proc/self/ns/uts").strip(): host for host in HOSTS}


def host_of(directory: Path) -> str | None:
    if container := re.search(rf":/{BED.name}/(\w+)/", (directory / "cgroup").read_text()):
        return container[1]
    return hosts_by_namespace().get(os.readlink(directory / "ns/uts"))


def name_of(directory: Path) -> str:
    program = (directory / "exe").readlink().name
    if program not in ("quorate", "nomad"):
        return program
    arguments = (directory / "cmdline").read_text().split("\0")[1:3]
    return " ".join([program, *(word for word in arguments if re.fullmatch(r"(--)?[a-z_][a-z_-]*", word))])


def snapshot() -> list[Process]:
    found = []
    for directory in Path("/proc").glob("[0-9]*"):
        # A process that this one may not inspect was not started by the test bed.
        with suppress(*EXITED, PermissionError):
            host = host_of(directory)
            if host and (name := name_of(directory)) not in IGNORED_PROGRAMS:
                # utime, stime, cutime and cstime
                ticks = (directory / "stat").read_text().rpartition(")")[2].split()[11:15]
                found.append(Process(directory, host, name, sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK")))
    return found


def cpu_seconds(processes: Iterable[Process]) -> float:
    return sum(process.cpu_seconds for process in processes)


def cpu_by_program(before: list[Process], after: list[Process]) -> dict[str, float]:
    """The CPU seconds that each host's programs used between two snapshots."""
    used: dict[str, float] = defaultdict(float)
    for sign, processes in ((-1, before), (1, after)):
        for process in processes:
            used[f"{process.host}: {process.name}"] += sign * process.cpu_seconds
    return {name: round(seconds, 2) for name, seconds in sorted(used.items()) if round(seconds, 2)}


def file_pages(process: Process) -> Iterator[tuple[str, str, int]]:
    """The device, inode and page number of each resident page that the process maps from a file."""
    with (process.directory / "pagemap").open("rb") as pagemap:
        for line in (process.directory / "maps").read_text().splitlines():
            addresses, _, offset, device, inode, *_ = line.split()
            if inode == "0":
                continue
            first, end = (int(address, 16) // mmap.PAGESIZE for address in addresses.split("-"))
            entries = os.pread(pagemap.fileno(), (end - first) * PAGEMAP_ENTRY_BYTES, first * PAGEMAP_ENTRY_BYTES)
            for page, entry in enumerate(memoryview(entries).cast("Q"), int(offset, 16) // mmap.PAGESIZE):
                if entry & RESIDENT_FILE_PAGE == RESIDENT_FILE_PAGE:
                    yield device, inode, page


def pss_bytes(processes: Iterable[Process]) -> int:
    """Their total PSS, as if each host had its own kernel.

    The kernel's figure divides the pages of an executable among all hosts, which would hide most of a large one.
    """
    anonymous = 0
    pages: dict[str, set[tuple[str, str, int]]] = defaultdict(set)
    for process in processes:
        with suppress(*EXITED):
            rollup = (process.directory / "smaps_rollup").read_text().split()
            anonymous += int(rollup[rollup.index("Pss_Anon:") + 1]) << 10
            pages[process.host].update(file_pages(process))
    return anonymous + sum(map(len, pages.values())) * mmap.PAGESIZE
