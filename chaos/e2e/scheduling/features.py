"""Runs the scheduling drills. Each module of this directory that defines `drill()` is one."""

import argparse
import importlib
import signal
import time
from pathlib import Path


def main() -> None:
    known = sorted(file.stem for file in Path(__file__).parent.glob("*.py") if "\ndef drill(" in file.read_text())
    parser = argparse.ArgumentParser(prog="chaos/drill.sh scheduling", description=__doc__)
    parser.add_argument("feature", nargs="*", help=f"{', '.join(known)} (default: all)")
    names = parser.parse_args().feature or known
    if unknown := [name for name in names if name not in known]:
        parser.error(f"unknown feature {unknown[0]!r}; use any of: {', '.join(known)}")
    # Unwind on SIGTERM, so that the cluster is removed.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    for name in names:
        print(f"── {name}", flush=True)
        start = time.monotonic()
        importlib.import_module(f"e2e.scheduling.{name}").drill()
        print(f"{name} passed in {time.monotonic() - start:.0f} s", flush=True)


if __name__ == "__main__":
    main()
