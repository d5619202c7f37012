"""Runs in the containers. On port 9091 it authenticates, and on any other it reports the request in `X-Seen`."""

import json
import socket
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

PORT = int(sys.argv[1])
AUTHENTICATES = PORT == 9091


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def reply(self, status: int, headers: list[tuple[str, str]]) -> None:
        body = b"text " * 400
        self.send_response(status)
        for name, value in [*headers, ("Content-Type", "text/plain"), ("Content-Length", str(len(body)))]:
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def authenticate(self) -> None:
        asked = " ".join(
            self.headers.get(f"X-Forwarded-{name}", "") for name in ("Method", "Proto", "Host", "Uri", "For")
        )
        if self.headers.get("Cookie") == "login=ann":
            identity = [("Remote-User", "ann"), ("Remote-Asked", asked), ("Other", "1")]
            self.reply(200, [*identity, ("Set-Cookie", "session=1"), ("Set-Cookie", "private=1")])
        else:
            self.reply(302, [("Location", "https://login.test/"), ("X-Asked", asked)])

    def report(self) -> None:
        length = len(self.rfile.read(int(self.headers.get("Content-Length", 0))))
        seen = {name.lower(): value for name, value in self.headers.items()}
        seen.update(target=self.path, method=self.command, body=str(length))
        self.reply(200, [("X-Seen", json.dumps(seen)), ("X-Task", socket.gethostname()), ("X-Powered-By", "app")])

    def do_GET(self) -> None:
        if AUTHENTICATES:
            self.authenticate()
        else:
            self.report()

    def do_POST(self) -> None:
        self.report()


ThreadingHTTPServer(("", PORT), Handler).serve_forever()
