"""Uses the web UI in Chromium against a cluster made with `cluster init` and `cluster join`."""

import argparse
import os
import time
from pathlib import Path

from e2e.harness.checks import passed
from e2e.harness.cluster import temporary
from e2e.ui import failover, pages
from e2e.ui.browser import Tab, chromium, isolate_network, trust
from e2e.ui.workload import start_managers


def main() -> None:
    parser = argparse.ArgumentParser(prog="chaos/drill.sh ui", description=__doc__)
    parser.add_argument("--quorate", type=Path, required=True)
    parser.add_argument("--screenshots", type=Path, metavar="DIR", help="save each page in light, dark and narrow")
    args = parser.parse_args()
    # This drill starts no container, but others may.
    if os.geteuid() == 0:
        isolate_network()
    with temporary(args.quorate) as cluster:
        start_managers(cluster)
        trust(cluster.home, cluster.home / "m1/tls/ca.pem")
        with chromium(cluster.home) as browser:
            tab = Tab(browser, args.screenshots)
            for step in (*pages.STEPS, *failover.STEPS):
                start = time.monotonic()
                step(cluster, tab)
                assert not tab.faults, tab.faults
                passed(f"{step.__name__.replace('_', ' ')} ({time.monotonic() - start:.1f} s)")


if __name__ == "__main__":
    main()
