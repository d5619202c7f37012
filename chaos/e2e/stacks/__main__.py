"""Runs the selected stacks one after another: python3 -m stacks quorate|compose STACK…"""

import sys
import time
from collections.abc import Callable

from .checks import Failure
from .compose import ComposeProject
from .etcd import Etcd
from .life import Life
from .monitoring import Monitoring
from .project import Project
from .quorate import QuorateProject
from .rabbitmq import RabbitMq
from .redis import Redis
from .stack import Stack
from .wordpress import WordPress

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


main(*sys.argv[1:])
