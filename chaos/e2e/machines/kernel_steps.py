"""What only a kernel of its own can show: cgroup v2 controllers, OOM scores and a power cut."""

import itertools
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from e2e.harness.checks import expect, passed
from e2e.machines.fleet import main_pid
from e2e.machines.machine import Machine, until
from e2e.machines.vm_cluster import PATIENCE, VmCluster

LIMITS = "resources: {limit: {cpu: 600m, memory: 48MiB, pids: 32}, reserve: {cpu: 100m}}"
LIMIT_FILES = {"cpu.max": "60000 100000", "memory.max": str(48 << 20), "pids.max": "32"}
WRITES_BEFORE_THE_CUT = 30


class Sleeper:
    """A task that the drill recognises by how long it sleeps."""

    def __init__(self, cluster: VmCluster, name: str, seconds: int, more: str = "") -> None:
        self.cluster = cluster
        self.name = name
        self.seconds = seconds
        cluster.submit(name, f"exec sleep {seconds}", more)
        # The emulated engine runs into its timeouts if it starts several containers at once.
        cluster.await_running(name)

    def read(self, *files: str) -> list[str]:
        """Files of its process and its cgroup, written as `$process/NAME` and `$cgroup/NAME`."""
        locate = (
            f"process=/proc/$(pgrep -xf 'sleep {self.seconds}'); cgroup=/sys/fs/cgroup$(cut -d: -f3 $process/cgroup)"
        )
        return self.cluster.vm.run(f"{locate}; cat {' '.join(files)}").splitlines()


def limits(cluster: VmCluster) -> None:
    cluster.share_quorum()
    plain = Sleeper(cluster, "plain", 100001)
    container = Sleeper(cluster, "limited", 100002, LIMITS)
    process = Sleeper(cluster, "limited-process", 100003, f"runtime: process\n{LIMITS}")
    for task in (container, process):
        found = task.read(*(f"$cgroup/{file}" for file in LIMIT_FILES))
        expect(found == list(LIMIT_FILES.values()), f"{task.name} has the limits {found}")
    passed("a container and a process task have their CPU, memory and process limits in cgroup v2")

    reserved = int(container.read("$cgroup/cpu.weight")[0])
    unreserved = int(plain.read("$cgroup/cpu.weight")[0])
    expect(reserved > unreserved, f"reserving CPU gives the weight {reserved}, and not reserving {unreserved}")
    passed(f"reserving 100m raises a container's CPU weight from {unreserved} to {reserved}")

    daemon = int(cluster.vm.run(f"cat /proc/{main_pid(cluster.vm)}/oom_score_adj"))
    scores = [int(task.read("$process/oom_score_adj")[0]) for task in (plain, process)]
    expect(daemon < 0 <= min(scores), f"the daemon's OOM score is {daemon}, and the tasks have {scores}")
    passed(f"the daemon's OOM score is {daemon}; a container and a process task have {scores}")
    for task in (plain, container, process):
        cluster.delete(task.name)


def memory_limit(cluster: VmCluster) -> None:
    jobs = {"greedy": "", "greedy-process": "runtime: process"}
    for name, runtime in jobs.items():
        # A crash loop would take all of the emulated core.
        more = f"{runtime}\n{LIMITS}\nrestart: {{condition: never}}\nreschedule: {{attempts: 0}}"
        cluster.submit(name, "exec dd if=/dev/zero of=/dev/null bs=100M count=1", more)
        until(f"{name} is reported", partial(was_out_of_memory, cluster, name), PATIENCE, interval=3)
        cluster.delete(name)
    passed("a container and a process task that exceed their memory limit are killed, and reported as out of memory")


def was_out_of_memory(cluster: VmCluster, job: str) -> bool:
    return "out of memory" in cluster.quorate(f"ps --all -o json {job}").lower()


def write_until(client: Machine, prefix: str, acknowledged: list[str], stopping: threading.Event) -> None:
    for number in itertools.count():
        name = f"{prefix}-{number}"
        if client.succeeds(f"echo {name} | quorate config create --timeout 30s {name} -"):
            acknowledged.append(name)
        if stopping.is_set():
            return


def power_cut(cluster: VmCluster) -> None:
    vm = cluster.vm
    # Another voter's copy would hide a write that the VM's disk had lost.
    cluster.leave_vm_alone()
    boot = vm.boot_id()
    acknowledged: list[str] = []
    stopping = threading.Event()
    with ThreadPoolExecutor() as threads:
        for writer in "abc":
            threads.submit(write_until, cluster.client, f"cut-{boot[:8]}-{writer}", acknowledged, stopping)
        try:
            until("writes succeed", lambda: len(acknowledged) >= WRITES_BEFORE_THE_CUT, PATIENCE, interval=0.01)
            vm.kill()
        finally:
            stopping.set()
    vm.start()
    vm.await_boot(boot)
    stored = until(
        "the manager serves", lambda: cluster.quorate("config ls --timeout 1m -q"), PATIENCE, interval=3
    ).split()
    lost = set(acknowledged) - {name.rpartition("/")[2] for name in stored}
    expect(not lost, f"acknowledged writes were lost: {sorted(lost)}")
    passed(f"all {len(acknowledged)} writes that the only voter had acknowledged survived a power cut")
