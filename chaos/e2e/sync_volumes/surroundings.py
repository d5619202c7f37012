"""Scenarios about the machines around a synchronous volume: their network, their other resources and what they lack."""

import re

from e2e.harness.checks import expect, expect_equal, passed
from e2e.harness.kernels.bed import Bed, slowly
from e2e.harness.kernels.machine import Machine, patiently
from e2e.sync_volumes import by_hand
from e2e.sync_volumes.changes import until_no_resources
from e2e.sync_volumes.databases import SQLITE
from e2e.sync_volumes.stack import Stack

REPLICATION_PORTS = "sport >= :61500 and sport <= :61755"
TOOLS = "/usr/sbin/drbd{adm,meta,setup}"
NEW_CONTAINER = "docker run --rm --pull never quorate-test/sqlite:1"


def listeners(machine: Machine) -> list[str]:
    """The ADDRESS:PORT of each replication port that accepts connections."""
    return [line.split()[3] for line in machine.run(f"ss -Hltn '{REPLICATION_PORTS}'").splitlines()]


def connects(machine: Machine, container: str, endpoint: str) -> bool:
    """`container` is the command prefix that enters one, or empty for the machine itself."""
    address, port = endpoint.split(":")
    if container:
        return machine.attempt(f"{container} nc -w 2 {address} {port} -e true").succeeded
    return machine.attempt(f"timeout 2 bash -c ': </dev/tcp/{address}/{port}'").succeeded


def closed_port(bed: Bed) -> None:
    """Replication is authenticated, and neither the third machine nor a container reaches its port."""
    stack = Stack(bed)
    stack.up()
    roles = stack.until_protected()
    settings = roles.primary.run("drbdsetup show all")
    expect("cram-hmac-alg" in settings and "shared-secret" in settings, "the peers do not authenticate each other")
    expect(not stack.inspect()["standby"]["sync"].get("encrypted"), "the status calls replication over VXLAN encrypted")
    strangers = {
        "the third machine": (roles.third, ""),
        "a container on the third machine": (roles.third, NEW_CONTAINER),
        "the application's container": (roles.primary, f"docker exec {stack.container(roles.primary)}"),
        "another container on the primary": (roles.primary, NEW_CONTAINER),
    }
    for name, (machine, container) in strangers.items():
        published = f"{roles.primary.address}:{SQLITE.port}"
        expect(connects(machine, container, published), f"{name} cannot even reach the published port")
    # DRBD listens only while its peer is missing. At any other time, a refusal would prove nothing.
    roles.standby.cut_power()
    slowly.until("the status to show the stale copy", lambda: stack.sync_state() == "SYNC_STATE_STALE")
    [endpoint] = patiently.until("the primary to listen for its peer", lambda: listeners(roles.primary))
    for name, (machine, container) in strangers.items():
        expect(not connects(machine, container, endpoint), f"{name} has connected to {endpoint}")
    patiently.until("the port to be still in use", lambda: endpoint in listeners(roles.primary))


def foreign_resource(bed: Bed) -> None:
    """Another DRBD resource stays as it is, while a volume comes, its agents restart and it goes."""
    # Any two machines that Quorate chooses include one of these.
    owners = bed.machines[:2]
    by_hand.set_up(*owners)
    before = [by_hand.describe(machine) for machine in owners]
    stack = Stack(bed)
    stack.up()
    for machine in owners:
        machine.restart_node()
        stack.until_protected()
    expect_equal("the other resource beside a volume", [by_hand.describe(machine) for machine in owners], before)
    stack.down()
    until_no_resources(bed)
    expect_equal("the other resource afterwards", [by_hand.describe(machine) for machine in owners], before)
    owners[0].run(f"dd if=/dev/zero of={by_hand.MOUNT_POINT}/file bs=1M count=1 conv=fsync")


def expect_refusal(bed: Bed, remedy: str) -> None:
    def contents() -> list[object]:
        volumes = bed.document("volume", "ls").get("volumes", [])
        return [bed.document("job", "ls").get("jobs"), [volume["name"] for volume in volumes]]

    before = contents()
    done = Stack(bed).attempt("up", "--timeout", "60s")
    expect(not done.succeeded, f"`up` has succeeded:\n{done.output}")
    expect_equal("the jobs and volumes after the refusal", contents(), before)
    names_node = any(re.search(rf"\b{machine}\b", done.output) for machine in bed.machines)
    expect(names_node, f"the refusal names no node:\n{done.output}")
    expect(re.search(remedy, done.output, re.IGNORECASE), f"the refusal lacks the remedy '{remedy}':\n{done.output}")
    passed(f"refused:\n{done.output.strip()}")


def hide_tools(machine: Machine, paths: str) -> None:
    machine.run(f"mkdir /root/hidden; mv {paths} /root/hidden; sync")


def restore_tools(bed: Bed) -> None:
    for machine in bed.machines:
        if machine.attempt("test -d /root/hidden").succeeded:
            machine.run("mv /root/hidden/* /usr/sbin; rmdir /root/hidden; sync")
            machine.restart_node()
    bed.until_healthy()


def no_tools(bed: Bed) -> None:
    """Without drbd-utils, `up` names a node and the package, and changes nothing."""
    for machine in bed.machines:
        hide_tools(machine, TOOLS)
        machine.restart_node()
        bed.until_healthy()
    expect_refusal(bed, "drbd-utils")


def too_few_machines(bed: Bed) -> None:
    """With one machine that takes tasks, `up` names a node and a remedy, and changes nothing."""
    for machine in bed.machines[1:]:
        bed.quorate("node", "cordon", machine.name)
    expect_refusal(bed, r"\b(uncordon|join|add)\b")
