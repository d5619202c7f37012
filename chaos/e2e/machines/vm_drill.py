"""The VM drill: a manager on an emulated machine with cgroup v2, its own OOM killer and its own disk."""

from e2e.machines import exhaustion_steps, kernel_steps, vm_cluster
from e2e.machines.steps import run_steps

STEPS = {
    "cpu": exhaustion_steps.cpu,
    "memory": exhaustion_steps.memory,
    "process-ids": exhaustion_steps.process_ids,
    "disk": exhaustion_steps.disk,
    "limits": kernel_steps.limits,
    "memory-limit": kernel_steps.memory_limit,
    # Last, because it leaves the VM as the leader, which takes most of the emulated core.
    "power-cut": kernel_steps.power_cut,
}

if __name__ == "__main__":
    run_steps("vm", "vm", vm_cluster.set_up, STEPS)
