"""Times `compose exec` and `compose run` under Quorate and Docker Compose, in turns, on one host and engine."""

import json
import shutil
import statistics
import time

from e2e.harness.bed import BED, run
from e2e.harness.checks import exit_on_failure

# A host of the bed has its own PATH, which may lead to another version.
DOCKER_COMPOSE = shutil.which("docker-compose") or "docker-compose"
PROGRAMS = {"quorate": ("quorate", "compose"), "docker": (DOCKER_COMPOSE, "--progress=quiet")}
COMMANDS = {("exec", "-T", "app", "true"): 20, ("run", "--rm", "-T", "app", "true"): 5}
FILE = BED / "compose.json"


def seconds(program: str, *words: str) -> float:
    began = time.monotonic()
    run("on", "m1", *PROGRAMS[program], "-f", FILE, "-p", program, *words)
    return time.monotonic() - began


def main() -> None:
    app = {"image": "quorate-test/busybox:1", "pull_policy": "never", "init": True, "command": ["sleep", "1d"]}
    FILE.write_text(json.dumps({"services": {"app": app}}))
    for program in PROGRAMS:
        seconds(program, "up", "--detach", "--wait")
    for words, rounds in COMMANDS.items():
        samples = [(seconds("quorate", *words), seconds("docker", *words)) for _ in range(rounds)]
        ours, theirs = (statistics.median(column) for column in zip(*samples, strict=True))
        print(
            f"{words[0]}: {ours * 1000:.0f} ms, Docker Compose {theirs * 1000:.0f} ms, ratio {ours / theirs:.2f}",
            flush=True,
        )
    for program in PROGRAMS:
        seconds(program, "down")


if __name__ == "__main__":
    with exit_on_failure():
        main()
