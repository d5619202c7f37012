"""Volumes through `cluster leave`, and without their file system."""

from e2e.harness.checks import expect, passed
from e2e.machines.fleet import Fleet
from e2e.machines.machine import until

MOUNT = "/mnt/shared"
AGENT_CONFIG = "/var/lib/quorate/node/agent.toml"


def job(name: str, node: str, volume: str) -> str:
    return f"""
apiVersion: quorate/v1
name: {name}
image: quorate-test/busybox:1
command: [sh, -c, "trap exit TERM; sleep 86400 & wait"]
placement: {{constraints: [node.name == {node}]}}
volumes: {{{name}: {volume}}}
mounts: ["{name}:/data"]
"""


def expect_data(fleet: Fleet, name: str) -> None:
    content = until("the task reads its file", lambda: fleet.execute(name, "cat /data/file"), 180, 1)
    expect(content == "precious", f"the file contains {content!r}")


def delete(fleet: Fleet, name: str) -> None:
    fleet.quorate(f"stop --purge --yes {name}")
    until("the volume is deleted", lambda: fleet.client.run(f"quorate volume rm --yes {name}; echo ok"))


def rejoin(fleet: Fleet) -> None:
    node = fleet.nodes[2]
    fleet.quorate("run -", stdin=job("kept", node.name, "{managed: true}"))
    fleet.execute("kept", "echo precious >/data/file")
    fleet.quorate(f"node demote --yes {node.name}")
    until("the node leaves", lambda: node.run("quorate cluster leave --yes; echo ok"))
    expect(not node.run("docker ps --quiet"), "`cluster leave` left a container running")
    fleet.quorate(f"node rm --force --yes {node.name}")
    fleet.quorate(f"cluster join --ssh root@{node.address} --manager --package quorate.deb")
    expect_data(fleet, "kept")
    delete(fleet, "kept")
    fleet.await_healthy()
    passed("a manager with a volume leaves and joins again, and the task finds its data")


def missing_mount(fleet: Fleet) -> None:
    node = fleet.nodes[0]
    mount = f"mount --bind /srv/export {MOUNT}"

    def is_offered() -> bool:
        return "nfs" in fleet.quorate("volume classes").split()

    storage = f'\n[storage.nfs]\npath = "{MOUNT}/quorate"\nshared = true\n'
    node.run(f"mkdir -p {MOUNT} /srv/export; cp {AGENT_CONFIG} /root/agent.toml")
    try:
        node.run(f"cat >>{AGENT_CONFIG}; systemctl restart quorate", stdin=storage.encode())
        fleet.await_healthy()
        expect(not is_offered(), "the class is offered without its file system")
        status, output = fleet.client.attempt("quorate run -", stdin=job("media", node.name, "{class: nfs}").encode())
        expect(status != 0, f"a job got a volume without the file system:\n{output}")
        expect(not node.run(f"ls -A {MOUNT}"), "something was created on the root disk")

        node.run(mount)
        until("the class is offered", is_offered)
        fleet.quorate("run -", stdin=job("media", node.name, "{class: nfs}"))
        fleet.execute("media", "echo precious >/data/file")

        # Nothing mounts it at boot.
        node.reboot()
        fleet.await_healthy()
        until("the class is withdrawn", lambda: not is_offered())
        advice = "\n".join(
            fleet.quorate(command) for command in ("volume ls", "volume inspect media", "ps --all media")
        )
        expect("volume rm" not in advice, f"a hint suggests deleting intact data:\n{advice}")
        expect(not node.run(f"ls -A {MOUNT}"), "something was created on the root disk")
        node.run(mount)
        expect_data(fleet, "media")
        delete(fleet, "media")
    finally:
        node.run(f"cp /root/agent.toml {AGENT_CONFIG}; systemctl restart quorate; umount --quiet {MOUNT} || true")
    passed("a shared class is offered only while it is mounted, and its volume returns with the mount")
