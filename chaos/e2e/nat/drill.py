"""Three managers that cannot reach their own advertised addresses: set-up, each as the leader, and reboots."""

from e2e.harness.bed import MANAGERS, address
from e2e.harness.checks import exit_on_failure, expect, expect_equal, passed
from e2e.harness.cli import leader, until_healthy
from e2e.harness.tasks import job
from e2e.nat import addresses, reboot
from e2e.nat.hosts import quorate, shell, wire


def serves_itself_as_leader(host: str) -> None:
    """The host's agent is redirected to its own address, and dials back to it for `exec`."""
    until_healthy()
    if leader() != host:
        quorate(host, "cluster", "transfer-leader", host)
    quorate(host, "run", str(job(f"on-{host}", host, ["sleep", "3600"])))
    own = ("-m", f"{address(host)}:7420") if host == "m1" else ()
    expect_equal(f"exec on {host}", quorate(host, *own, "exec", f"on-{host}[0]", "--", "echo", "ok"), "ok\n")
    report = shell(host, "quorate doctor || true")
    expect(f"manager {host}" in report and "cannot connect" not in report, f"doctor on {host}:\n{report}")
    passed(f"{host} serves its own agent and CLI as the leader")


def main() -> None:
    wire()
    addresses.form()
    for host in MANAGERS:
        serves_itself_as_leader(host)
    reboot.deploy()
    reboot.by_default()
    reboot.with_kept_secrets()
    reboot.removal()


if __name__ == "__main__":
    with exit_on_failure():
        main()
