"""Starts the demo and types the commands of docs/internals/walkthrough.md into one shell.

Each command must succeed and print the lines shown below it, in order. One marked `# repeat` is retried.
"""

import argparse
import os
import re
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager

from e2e.harness.paths import ROOT

DONE = "walkthrough-exit-status"


@contextmanager
def running(command: list[str], env: dict[str, str]) -> Iterator[subprocess.Popen[str]]:
    process = subprocess.Popen(
        command, cwd=ROOT, env=env, text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    )
    try:
        yield process
    finally:
        process.terminate()
        process.communicate(timeout=120)


def read_until(process: subprocess.Popen[str], marker: str) -> str:
    text = ""
    for line in process.stdout or ():
        text += line
        if marker in line:
            return text
    raise AssertionError(f"{process.args!r} ended early:\n{text}")


def run(shell: subprocess.Popen[str], command: str, shown: str = "") -> str:
    lines = (".*".join(re.escape(part.strip()) for part in line.split("…")) for line in shown.splitlines())
    pattern = r".*\n(?s:.*)".join(lines)
    deadline = time.monotonic() + (45 if "# repeat" in command else 0)
    while True:
        print(f"{{ {command}\n}} </dev/null; echo {DONE} $?", file=shell.stdin, flush=True)
        output, status = read_until(shell, DONE).split(DONE)
        if int(status) == 0 and re.search(pattern, re.sub(" +", " ", output)):
            return output
        assert time.monotonic() < deadline, f"$ {command}\n{output}exit status {int(status)}; the page shows:\n{shown}"
        time.sleep(0.5)


def follow_page(shell: subprocess.Popen[str], application: str) -> None:
    picture = (ROOT / "docs/images/walkthrough.svg").read_text()
    sections = (ROOT / "docs/internals/walkthrough.md").read_text().split("\n## ")[1:]
    assert len(sections) == picture.count('id="step-'), "each step needs one layer in the picture"
    for number, section in enumerate(sections, 1):
        commands = re.findall(r"^\$ (.*)\n((?:[^$`].*\n)*)", section, re.MULTILINE)
        assert commands and f"#step-{number})" in section, f"step {number} lacks its commands or picture"
        print(f"── {section.splitlines()[0]}")
        for command, shown in commands:
            print(
                f"$ {command}\n{run(shell, command.replace('127.0.0.1:8000', application), shown)}", end="", flush=True
            )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--chaos", required=True)
    args = parser.parse_args()
    # A timeout must stop the demo too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with tempfile.TemporaryDirectory() as home:
        env = {name: value for name, value in os.environ.items() if not name.startswith(("QUORATE_", "XDG_"))} | {
            "HOME": home
        }
        with (
            running(
                [args.chaos, "--quorate", args.quorate, "--root", str(ROOT), "demo", "--runtime", "docker"], env
            ) as demo,
            running(["bash", "-O", "expand_aliases"], env | {"TMPDIR": home, "no_proxy": "*"}) as shell,
        ):
            read_until(demo, "Try these")
            suggested = re.findall(r"\$ (.*)", read_until(demo, "Press Ctrl-C"))
            for line in (*suggested[:3], "trap 'kill -CONT $n1; kill $(jobs -p); wait' EXIT"):
                run(shell, line)
            follow_page(shell, [line for line in suggested if line.startswith("curl ")][-1].split()[1])


if __name__ == "__main__":
    main()
