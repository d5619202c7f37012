"""Expectations, and how a drill reports its steps and its failure."""

from collections.abc import Iterator
from contextlib import contextmanager


class Failure(Exception):
    """A command or an expectation failed, or a condition did not come true."""


def expect(holds: object, failure: str) -> None:
    if not holds:
        raise Failure(failure)


def expect_equal(what: str, found: object, wanted: object) -> None:
    expect(found == wanted, f"{what}: found {found}, expected {wanted}")


def passed(text: str) -> None:
    print(f"✓ {text}", flush=True)


@contextmanager
def exit_on_failure() -> Iterator[None]:
    """Ends the program with a failure's message and status 1, without a traceback."""
    try:
        yield
    except Failure as failure:
        raise SystemExit(f"✗ {failure}") from None
