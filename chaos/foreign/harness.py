"""The line protocol with the drill that started us: one JSON object per line, on standard output and input.

The drill owns the processes: it kills and starts managers on demand. Results are reported as they occur.
"""

import json
import sys
from contextlib import contextmanager

import grpc


def _send(**line):
    print(json.dumps(line), flush=True)


def says(text):
    """Reports the current step."""
    _send(progress=text)


@contextmanager
def claim(text):
    """A check that passes unless its block raises. Yields a list for measurements to report."""
    says(text)
    figures = []
    try:
        yield figures
    except grpc.RpcError as error:
        _send(failed=f"{text}: {error.code().name}: {error.details()}")
    except Exception as error:  # pylint: disable=broad-except
        _send(failed=f"{text}: {type(error).__name__}: {error}")
    else:
        _send(passed=": ".join([text, *figures]))


def _ask(what, manager):
    _send(do=what, manager=manager)
    answer = json.loads(sys.stdin.readline())
    if not answer["ok"]:
        raise RuntimeError(f"the drill could not {what} {manager}: {answer['error']}")


def kill(manager):
    """SIGKILL; returns when the process is gone."""
    _ask("kill", manager)


def start(manager):
    """Starts a killed manager again; returns at once."""
    _ask("start", manager)


def settle():
    """Waits until one manager leads and all others follow it."""
    _ask("settle", "")


def done():
    """Reports completion. Without it the run counts as aborted."""
    _send(done=True)


def same(got, wanted, what):
    """`got` must be `wanted`."""
    assert got == wanted, f"{what} is {got!r}, not {wanted!r}"
