"""What `survive: node-loss` refuses, what it does to a running stack, and how a broken promise is announced."""

import argparse
import json
import time
from typing import Any

from e2e.harness.bed import BED, HOSTS, OUTSIDE, address, enroll, run
from e2e.harness.checks import exit_on_failure, expect, expect_equal, passed
from e2e.harness.cli import attempt, cli, document, quorate, until_healthy
from e2e.harness.commands import run_command
from e2e.harness.power import plug_in, unplug
from e2e.harness.tasks import IMAGE
from e2e.harness.wait import Wait
from e2e.notifications.receiver import Receiver

STEPS = ("refusals", "losses", "recreate")
# The hosts share /dev, but each has its own /run and /var/lib.
STICK = "/run/stick"
PATH = "/var/lib/notes"
# It declares a volume, and only m2 has it.
LOCAL_IMAGE = "quorate-test/notes:1"
# One of each kind of data, by service.
DIRECTORIES = {"app": ("/named", "/anonymous", "/project", "/path"), "cache": ("/declared",)}
INVALID = 5

until = Wait(180, interval=2).until


def service(**keys: object) -> dict[str, Any]:
    return {"image": IMAGE, "pull_policy": "never", "init": True, "command": "sleep 1d", **keys}


class Stack:
    def __init__(self, **services: dict[str, Any]) -> None:
        self.services = services
        self.settings: dict[str, Any] = {"survive": "node-loss", "update": {"minHealthy": "1s"}}
        self.file = BED / "notes/compose.json"
        self.file.parent.mkdir(exist_ok=True)

    def compose(self, *words: str, status: int = 0) -> str:
        project = {"name": "notes", "services": self.services, "volumes": {"data": {}}, "x-quorate": self.settings}
        self.file.write_text(json.dumps(project))
        done = run_command([*cli(), "compose", "-f", self.file, *words], 300)
        expect(done.status == status, f"{done.command} exited with {done.status}:\n{done.output}")
        return done.output

    def inside(self, name: str, script: str) -> str | None:
        return attempt("compose", "-p", "notes", "exec", "-T", name, "sh", "-c", script)

    def tasks(self, name: str) -> dict[str, str]:
        """The node of each running task."""
        tasks = document("ps", f"notes-{name}").get("tasks", [])
        return {task["id"]: task["node"] for task in tasks if task["state"].endswith("RUNNING")}

    def write(self, text: str) -> None:
        for name, directories in DIRECTORIES.items():
            script = " && ".join(f"echo {text} >{directory}/note" for directory in directories)
            expect(self.inside(name, script) is not None, f"{name} cannot write")

    def has(self, text: str) -> bool:
        return all(
            self.inside(name, "cat " + " ".join(f"{one}/note" for one in directories)) == f"{text}\n" * len(directories)
            for name, directories in DIRECTORIES.items()
        )


def refused(what: str, stack: Stack, *words: str) -> None:
    output = stack.compose("up", status=INVALID)
    expect(all(word in output for word in words), f"the refusal does not name {words}:\n{output}")
    expect_equal("jobs", document("job", "ls").get("jobs", []), [])
    expect_equal("volumes", document("volume", "ls").get("volumes", []), [])
    passed(f"{what} is refused, and nothing changes:\n{output}")


def refusals() -> None:
    run("on", "m2", "mknod", STICK, "c", "1", "5")
    refused("a device on one node", Stack(radio=service(devices=[f"{STICK}:/dev/ttyUSB0"])), "radio would not", STICK)
    pinned = service(volumes=["data:/data"], deploy={"placement": {"constraints": ["node.hostname == m2"]}})
    refused("a constraint to one node", Stack(db=pinned), "db would not", "== m2")
    memory = int(document("node", "ls")["nodes"][0]["allocatable"]["memoryBytes"])
    large = service(deploy={"resources": {"reservations": {"memory": str(memory * 2 // 3)}}})
    refused("too little room", Stack(web=large, api=large, db=large), "api would not", "memory")


def deploy_unprotected() -> Stack:
    container = run("on", "m2", "docker", "create", IMAGE, "true").strip()
    run("on", "m2", "docker", "commit", "--change", "VOLUME /declared", container, LOCAL_IMAGE)
    stack = Stack(
        setup=service(command="touch /named/ready", volumes=["data:/named"]),
        app=service(
            volumes=["data:/named", "/anonymous", "./files:/project", f"{PATH}:/path"],
            depends_on={"setup": {"condition": "service_completed_successfully"}},
            stop_grace_period="10m",
        ),
        reader=service(volumes=["data:/named:ro"], **{"x-quorate": {"survive": "none"}}),
        cache=service(image=LOCAL_IMAGE),
        web=service(scale=2, volumes=["/etc/machine-id:/etc/machine-id"]),
    )
    # The CLI runs on m1. The data has to return to a machine that still has its old files.
    stack.settings["placement"] = {"constraints": ["node.name != m1"]}
    del stack.settings["survive"]
    quorate("node", "cordon", "m3")
    stack.compose("up")
    quorate("node", "uncordon", "m3")
    return stack


def toggle_line(stack: Stack, text: str) -> None:
    before = [stack.tasks(name) for name in ("app", "reader", "cache")]
    if not stack.settings.pop("survive", None):
        stack.settings["survive"] = "node-loss"
    output = stack.compose("up")
    expect_equal("tasks", [stack.tasks(name) for name in ("app", "reader", "cache")], before)
    expect(stack.has(text), "the data has changed")
    passed(f"the line is {'added' if 'survive' in stack.settings else 'removed'} without a restart:\n{output}")


def status() -> str:
    return run_command([*cli(), "status", "--stack", "notes"], 60).output


def lose_and_return(stack: Stack, receiver: Receiver, host: str) -> None:
    def alerts(state: str) -> list[Any]:
        return receiver.matching(state, "promise-broken", "stack notes")

    earlier = len(alerts("resolved"))
    until("the replicas to be apart", lambda: sorted(stack.tasks("web").values()) == ["m2", "m3"])
    expect_equal("the node of the data", list(stack.tasks("app").values()), [host])
    stack.write(host)
    # The write must be older than the loss that is stated.
    time.sleep(float(document("compose", "-p", "notes", "check")["maxLostWrites"].removesuffix("s")))
    cut = unplug(host)
    until("all data to be back", lambda: stack.has(host))
    until("the reader to be back", lambda: stack.inside("reader", "cat /named/note") == f"{host}\n")
    passed(f"without {host}, every kind of data is back")

    until("the alert", lambda: len(alerts("firing")) > earlier)
    shown = status()
    expect("would not survive" in shown, f"the status lacks the condition:\n{shown}")
    stack.services["web"]["environment"] = {"FIX": host}
    output = stack.compose("up")
    expect("does not hold" in output, f"up does not warn:\n{output}")
    passed(f"the promise is reported as broken, and a fix is deployed all the same:\n{shown}{output}")

    plug_in(cut)
    until("the alert to be resolved", lambda: len(alerts("resolved")) > earlier)
    until("the stack to be healthy", lambda: "is healthy" in status())
    expect_equal("alerts", len(alerts("firing")), earlier + 1)
    passed(f"{host} is back, and the promise holds again with no command")


def recreate_during_outage() -> None:
    stack = Stack(db=service(volumes=["data:/data"]))
    stack.settings["placement"] = {"constraints": ["node.name != m1"]}
    stack.compose("up", "--remove-orphans")
    expect(stack.inside("db", "echo kept >/data/note") is not None, "db cannot write")
    time.sleep(float(document("compose", "-p", "notes", "check")["maxLostWrites"].removesuffix("s")))
    (host,) = stack.tasks("db").values()
    cut = unplug(host)
    until("the data to be back", lambda: stack.inside("db", "cat /data/note") == "kept\n")
    stack.compose("down")
    output = stack.compose("up")
    expect("does not hold yet" in output, f"up does not warn:\n{output}")
    expect_equal("the note", stack.inside("db", "cat /data/note"), "kept\n")
    plug_in(cut)
    until("the promise to hold", lambda: attempt("compose", "-p", "notes", "check") is not None)
    passed(f"without {host}, the stack goes down and comes up with its data:\n{output}")


def losses() -> None:
    receiver = Receiver(host=OUTSIDE)
    # Without the filter, a broken promise is only an effect of the lost machine.
    quorate("notify", "set", "ops", receiver.url, "--group-wait", "1s", "--kinds", "promise-broken")
    stack = deploy_unprotected()
    stack.write("first")
    toggle_line(stack, "first")
    expect("first" in stack.compose("run", "-T", "--no-deps", "app", "cat", "/path/note"), "run misses the data")
    for host in ("m2", "m3"):
        lose_and_return(stack, receiver, host)
    toggle_line(stack, "m3")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--steps", nargs="+", choices=STEPS, default=STEPS)
    steps = parser.parse_args().steps
    enroll("m1", "init")
    if "refusals" in steps:
        refused("a single machine", Stack(db=service(volumes=["data:/data"])), "db would not", "m1")
    for host in HOSTS[1:]:
        token = quorate("cluster", "token", "create", "--role", "manager", "-q").strip()
        enroll(host, "join", address("m1"), "--token", token)
    until_healthy()
    if "refusals" in steps:
        refusals()
    if "losses" in steps:
        losses()
    if "recreate" in steps:
        recreate_during_outage()


if __name__ == "__main__":
    with exit_on_failure():
        main()
