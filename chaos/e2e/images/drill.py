"""Three machines run private images while their registry is wrong, slow or destroyed."""

import argparse

from e2e.harness.bed import MANAGERS, address, enroll, run
from e2e.harness.checks import exit_on_failure, passed
from e2e.harness.cli import quorate, until_healthy
from e2e.images import benchmark, registry, updates, without_registry

PARTS = ("bad-updates", "tags", "without-registry")


def set_up() -> None:
    enroll("m1", "init")
    for host in MANAGERS[1:]:
        token = quorate("cluster", "token", "create", "--role", "manager", "-q").strip()
        enroll(host, "join", address("m1"), "--token", token)
    until_healthy()
    engines = [run("on", host, "docker", "info", "--format", "{{.ServerVersion}} {{.Driver}}") for host in MANAGERS]
    passed(f"the machines run Docker {', '.join(engine.strip() for engine in engines)}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    choice = parser.add_mutually_exclusive_group()
    choice.add_argument("--parts", nargs="+", choices=PARTS, default=PARTS)
    choice.add_argument("--benchmark", action="store_true", help="measure instead")
    options = parser.parse_args()
    set_up()
    if options.benchmark:
        benchmark.run_all()
        return
    with registry.serving():
        if "bad-updates" in options.parts:
            updates.bad_updates()
        if "tags" in options.parts:
            updates.tags()
    if "without-registry" in options.parts:
        without_registry.run()


if __name__ == "__main__":
    with exit_on_failure():
        main()
