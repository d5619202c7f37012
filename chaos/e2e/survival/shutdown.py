"""The machine with a service's only replica shuts down, while another container there uses up a long grace period.

The service must return within what `compose check` states for a power loss, and a replicated one must fail no request.
"""

from e2e.entry.site import FLOATING, until_settled
from e2e.harness.bed import HOSTS
from e2e.harness.checks import exit_on_failure, expect, expect_equal, passed
from e2e.harness.cli import quorate
from e2e.harness.power import plug_in, shut_down
from e2e.images.drill import set_up
from e2e.survival import stacks
from e2e.survival.clients import Client
from e2e.survival.drill import Drill, become_steady

STACK = "neighbors"
SINGLE = Client("the only replica", STACK, 8007, "/", interval=0.1, writes=False)
REPLICATED = Client("three replicas", STACK, 8008, "/", interval=0.1, writes=False)


def main() -> None:
    set_up()
    quorate("gateway", "address", "add", FLOATING)
    until_settled()
    stacks.up(STACK)
    drill = Drill([SINGLE, REPLICATED])
    with SINGLE.visitor.running(), REPLICATED.visitor.running():
        drill.until_all_served()
        [host] = [host for host in HOSTS if stacks.ENTRY in stacks.check(STACK, host).hit]
        stated = drill.announce(host, "shuts down")[STACK].interruption
        cut = shut_down(host)
        expect(become_steady(drill.clients, cut.at), "the services did not come back")
        interruption = SINGLE.visitor.interruption(cut.at)
        outcome = f"{SINGLE.name} is back after {interruption:.1f} s (stated {stated:.0f})"
        expect(interruption <= stated, outcome)
        passed(outcome)
        plug_in(cut)
        drill.until_restored(host)
        expect_equal(f"the failed requests to {REPLICATED.name}", REPLICATED.visitor.failed(cut.at), [])
        passed(f"none of {len(REPLICATED.visitor.done)} requests to {REPLICATED.name} failed")


if __name__ == "__main__":
    with exit_on_failure():
        main()
