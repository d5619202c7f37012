"""Runs in a container, and does what applications do at the edges of HTTP."""

import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import unquote

PAUSE = int(sys.argv[1])
RAW = {
    "/cookies": b"HTTP/1.1 204 OK\r\n" + b"Set-Cookie: a=1\r\n" * 300 + b"\r\n",
    "/long-header": b"HTTP/1.1 204 OK\r\nX-Long: " + b"a" * 200_000 + b"\r\n\r\n",
    "/folded": b"HTTP/1.1 204 OK\r\nX-Folded: a\r\n b\r\n\r\n",
    "/bare": b"HTTP/1.0 200\nContent-Type: text/plain\n\nuntil the end",
    "/hints": b"HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nfinal",
}


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def reply(self, status: int, body: bytes) -> None:
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self) -> None:
        if self.path in RAW:
            self.wfile.write(RAW[self.path])
            self.close_connection = True
        elif self.path == "/large":
            self.reply(200, bytes(50_000_000))
        else:
            time.sleep(PAUSE if self.path == "/slow" else 0)
            self.reply(200, unquote(self.path, "latin-1").encode())

    def handle_expect_100(self) -> bool:
        return self.path != "/invited" or super().handle_expect_100()

    def do_PUT(self) -> None:
        if self.path == "/refused":
            self.reply(401, b"")
        else:
            self.rfile.read(int(self.headers["Content-Length"]))
            self.reply(201, b"")


ThreadingHTTPServer(("", 8080), Handler).serve_forever()
