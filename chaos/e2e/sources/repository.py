"""A private repository on the forge, and a developer's checkout of it."""

import os
from collections.abc import Mapping
from pathlib import Path

from e2e.harness.commands import run_command
from e2e.sources.forge import OWNER, Forge


def make_age_key(file: Path) -> str:
    """Writes an identity, and returns its recipient."""
    run_command(["age-keygen", "-o", file], 60).checked()
    return run_command(["age-keygen", "-y", file], 60).checked().stdout.strip()


class Repository:
    def __init__(self, forge: Forge, directory: Path) -> None:
        self.forge = forge
        self.directory = directory
        self.name = directory.name
        self.url = f"{forge.url}/{OWNER}/{self.name}.git"
        self.ssh_url = f"{forge.ssh_url}/{OWNER}/{self.name}.git"
        forge.call("user/repos", {"name": self.name, "private": True, "default_branch": "main"})
        directory.mkdir(parents=True)
        self.git("init", "--initial-branch=main")
        self.git("remote", "add", "origin", self.url.replace("://", f"://{OWNER}:{forge.token}@"))
        self.git("config", "http.sslCAInfo", str(forge.ca))
        self.git("config", "user.name", OWNER)
        self.git("config", "user.email", f"{OWNER}@forge.test")

    def _run(self, *words: str, stdin: str | None = None) -> str:
        # The user's own settings and keys stay out of it.
        environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(self.directory.parent),
            "GIT_CONFIG_NOSYSTEM": "1",
            "GIT_TERMINAL_PROMPT": "0",
            "SOPS_DISABLE_VERSION_CHECK": "1",
        }
        return run_command(words, 120, stdin=stdin, environment=environment, directory=self.directory).checked().stdout

    def git(self, *words: str, stdin: str | None = None) -> str:
        return self._run("git", *words, stdin=stdin).strip()

    def write(self, files: Mapping[str, str]) -> None:
        for name, text in files.items():
            file = self.directory / name
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text)
            if text.startswith("#!"):
                file.chmod(0o755)

    def write_encrypted(self, files: Mapping[str, str], recipient: str) -> None:
        for name, text in files.items():
            ciphertext = self._run("sops", "encrypt", "--age", recipient, "--filename-override", name, stdin=text)
            self.write({name: ciphertext})

    def push(self, subject: str, *commit_options: str) -> str:
        """Commits the whole directory, and returns the commit's ID."""
        self.git("add", "--all")
        self.git("commit", "--quiet", "--allow-empty", "--message", subject, *commit_options)
        return self._publish("HEAD")

    def push_crowded(self, thousands: int) -> str:
        """Pushes a commit with that many more files. They share one directory object, and never reach the disk."""
        blob = self.git("hash-object", "-w", "--stdin", stdin="")
        files = self.git("mktree", stdin="".join(f"100644 blob {blob}\t{number}\n" for number in range(1000)))
        directories = "".join(f"040000 tree {files}\tcrowd-{number}\n" for number in range(thousands))
        root = self.git("mktree", stdin=f"{self.git('ls-tree', 'HEAD')}\n{directories}")
        return self._publish(self.git("commit-tree", root, "-p", "HEAD", "-m", "Add many files"))

    def _publish(self, commit: str) -> str:
        self.git("push", "--quiet", "--force", "origin", f"{commit}:refs/heads/main")
        return self.git("rev-parse", commit)

    def add_webhook(self, url: str, secret: str) -> None:
        config = {"url": url, "content_type": "json", "secret": secret}
        hook = {"type": "gitea", "active": True, "events": ["push"], "config": config}
        self.forge.call(f"repos/{OWNER}/{self.name}/hooks", hook)

    def add_deploy_key(self, public_key: str) -> None:
        self.forge.call(f"repos/{OWNER}/{self.name}/keys", {"title": "quorate", "key": public_key, "read_only": True})
