"""The disks below a synchronous volume are damaged, fill up or fail. Each scenario has a new stack, and can run alone."""

from e2e.harness.checks import exit_on_failure
from e2e.harness.kernels.bed import enter
from e2e.sync_volumes import damage, outages, room, scenarios

SCENARIOS = {
    "truncated-standby": damage.truncated_standby,
    "removed-standby": damage.removed_standby,
    "replaced-standby": damage.replaced_standby,
    "truncated-primary": damage.truncated_primary,
    "removed-primary": damage.removed_primary,
    "overwritten": damage.overwritten,
    "overwritten-unwatched": damage.overwritten_unwatched,
    "overwritten-offline": damage.overwritten_offline,
    "restored-machine": damage.restored_machine,
    "briefly-restored": damage.briefly_restored,
    "unmountable-standby": damage.unmountable_standby,
    "free-space": room.free_space,
    "full-machines": room.full_machines,
    "many-files": room.many_files,
    "file-system-error": outages.file_system_error,
    "hung-disk": outages.hung_disk,
    "cannot-attach": outages.cannot_attach,
    "cannot-attach-alone": outages.cannot_attach_alone,
    "older-state": outages.older_state,
    "busy-deletion": outages.busy_deletion,
    "stall-in-catch-up": outages.stall_in_catch_up,
}


def main() -> None:
    options = scenarios.parser("sync-volumes-disks", __doc__, SCENARIOS).parse_args()
    bed = enter(options.bed)
    scenarios.run(bed, options, SCENARIOS, lambda: scenarios.reset(bed))


if __name__ == "__main__":
    with exit_on_failure():
        main()
