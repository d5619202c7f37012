"""A Gitea with HTTPS under its own CA, SSH and signed webhooks."""

import json
import os
import pwd
import re
import secrets
import shutil
import signal
import ssl
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.request import HTTPSHandler, ProxyHandler, Request, build_opener

from e2e.harness.checks import Failure, expect
from e2e.harness.commands import run_command
from e2e.harness.wait import Wait

OWNER = "acme"

SETTINGS = """\
WORK_PATH = {home}
[server]
PROTOCOL = https
DOMAIN = {host}
HTTP_ADDR = {host}
HTTP_PORT = {https_port}
ROOT_URL = https://{host}:{https_port}/
CERT_FILE = {home}/server.pem
KEY_FILE = {home}/server.key
OFFLINE_MODE = true
START_SSH_SERVER = true
BUILTIN_SSH_SERVER_USER = git
SSH_LISTEN_HOST = {host}
SSH_PORT = {ssh_port}
SSH_SERVER_HOST_KEYS = {home}/host-key
[database]
DB_TYPE = sqlite3
SQLITE_JOURNAL_MODE = WAL
SQLITE_TIMEOUT = 20000
[security]
INSTALL_LOCK = true
[service]
DISABLE_REGISTRATION = true
[cron.update_checker]
ENABLED = false
[actions]
ENABLED = false
[queue]
TYPE = channel
[webhook]
ALLOWED_HOST_LIST = {host}/24
DELIVER_TIMEOUT = 20
[log]
MODE = console
logger.router.MODE =
logger.access.MODE = console
"""


def make_ssh_key(file: Path) -> str:
    """Writes a private key, and returns the public one as `TYPE BASE64`."""
    run_command(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "", "-f", file], 60).checked()
    return Path(f"{file}.pub").read_text().strip()


def make_certificates(directory: Path, host: str) -> None:
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30"
    root = "-subj /CN=forge-ca -keyout ca.key -out ca.pem -addext keyUsage=critical,keyCertSign"
    server = "-subj /CN=forge -keyout server.key -out server.pem -CA ca.pem -CAkey ca.key"
    server += f" -addext subjectAltName=IP:{host} -addext basicConstraints=CA:FALSE"
    for options in (root, server):
        run_command(f"{request} {options}".split(), 60, directory=directory).checked()


class Forge:
    def __init__(self, home: Path, log: Path, host: str, https_port: int, ssh_port: int) -> None:
        self.home = home
        self.log = log
        self.url = f"https://{host}:{https_port}"
        self.ssh_url = f"ssh://git@{host}:{ssh_port}"
        self.ca = home / "ca.pem"
        self.password = secrets.token_hex(12)
        self.token = ""
        self.host_key = make_ssh_key(home / "host-key")
        make_certificates(home, host)
        (home / "app.ini").write_text(SETTINGS.format(home=home, host=host, https_port=https_port, ssh_port=ssh_port))
        self._client = build_opener(ProxyHandler({}), HTTPSHandler(context=ssl.create_default_context(cafile=self.ca)))
        self._account: dict[str, Any] = {}
        self._server: subprocess.Popen[str] | None = None

    def start(self, webhook_ca: Path) -> None:
        """`webhook_ca` verifies the receivers of its webhooks."""
        program = shutil.which("gitea")
        if not program:
            raise Failure("gitea is not on the PATH")
        # Gitea does not run as root, and another user may be unable to reach the originals.
        shutil.copy(program, self.home / "gitea")
        shutil.copy(webhook_ca, self.home / "webhook-ca.pem")
        if os.geteuid() == 0:
            nobody = pwd.getpwnam("nobody")
            self._account = {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}
            for path in (self.home, *self.home.iterdir()):
                os.chown(path, nobody.pw_uid, nobody.pw_gid)
        self._run("migrate")
        user = f"--username {OWNER} --password {self.password} --email {OWNER}@forge.test --must-change-password=false"
        self._run(f"admin user create {user}")
        self.token = self._run(f"admin user generate-access-token --username {OWNER} --scopes all --raw").split()[-1]
        with self.log.open("w") as log:
            self._server = self._spawn("web", log.fileno())
        Wait(120, tolerated=(OSError,)).until(f"Gitea, which logs to {self.log}", lambda: self.call("version"))

    def _spawn(self, line: str, output: int) -> subprocess.Popen[str]:
        return subprocess.Popen(
            [self.home / "gitea", "--config", self.home / "app.ini", *line.split()],
            env={"PATH": os.environ["PATH"], "HOME": str(self.home), "SSL_CERT_FILE": f"{self.home}/webhook-ca.pem"},
            cwd=self.home,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            text=True,
            **self._account,
        )

    def _run(self, line: str) -> str:
        process = self._spawn(line, subprocess.PIPE)
        try:
            output, errors = process.communicate(timeout=120)
        finally:
            process.kill()
        expect(process.returncode == 0, f"gitea {line}: {output}{errors}")
        return output

    def call(self, path: str, body: object = None) -> Any:
        """Calls its API: GET, or POST if there is a body."""
        headers = {"Authorization": f"token {self.token}", "Content-Type": "application/json"}
        data = None if body is None else json.dumps(body).encode()
        with self._client.open(Request(f"{self.url}/api/v1/{path}", data, headers), timeout=60) as response:
            return json.load(response)

    def reads(self, repository: str) -> int:
        """How often a client has listed the repository's refs over HTTPS, as each poll and each fetch does."""
        request = f"/{OWNER}/{repository}.git/info/refs?service=git-upload-pack"
        return sum(request in line and '" 200 ' in line for line in self.log.read_text().splitlines())

    def sent_bytes(self, repository: str) -> list[int]:
        """The size of each response to a command of Git's protocol, such as a listing of refs or a pack."""
        request = re.escape(f"/{OWNER}/{repository}.git/git-upload-pack")
        return [int(size) for size in re.findall(rf'{request} HTTP\S+" 200 (\d+)', self.log.read_text())]

    @contextmanager
    def frozen(self) -> Iterator[None]:
        """The kernel still accepts connections, and nothing responds."""
        assert self._server
        self._server.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self._server.send_signal(signal.SIGCONT)

    def close(self) -> None:
        if self._server:
            self._server.kill()
            self._server.wait()


@contextmanager
def running_forge(
    log: Path, https_port: int, ssh_port: int, webhook_ca: Path, host: str = "127.0.0.1"
) -> Iterator[Forge]:
    with tempfile.TemporaryDirectory(prefix="quorate-forge.", ignore_cleanup_errors=True) as home:
        forge = Forge(Path(home), log, host, https_port, ssh_port)
        try:
            forge.start(webhook_ca)
            yield forge
        finally:
            forge.close()
