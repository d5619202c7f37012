"""Runs the selected stacks one after another: quorate|compose STACK…. Started by `chaos/drill.sh compose-stacks`."""

import sys
import time
from collections.abc import Callable

from e2e.harness.checks import Failure
from e2e.stacks.compose import ComposeProject
from e2e.stacks.etcd import Etcd
from e2e.stacks.life import Life
from e2e.stacks.monitoring import Monitoring
from e2e.stacks.project import Project
from e2e.stacks.quorate import QuorateProject
from e2e.stacks.rabbitmq import RabbitMq
from e2e.stacks.redis import Redis
from e2e.stacks.stack import Stack
from e2e.stacks.wordpress import WordPress

BACKENDS: dict[str, Callable[[str], Project]] = {"quorate": QuorateProject, "compose": ComposeProject}
STACKS: dict[str, type[Stack]] = {
    "wordpress": WordPress,
    "rabbitmq": RabbitMq,
    "etcd": Etcd,
    "redis": Redis,
    "monitoring": Monitoring,
}


def drill(project: Project, stack: type[Stack]) -> None:
    try:
        Life(project, stack(project)).run()
    except Failure as failure:
        # Printed here, because a removal that fails too would hide it.
        print(f"{project.diagnosis()}  ✗ {failure}", flush=True)
        raise Failure("a step failed") from failure
    finally:
        project.remove()


def passes(backend: str, name: str) -> bool:
    print(f"{name}:", flush=True)
    started = time.monotonic()
    try:
        drill(BACKENDS[backend](name), STACKS[name])
    except Failure as failure:
        print(f"✗ {name}: {failure}", flush=True)
        return False
    print(f"✓ {name} ({time.monotonic() - started:.0f} s)", flush=True)
    return True


def main(backend: str, *names: str) -> None:
    failed = [name for name in names if not passes(backend, name)]
    if failed:
        raise SystemExit(f"✗ failed: {', '.join(failed)}")


if __name__ == "__main__":
    main(*sys.argv[1:])
