"""How long visitors are interrupted when the host of the leader and the floating address loses power."""

import random
import time
from collections.abc import Sequence

from e2e.entry.site import holders
from e2e.entry.visitors import Visit, plain, visiting
from e2e.harness import power
from e2e.harness.bed import HOSTS
from e2e.harness.checks import expect, expect_equal
from e2e.peers.endpoints import engine
from e2e.peers.systems import FLOATING, SITE_HOST, Orchestrator

# TCP repeats a lost SYN after one second, so a visit that the loss has affected takes longer than this.
MAX_VISIT_SECONDS = 1
# An election, or the reaction to the lost node, could interrupt the visitors a second time.
OBSERVED_SECONDS = 30


def recovery_time(visits: Sequence[Visit], cut: float) -> float:
    """The seconds until a visit had its page that began after the last failed or slow one."""
    affected = [visit for visit in visits if visit.error or visit.ended - visit.began >= MAX_VISIT_SECONDS]
    last = max([cut, *(visit.began for visit in affected)])
    later = [visit.ended for visit in visits if visit.began > last]
    expect(later, "visits were still failing or slow at the end")
    return min(later) - cut


def interruption(system: Orchestrator) -> float:
    """Leaves the host without power."""
    for host in HOSTS:
        expect_equal(f"the containers on {host}", len(engine(host, "GET", "/containers/json")), 1)
    with visiting(plain(FLOATING), SITE_HOST) as visits:
        # The failure should not be in step with the advertisements or health checks.
        time.sleep(random.uniform(0, 2))
        system.ready()
        expect_equal("the holders of the address", holders(FLOATING), [system.leader])
        cut = power.unplug(system.leader)
        time.sleep(OBSERVED_SECONDS)
    print(f"  {visits}", flush=True)
    return recovery_time(visits.done, cut.at)
