"""Converts Compose projects, and compares what Quorate loads with what Docker Compose loads."""

import json
import os
import re
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

FILES = {"compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml"}
# Mappings whose keys the user chooses, so that even an empty entry counts.
NAMED = {"services", "networks", "environment", "labels", "args", "options", "driver_opts", "sysctls"}
DURATIONS = {"interval", "timeout", "start_period", "start_interval", "stop_grace_period", "delay", "window", "monitor"}
MILLISECONDS = {"ms": 1, "s": 1000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}


def run(command: list[str], directory: Path, text: str = "") -> subprocess.CompletedProcess[str]:
    environment = {"PATH": os.environ["PATH"], "HOME": str(Path.home()), "PWD": str(directory)}
    return subprocess.run(
        command, cwd=directory, env=environment, input=text, capture_output=True, text=True, timeout=60, check=False
    )


def align(project: dict[str, Any]) -> None:
    """Removes the differences in how the two programs print defaults and paths."""
    for config in (project.get("configs") or {}).values():
        if "environment" in config:
            config.pop("content", None)
    for service in project["services"].values():
        if "build" in service and "dockerfile_inline" not in service["build"]:
            service["build"].setdefault("dockerfile", "Dockerfile")
        service.pop("label_file", None)
        if "scale" in service and "deploy" in service:
            service["deploy"].setdefault("replicas", service["scale"])
        if service.get("pull_policy") == "if_not_present":
            service["pull_policy"] = "missing"
        for config in service.get("configs") or []:
            config.setdefault("target", "/" + config["source"])
        for mount in service.get("volumes") or []:
            if mount["type"] == "bind":
                mount["source"] = os.path.normpath(mount["source"])
            if mount.get("bind") is not None:
                mount["bind"].setdefault("create_host_path", True)
        (service.get("extra_hosts") or []).sort()
        # Compose marks the dependencies that it derives from these keys for `docker compose restart`.
        linked = [link.split(":")[0] for link in service.get("links") or []]
        shared = [service.get(key, "").removeprefix("service:") for key in ("network_mode", "ipc", "pid")]
        for name in linked + shared:
            service.get("depends_on", {}).get(name, {}).pop("restart", None)


def leaves(value: Any, path: tuple[str, ...] = ()) -> Iterator[tuple[str, str]]:
    """Each value with its path. Compose prints some numbers as strings, and omits most zero values."""
    name, exact = ".".join(path), len(path) > 1 and (path[-2] in NAMED or path[-1].isdigit())
    if isinstance(value, (dict, list)) or value is None:
        if exact or (value == [] and path[-1] == "entrypoint"):
            yield name, "(present)"
        for key, child in value.items() if isinstance(value, dict) else enumerate(value or []):
            if not str(key).startswith("x-"):
                yield from leaves(child, (*path, str(key)))
    elif exact:
        yield name, str(value)
    elif path[-1] in DURATIONS:
        yield name, str(sum(float(n) * MILLISECONDS[unit] for n, unit in re.findall(r"([\d.]+)([a-z]+)", value)))
    elif path[-1] in ("cpus", "max_failure_ratio"):
        if float(value):
            yield name, f"{float(value):.6g}"
    elif value:
        yield name, str(value)


def values(text: str) -> dict[str, str]:
    project = json.loads(text)
    align(project)
    return dict(leaves(project))


def compare(quorate: str, directory: Path, flags: list[str], counts: Counter[str]) -> list[str]:
    ours = run([quorate, "compose", *flags, "convert", "--resolved"], directory)
    theirs = run(["docker-compose", *flags, "config", "--format", "json"], directory)
    if theirs.returncode:
        counts["refused"] += 1
        return [f"Docker Compose refuses it: {theirs.stderr.strip().splitlines()[-1]}"]
    if ours.returncode:
        return ["differs: only Docker Compose loads it"]
    left, right = values(ours.stdout), values(theirs.stdout)
    counts["equal"] += left == right
    counts["values"] += len(right)
    different = sorted(path for path in left | right if left.get(path) != right.get(path))
    return [f"differs: {path} is {left.get(path)!r}, and {right.get(path)!r} in Docker Compose" for path in different]


def convert(quorate: str, directory: Path, flags: list[str], counts: Counter[str]) -> list[str]:
    jobs = run([quorate, "compose", *flags, "convert"], directory)
    checked = jobs if jobs.returncode else run([quorate, "job", "validate", "-"], directory, jobs.stdout)
    if checked.returncode:
        return checked.stderr.splitlines()
    strict = run([quorate, "compose", *flags, "convert", "--strict", "--quiet"], directory)
    counts["valid"] += 1
    counts["honoured"] += strict.returncode == 0
    return [line for line in jobs.stderr.splitlines() if line.startswith("unsupported:")]


def projects(directory: Path) -> Iterator[tuple[Path, list[str]]]:
    """A directory with a standard file is one project. Elsewhere each YAML file with services is one."""
    if any((directory / name).is_file() for name in FILES):
        yield directory, []
        return
    for path in sorted(directory.iterdir()):
        if path.is_dir():
            yield from projects(path)
        elif path.suffix in (".yaml", ".yml") and b"services:" in path.read_bytes():
            yield directory, ["-f", path.name]


def main() -> int:
    quorate = os.path.abspath(sys.argv[1])
    root = Path(sys.argv[2]).resolve()
    counts: Counter[str] = Counter()
    found = list(projects(root))
    for directory, flags in found:
        if remarks := convert(quorate, directory, flags, counts) + compare(quorate, directory, flags, counts):
            print(directory.relative_to(root).joinpath(*flags[1:]), *remarks, sep="\n  ")
    comparable = len(found) - counts["refused"]
    print(f"{counts['valid']} of {len(found)} projects convert to valid jobs")
    print(f"{counts['honoured']} of {len(found)} have every key honoured")
    print(f"{counts['equal']} of {comparable} load as in Docker Compose ({counts['values']} values compared)")
    return 0 if 0 < comparable == counts["equal"] else 1


if __name__ == "__main__":
    sys.exit(main())
