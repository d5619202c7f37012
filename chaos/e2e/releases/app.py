"""Runs in the drill's tasks: app.py NAME PORT [PEM]. It responds with its name, and at /events with an endless stream.

Like many servers, it waits for its open responses before it exits. It imports only the standard library.
"""

import signal
import ssl
import sys
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        upgrade = self.headers["upgrade"]
        self.send_response(101 if upgrade else 200)
        self.send_header("connection", "upgrade" if upgrade else "close")
        if upgrade:
            self.send_header("upgrade", upgrade)
        self.end_headers()
        self.close_connection = True
        with suppress(OSError):
            self.wfile.write(sys.argv[1].encode())
            while self.path == "/events":
                self.wfile.write(b"data: tick\n\n")
                time.sleep(0.1)


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    with ThreadingHTTPServer(("", int(sys.argv[2])), Handler) as server:
        server.daemon_threads = False
        if sys.argv[3:]:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(sys.argv[3])
            server.socket = context.wrap_socket(server.socket, server_side=True)
        server.serve_forever()


if __name__ == "__main__":
    main()
