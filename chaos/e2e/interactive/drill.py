"""Forwarded ports and one-off commands under faults. It needs three dedicated managers and one agent."""

from e2e.harness.checks import exit_on_failure, expect, passed
from e2e.harness.cli import document, quorate
from e2e.interactive import ports, project, runs


def main() -> None:
    project.deploy()
    passed(runs.check_lost_clients())
    passed(runs.check_manager_failures())
    passed(runs.check_agent_restart())
    passed(runs.check_permissions())
    passed(ports.check_access())
    for result in ports.check_forwarding():
        passed(result)
    quorate("compose", "-f", project.FILE, "down")
    expect(not document("job", "ls").get("jobs"), "down has left a job behind")
    passed("down removes a one-off task that is still running")


if __name__ == "__main__":
    with exit_on_failure():
        main()
