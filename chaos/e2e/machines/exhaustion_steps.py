"""Containers without limits use up one resource of a manager's machine."""

import re
import time
from collections.abc import Callable

from e2e.harness.checks import expect, passed
from e2e.machines.fleet import main_pid
from e2e.machines.machine import until
from e2e.machines.vm import THREADS
from e2e.machines.vm_cluster import LEASE_SECONDS, PATIENCE, VmCluster

BUSY_LOOPS = 32
OOM_KILLS = 3
# The last process stays, so that the container keeps what the others have taken.
STAY = "exec sleep 86400"


def standing(cluster: VmCluster) -> dict[str, str]:
    """What changes if the VM loses its role or its lease, even briefly."""
    node = cluster.node("vm")
    return {
        "leader": cluster.leader(),
        "voters": " ".join(cluster.voters()),
        "term": str(cluster.document("node ls")["meta"]["term"]),
        "status": node["status"],
        "since": node["statusTime"],
        "daemon": main_pid(cluster.vm),
    }


def withstand(cluster: VmCluster, name: str, script: str, is_exhausted: Callable[[], bool], more: str = "") -> str:
    """Runs the script until the resource has been exhausted for two leases, under writes. Returns a summary."""
    cluster.share_quorum()
    until("the VM accepts tasks", lambda: not cluster.node("vm").get("conditions"), PATIENCE, interval=3)
    before = standing(cluster)
    cluster.submit(name, script, more)
    durations = []
    try:
        until(f"{name} has exhausted the VM", is_exhausted, PATIENCE, interval=5)
        end = time.monotonic() + 2 * LEASE_SECONDS
        while (began := time.monotonic()) < end:
            cluster.quorate(f"config create --timeout {LEASE_SECONDS}s {name}-{time.time_ns()} -", stdin="written")
            durations.append(time.monotonic() - began)
            time.sleep(1)
    finally:
        cluster.delete(name)
    after = standing(cluster)
    expect(after == before, f"the VM's standing changed from {before} to {after}")
    return f"the VM kept its vote and its lease; the slowest of {len(durations)} writes took {max(durations):.1f} s"


def load_average(cluster: VmCluster) -> tuple[int, int]:
    """The numbers of runnable threads and of all threads."""
    runnable, total = cluster.vm.run("cat /proc/loadavg").split()[3].split("/")
    return int(runnable), int(total)


def cpu(cluster: VmCluster) -> None:
    script = f"for i in $(seq {BUSY_LOOPS}); do (while :; do :; done) & done; {STAY}"
    # A reservation raises the weight with which the loops compete.
    more = "resources: {reserve: {cpu: 500m}}"
    summary = withstand(cluster, "cpu-hog", script, lambda: load_average(cluster)[0] >= BUSY_LOOPS, more)
    passed(f"with {BUSY_LOOPS} busy loops on one core, {summary}")


def memory(cluster: VmCluster) -> None:
    def kills() -> int:
        return int(cluster.vm.run("grep '^oom_kill ' /proc/vmstat").split()[1])

    earlier = kills()
    # Each dd holds its buffer, because nothing reads the pipe. All are smaller than the daemon.
    script = "while :; do dd if=/dev/zero bs=30M count=1 | sleep 86400 & sleep 1; done"
    summary = withstand(cluster, "memory-hog", script, lambda: kills() >= earlier + OOM_KILLS)
    victims = re.findall(r"[Oo]ut of memory: Killed process \d+ \((.*?)\)", cluster.vm.run("dmesg"))
    expect(victims and set(victims) <= {"dd", "sleep", "sh"}, f"the kernel killed {set(victims)}")
    passed(f"the kernel killed {len(victims)} processes, all of the task; {summary}")


def process_ids(cluster: VmCluster) -> None:
    script = f"(while :; do sleep 86400 & done); {STAY}"
    # Without this, systemd's default limit for one container would stop it early.
    more = f"resources: {{limit: {{pids: {THREADS * 10}}}}}"
    summary = withstand(cluster, "fork-hog", script, lambda: is_refused_a_process(cluster), more)
    passed(f"with a container that forked until the kernel refused, {summary}")


def is_refused_a_process(cluster: VmCluster) -> bool:
    return load_average(cluster)[1] > THREADS * 0.75 and "can't fork" in cluster.quorate(
        "logs --timeout 1m fork-hog 2>&1"
    )


def disk(cluster: VmCluster) -> None:
    script = (
        "for size in 256M 16M 1M; do while fallocate -l $size /fill$((i += 1)); do :; done; done;"
        "while :; do cat /dev/zero >>/rest; sleep 1; done 2>/dev/null"
    )

    def is_full() -> bool:
        # Root's reserved blocks count, because the container runs as root.
        return int(cluster.vm.run("stat --file-system --format %f /")) * 4096 < 32 << 20

    passed(f"with a container that keeps the disk full, {withstand(cluster, 'disk-hog', script, is_full)}")
    # The agent removes the container after the job has gone. Docker would not start again on a full disk.
    until("the disk has room again", lambda: not cluster.node("vm").get("conditions"), PATIENCE, interval=3)
    passed("removing the job gave the space back")
