"""Takes synchronous volumes through their life. Each scenario has a new stack, and can run alone."""

from e2e.harness.checks import exit_on_failure
from e2e.harness.kernels.bed import enter
from e2e.sync_volumes import changes, failures, scenarios, surroundings

SCENARIOS = {
    "convert": changes.convert,
    "interrupted-conversion": changes.interrupted_conversion,
    "takeover": changes.takeover,
    "backup": changes.backup,
    "export": changes.export,
    "grow": changes.grow,
    "grow-unsized": changes.grow_unsized,
    "move": changes.move,
    "drain": changes.drain,
    "unsynced": failures.unsynced,
    "replace-standby": failures.replace_standby,
    "interrupted-catch-up": failures.interrupted_catch_up,
    "unseen-failure": failures.unseen_failure,
    "no-quorum": failures.no_quorum,
    "agent-restart": failures.agent_restart,
    "full-primary": failures.full_primary,
    "full-standby": failures.full_standby,
    "closed-port": surroundings.closed_port,
    "foreign-resource": surroundings.foreign_resource,
    "no-tools": surroundings.no_tools,
    "too-few-machines": surroundings.too_few_machines,
}


def main() -> None:
    options = scenarios.parser("sync-volumes-lifecycle", __doc__, SCENARIOS).parse_args()
    bed = enter(options.bed)
    scenarios.run(bed, options, SCENARIOS, lambda: scenarios.reset(bed))


if __name__ == "__main__":
    with exit_on_failure():
        main()
