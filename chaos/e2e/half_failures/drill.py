"""Applies each fault to each of three managers in turn, under writes and HTTP traffic.

After each, no acknowledged write is lost, no healthy container has restarted, and the cluster tolerates a failure.
"""

import argparse
import os
import time

from e2e.half_failures import cluster, hosts
from e2e.half_failures.faults import ALONE, FAULTS, Fault
from e2e.half_failures.load import Load
from e2e.harness.bed import BED, HOSTS, MANAGERS, enroll, until
from e2e.harness.checks import Failure, exit_on_failure, expect, expect_equal, passed
from e2e.harness.engines import containers


def set_up() -> None:
    for host in HOSTS:
        executable = BED / "hosts" / host / "bin/quorate"
        if not executable.exists():
            executable.symlink_to(os.environ["QUORATE"])
    enroll("m1", "init")
    hosts.save_disk("m1", ALONE)
    cluster.join_others()
    cluster.deploy()


def until_recovered(load: Load) -> None:
    until("the cluster to tolerate a failure, with all nodes ready", cluster.is_whole)
    load.until_all_serve()


def run_step(fault: Fault, manager: str, load: Load) -> str:
    def healthy_containers() -> set[str]:
        return {one for one in containers() if not (fault.forgets_task and one.startswith(f"{manager}/"))}

    cluster.make_leader(manager)
    load.until_all_serve()
    before = healthy_containers()
    expect(before, "no container is running")
    began = time.monotonic()
    measured = fault.apply(manager, load)
    until_recovered(load)
    load.until_clean(began)
    writes = load.expect_writes_kept()
    expect_equal("the containers that stopped or started", sorted(before ^ healthy_containers()), [])
    failed = len(load.failures(began))
    requests = f"{failed} of {sum(request.began >= began for request in load.requests)} requests failed"
    expect(fault.breaks_traffic or not failed, requests)
    return "; ".join(filter(None, [measured, f"all {writes} writes kept", requests]))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--faults", nargs="+", choices=list(FAULTS), default=list(FAULTS))
    parser.add_argument("--managers", nargs="+", choices=MANAGERS, default=MANAGERS)
    parser.add_argument("--keep-going", action="store_true", help="continue after a failed step")
    options = parser.parse_args()
    steps = [(name, host) for host in options.managers for name in options.faults if host in FAULTS[name].managers]
    expect(steps, "none of these faults applies to these managers")
    set_up()
    load = Load()
    failed = []
    try:
        for name, manager in steps:
            until_recovered(load)
            title = f"{name} on {manager}"
            began = time.strftime("%T", time.gmtime())
            try:
                passed(f"{title}: {run_step(FAULTS[name], manager, load)}")
            except Failure as failure:
                print(f"✗ {title}, from {began} UTC: {failure}\n{cluster.client('cluster', 'status').output}")
                failed.append(title)
                if not options.keep_going:
                    break
    finally:
        load.stop()
    expect(not failed, f"failed: {', '.join(failed)}; the logs are in {BED}")


if __name__ == "__main__":
    with exit_on_failure():
        main()
