"""Failures reach webhooks, signed and grouped, across a leader kill and while a webhook is down or hangs."""

import os
import signal
import subprocess
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from e2e.harness.checks import exit_on_failure, expect, expect_equal, passed
from e2e.harness.local_cluster import LocalCluster, job_file, local_cluster
from e2e.harness.wait import Wait
from e2e.notifications.receiver import PATH, Receiver

until = Wait(150, interval=0.5).until


@dataclass
class Drill:
    cluster: LocalCluster
    ops: Receiver
    chat: Receiver
    secret: str = ""

    def arrives(self, status: str, kind: str, subject: str) -> Any:
        return until(f"{status} {kind} of {subject}", lambda: self.ops.matching(status, kind, subject))[-1]

    def target(self, name: str) -> Any:
        return next(one for one in self.cluster.json("notify ls")["targets"] if one["name"] == name)


def self_signed(directory: Path) -> tuple[Path, Path]:
    """A certificate for 127.0.0.1, and a file that also has its key."""
    certificate = directory / "receiver.crt"
    key = directory / "receiver.key"
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 -subj /CN=receiver"
    extensions = "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE"
    command = [*request.split(), *extensions.split(), "-keyout", str(key), "-out", str(certificate)]
    subprocess.run(command, check=True, capture_output=True)
    both = directory / "receiver.pem"
    both.write_text(certificate.read_text() + key.read_text())
    return certificate, both


def set_up(drill: Drill, root: Path) -> None:
    cluster = drill.cluster
    cluster.refused("notify set ops hooks.test/path", 5, "url", "https://")
    cluster.refused(f"notify set ops {drill.ops.url} --kinds node-down", 5, "node-lost")
    cluster.refused(f"notify test {drill.ops.url}", 5, "name")
    cluster.refused("notify test ops", 6, "no notification target ops")
    drill.secret = cluster.json(f"notify set ops {drill.ops.url}-wrong --group-wait 4s")["signingSecret"]
    cluster.refused("notify test ops", 1, "404")
    corrected = cluster.json(f"notify set ops {drill.ops.url} --group-wait 4s")
    expect_equal("the secret of a corrected target", corrected["signingSecret"], drill.secret)
    cluster.run("notify test ops")
    expect_equal("the message", drill.ops.accepted[0].json()["type"], "test")

    cluster.run("notify set chat --format slack", drill.chat.url + "\n")
    cluster.refused("notify test chat", 1, "certificate")
    cluster.run(f"notify set chat {drill.chat.url} --format slack --target-ca {root} --kinds run-failed,crash-loop")
    cluster.run("notify test chat")

    token = cluster.home / "operator.token"
    token.write_text(cluster.run("auth token create operator --policy operator -q"))
    cluster.refused(f"notify set mine {drill.ops.url} --auth-token-file {token}", 8, "admin")
    passed("only an admin sets targets; a wrong URL or an unknown certificate fails the test")


def failing_jobs(drill: Drill) -> None:
    cluster = drill.cluster
    update = {"onFailure": "rollback", "minHealthy": "2s"}
    cluster.submit("web", update=update)
    cluster.submit("report", "--detach", type="batch", periodic="* * * * *", restart="never", command=["false"])
    cluster.submit("worker", "--detach", command=["sh", "-c", "exit 3"])
    cluster.refused("run -", 4, stdin=job_file("web", update=update, command=["/missing/<!channel>"]))
    rollback = drill.arrives("firing", "deployment-failed", "job web")
    expect("version 2 was rolled back" in rollback["message"], f"the alert says: {rollback['message']}")
    drill.arrives("firing", "crash-loop", "job worker")
    drill.arrives("firing", "run-failed", "job report")
    expect("job report" in cluster.run("notify alerts"), "notify alerts does not list the failed run")
    passed("a rolled-back deployment, a crash loop and a failed periodic run are announced")


def recovering_jobs(drill: Drill) -> None:
    cluster = drill.cluster
    drill.chat.status = None
    cluster.submit("report", "--detach", type="batch", periodic="* * * * *", restart="never", command=["true"])
    cluster.run("job trigger report")
    until("a message to hang", lambda: drill.chat.unaccepted)
    cluster.submit("web", command=["sleep", "3601"], update={"minHealthy": "2s"})
    cluster.submit("worker")
    for kind, job in [("run-failed", "report"), ("deployment-failed", "web"), ("crash-loop", "worker")]:
        drill.arrives("resolved", kind, f"job {job}")
    cluster.run("stop report")
    until("the timeout to be shown", lambda: "no response within" in cluster.run("notify ls"))
    drill.chat.status = 200
    passed("a webhook that hangs holds up neither deployments nor another webhook, which hears of the recoveries")


def leader_kill(drill: Drill) -> None:
    cluster = drill.cluster
    drill.ops.status = None
    drill.ops.unaccepted.clear()
    for node in ("n2", "n3"):
        cluster.kill(node)
    until("the leader to be sending the loss", lambda: any(b"node-lost" in one.body for one in drill.ops.unaccepted))
    until("both nodes to be down", lambda: cluster.run("notify alerts").count("node-lost") == 2)
    drill.ops.status = 503
    killed = cluster.kill_leader()
    until("the next leader to be refused", lambda: "503" in drill.target("ops").get("error", ""))
    drill.ops.status = 200
    drill.arrives("firing", "node-lost", "node n2")
    together = [one for one in drill.ops.accepted if b"node n2" in one.body and b"node n3" in one.body]
    expect(together, "the two lost nodes did not share a message")
    drill.arrives("firing", "manager-lost", f"manager {killed}")

    for name in (killed, "n2", "n3"):
        cluster.restart(name)
    for kind, subject in [("manager-lost", f"manager {killed}"), ("node-lost", "node n2"), ("node-lost", "node n3")]:
        drill.arrives("resolved", kind, subject)
        expect_equal(f"announcements of {subject}", len(drill.ops.matching("firing", kind, subject)), 1)
    passed("a leader dies in the middle of a message; its successor delivers it, grouped, and announces that death")


def quorum_loss(drill: Drill) -> None:
    cluster = drill.cluster
    lost = ("m1", "m2")
    for name in lost:
        cluster.kill(name)
    drill.arrives("firing", "quorum-lost", "cluster")
    for name in lost:
        cluster.restart(name)
    drill.arrives("resolved", "quorum-lost", "cluster")
    announcements = [one for one in drill.ops.accepted if b"FIRING quorum-lost" in one.body]
    expect_equal("announcements of the lost quorum", len(announcements), 1)
    history = cluster.run("notify history --since 1h")
    expect("node-lost" in history and "crash-loop" in history, f"the history is incomplete:\n{history}")
    passed("the surviving manager announces a lost quorum once, and the history has the earlier incidents")


def own_backups_and_disks(drill: Drill) -> None:
    cluster = drill.cluster
    follower = next(name for name in cluster.managers if name != cluster.leader())
    obstacle = cluster.home / "obstacle"
    obstacle.write_text("")
    cluster.kill(follower)
    cluster.env |= {"QUORATE_MANAGER_BACKUP__DIR": f"{obstacle}/backups", "QUORATE_MANAGER_BACKUP__EVERY": "2s"}
    cluster.restart(follower)
    cluster.kill("n3")
    cluster.env["QUORATE_AGENT_PRESSURE__DISK_FREE"] = "1000TiB"
    cluster.restart("n3")
    drill.arrives("firing", "backup-failed", f"manager {follower}")
    until("disk pressure", lambda: "no new tasks" in str(drill.ops.matching("firing", "disk-filling", "node n3")))
    obstacle.unlink()
    drill.arrives("resolved", "backup-failed", f"manager {follower}")
    passed("a follower's failed backup and a node's full disk are announced")


def refused_events(drill: Drill) -> None:
    cluster = drill.cluster
    drill.ops.forbidden = [b"exit code 41", b"job unnamable"]
    for name, code in [("unnamable", 40), ("unquotable", 41), ("ordinary", 42)]:
        cluster.submit(name, "--detach", command=["sh", "-c", f"exit {code}"])
    expect("exit code 42" in drill.arrives("firing", "crash-loop", "job ordinary")["message"], "details are missing")
    expect("refused" in drill.arrives("firing", "crash-loop", "job unquotable")["message"], "no substitute arrived")
    until("a notice of the third", lambda: any(one.json()["dropped"] for one in drill.ops.accepted))
    until("the queue to empty", lambda: not drill.target("ops").get("pending"))
    expect("events that it refused" in cluster.run("notify ls"), "notify ls hides the refusals")
    passed("events that a webhook refuses arrive in a shorter form, and hold up no others")


def files_with(text: str, root: Path) -> list[str]:
    """The agents remove the directories of crashed tasks during the search."""
    found = []
    for directory, _, names in os.walk(root):
        for name in names:
            file = Path(directory, name)
            with suppress(FileNotFoundError):
                if file.is_file() and text.encode() in file.read_bytes():
                    found.append(str(file))
    return found


def review(drill: Drill) -> None:
    cluster = drill.cluster
    expect(all(one.is_signed_with(drill.secret) for one in drill.ops.accepted), "a signature is wrong")
    until("the chat to catch up", lambda: not drill.target("chat").get("pending"))
    chat = "\n".join(one.json()["text"] for one in drill.chat.accepted)
    expect("RESOLVED run-failed: job report" in chat and "node-lost" not in chat, f"the chat got:\n{chat}")
    shown = cluster.run("notify ls -o json") + cluster.run("audit -o json") + cluster.run("raft log tail -o json")
    for text in (PATH, drill.secret):
        leaks = files_with(text, cluster.home)
        expect(text not in shown and not leaks, f"a credential is shown or stored in the clear: {leaks}")
    passed("every message is signed, filters apply, and no log or file has a URL's path or the secret")


def main() -> None:
    # Unwind on SIGTERM, so that the cluster is removed.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with exit_on_failure(), local_cluster(managers=3) as cluster:
        for node in ("n1", "n2", "n3"):
            cluster.add_agent(node)
        cluster.run("node cordon n2")
        cluster.run("node cordon n3")
        root, chain_and_key = self_signed(cluster.home)
        drill = Drill(cluster, ops=Receiver(), chat=Receiver(chain_and_key))
        set_up(drill, root)
        faults = (failing_jobs, recovering_jobs, leader_kill, quorum_loss, own_backups_and_disks, refused_events)
        for step in (*faults, review):
            step(drill)


if __name__ == "__main__":
    main()
