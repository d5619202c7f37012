"""Runs the `sh` block under "Try it" in the README, which installs Quorate. CARGO_INSTALL_ROOT says where."""

import re
import subprocess

from e2e.harness.checks import exit_on_failure, expect, passed
from e2e.harness.paths import ROOT
from e2e.manual.readme import README


def main() -> None:
    scripts = re.findall(r"^```sh\n(.*?)^```$", README["try-it"], re.MULTILINE | re.DOTALL)
    expect(scripts, 'the README has no `sh` block under "Try it"')
    for script in scripts:
        result = subprocess.run(["sh", "-exc", script], cwd=ROOT, check=False, stderr=subprocess.PIPE, text=True)
        output = result.stderr
        expect(result.returncode == 0, f"this block of the README exited with {result.returncode}:\n{output}")
        expect("Compiling" not in output, f"the demo's build left something to compile; see build_quick:\n{output}")
    passed("the README's command installs Quorate, and compiles nothing after the demo")


if __name__ == "__main__":
    with exit_on_failure():
        main()
