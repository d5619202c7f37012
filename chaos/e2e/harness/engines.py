"""What the hosts' Docker engines run, without asking Quorate."""

from e2e.harness.bed import BED, HOSTS, run
from e2e.harness.checks import expect

# A container's name does not say which job it belongs to.
DESCRIPTION = '{{.Name}} of {{index .Config.Labels "quorate.job"}} since {{.State.StartedAt}}'


def containers() -> set[str]:
    """The running containers, each with its host and start time, so that a restart in place makes a difference."""
    found = set()
    for host in HOSTS:
        socket = BED / "hosts" / host / "docker.sock"
        if not socket.exists():
            continue
        docker = ("docker", "--host", f"unix://{socket}")
        if ids := run(*docker, "ps", "--quiet").split():
            described = run(*docker, "inspect", "--format", DESCRIPTION, *ids)
            found |= {f"{host}{line}" for line in described.splitlines()}
    return found


def expect_untouched(title: str, before: set[str]) -> None:
    after = containers()
    expect(before, f"{title}: no container was running")
    stopped = sorted(before - after)
    started = sorted(after - before)
    expect(before == after, f"{title}: {len(stopped)} of {len(before)} containers stopped: {stopped}; new: {started}")
