"""A quick move, backup and restore, for the gate."""

import json

from e2e.harness.bed import BED, until
from e2e.harness.checks import expect_equal
from e2e.harness.cli import attempt, document, quorate
from e2e.harness.tasks import IMAGE
from e2e.transfers import tree


def check_move(name: str, host: str) -> str:
    """Moves a volume that has a running task."""
    quorate("cp", f"volume:{name}:/", BED / "before-move")
    quorate("volume", "move", name, host)
    expect_equal("the volume's node", document("volume", "inspect", name)["volume"]["node"], host)
    quorate("cp", f"volume:{name}:/", BED / "after-move")
    tree.expect_same(BED / "after-move", BED / "before-move")
    return "move: a volume arrives with its task and all its metadata"


def check_backup() -> str:
    (BED / "password").write_text("secret\n")
    notes = {"image": IMAGE, "pull_policy": "never", "command": ["sleep", "3600"], "stop_signal": "SIGKILL"}
    project = {
        "name": "saved",
        "services": {"notes": notes | {"volumes": ["data:/data"]}},
        "volumes": {"data": {"x-quorate": {"backup": {"target": str(BED / "repository"), "passwordSecret": "restic"}}}},
        "secrets": {"restic": {"file": "./password"}},
    }
    (BED / "saved.json").write_text(json.dumps(project))
    quorate("compose", "-f", BED / "saved.json", "up", "--detach")
    inside = ("exec", "saved-notes[0]", "--", "sh", "-c")
    until("the task to write", lambda: attempt(*inside, "echo saved | tee /data/note"))
    quorate("volume", "backup", "saved_data")
    quorate(*inside, "echo later >/data/note")
    quorate("volume", "restore", "saved_data", "--yes")
    until("the task to have the backup", lambda: attempt(*inside, "cat /data/note") == "saved\n")
    return "backup: a Compose project's volume is backed up with its own secret, and restored"
