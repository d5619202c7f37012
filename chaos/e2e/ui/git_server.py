"""One private repository on loopback, served by `git http-backend`."""

import base64
import os
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

TOKEN = "token-never-on-a-page"


class GitServer(ThreadingHTTPServer):
    def __init__(self, root: Path) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.root = root
        self.tree = root / "shop"
        self.url = f"http://127.0.0.1:{self.server_port}/shop"
        self.tree.mkdir(parents=True)
        self.git(["init", "--quiet", "--initial-branch=main"])

    def git(self, args: list[str], stdin: bytes = b"", **variables: str) -> bytes:
        env = {"PATH": os.environ["PATH"], "HOME": str(self.root), "GIT_CONFIG_NOSYSTEM": "1", **variables}
        command = ["git", "-c", "user.name=Ada", "-c", "user.email=ada@example.com", *args]
        return subprocess.run(command, cwd=self.tree, env=env, input=stdin, stdout=subprocess.PIPE, check=True).stdout

    def commit(self, subject: str, compose_file: str) -> str:
        """Returns the commit's ID as pages show it."""
        (self.tree / "compose.yaml").write_text(compose_file)
        self.git(["add", "."])
        self.git(["commit", "--quiet", "--message", subject])
        return self.git(["rev-parse", "HEAD"]).decode()[:12]


class Handler(BaseHTTPRequestHandler):
    server: GitServer

    def do_GET(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.headers.get("Authorization") != "Basic " + base64.b64encode(f"git:{TOKEN}".encode()).decode():
            self.respond(401, {"WWW-Authenticate": 'Basic realm="git"'}, b"")
            return
        path, _, query = self.path.partition("?")
        output = self.server.git(
            ["http-backend"],
            body,
            GIT_PROJECT_ROOT=str(self.server.root),
            GIT_HTTP_EXPORT_ALL="1",
            GIT_PROTOCOL=self.headers.get("Git-Protocol", ""),
            REQUEST_METHOD=self.command,
            PATH_INFO=path,
            QUERY_STRING=query,
            CONTENT_TYPE=self.headers.get("Content-Type", ""),
            HTTP_CONTENT_ENCODING=self.headers.get("Content-Encoding", ""),
        )
        head, _, content = output.partition(b"\r\n\r\n")
        headers = dict(line.split(": ", 1) for line in head.decode().splitlines())
        self.respond(int(headers.pop("Status", "200").split()[0]), headers, content)

    def do_POST(self) -> None:
        self.do_GET()

    def respond(self, status: int, headers: dict[str, str], content: bytes) -> None:
        self.send_response_only(status)
        for name, value in (headers | {"Content-Length": str(len(content))}).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(content)


@contextmanager
def git_server(root: Path) -> Iterator[GitServer]:
    with GitServer(root) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()
