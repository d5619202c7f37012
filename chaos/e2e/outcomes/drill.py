"""Runs the README's application through half failures, and checks that its status follows what a visitor gets."""

import argparse
import time

from e2e.harness.checks import exit_on_failure, expect, passed
from e2e.harness.cli import quorate, until_healthy
from e2e.harness.visitor import Visitor
from e2e.outcomes import application, faults
from e2e.outcomes.agreement import Comparison
from e2e.outcomes.application import until
from e2e.outcomes.faults import FAULTS

MAX_DISAGREEMENT = 15
VISIT_INTERVAL = 0.25


def try_fault(name: str) -> None:
    fault = FAULTS[name]
    application.settle()
    until("the site", lambda: application.visit() > 0)
    visitor = Visitor(lambda _: application.visit(), VISIT_INTERVAL)
    comparison = Comparison(visitor)
    with visitor.running(), comparison.running():
        until("the first status and visit", lambda: comparison.statuses and visitor.acknowledged())
        began = time.monotonic()
        with fault.apply():
            applied = time.monotonic()
            until(f"the site to work after {name}", lambda: visitor.is_steady(applied))
            interruption = visitor.interruption(began)
        repaired = time.monotonic()
        until(f"the site to work after the repair of {name}", lambda: visitor.is_steady(repaired))
    failed = visitor.failed(began)
    worst = comparison.longest_disagreement()
    summary = (
        f"{name}: {len(failed)} of {len(visitor.done)} requests failed; it worked again after {interruption:.1f} s; "
        f"the longest disagreement was {worst.seconds:.1f} s ({worst.what})"
    )
    expect(worst.seconds <= MAX_DISAGREEMENT, summary)
    expect(not (fault.is_harmless and failed), f"{summary}; errors: {sorted({one.error for one in failed})}")
    passed(summary)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--faults", nargs="+", choices=FAULTS, default=list(FAULTS))
    chosen = parser.parse_args().faults
    until_healthy()
    faults.give_victim_a_disk()
    quorate("gateway", "address", "add", application.ADDRESS)
    application.up()
    for name in FAULTS:
        if name in chosen:
            try_fault(name)
    print(quorate("notify", "history"))


if __name__ == "__main__":
    with exit_on_failure():
        main()
