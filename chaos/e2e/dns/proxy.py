"""An HTTPS proxy that forwards nothing: a mock responds in place of each host."""

import json
import ssl
import threading
from collections.abc import Mapping
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl, unquote, urlsplit

from e2e.dns.mocks import Mock, Request


def start(address: str, mocks: Mapping[str, Mock], certificate: Path, key: Path) -> str:
    """Serves the mocks by host name until the program ends, and returns the proxy's URL."""
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    turn = threading.Lock()

    class Quiet(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def log_message(self, *_: object, **__: object) -> None:
            pass

    class Provider(Quiet):
        def serve(self) -> None:
            url = urlsplit(self.path)
            request = Request(
                method=self.command,
                path=[unquote(segment) for segment in url.path.strip("/").split("/")],
                query=dict(parse_qsl(url.query, keep_blank_values=True)),
                body=self.rfile.read(int(self.headers.get("Content-Length", "0"))).decode(),
            )
            with turn:
                status, reply = mocks[self.headers["Host"]].serve(request)
            body = (reply if isinstance(reply, str) else json.dumps(reply)).encode()
            self.send_response(status)
            self.send_header("Content-Length", str(len(body)))
            if status == 429:
                self.send_header("Retry-After", "1")
            self.end_headers()
            self.wfile.write(body)

        do_GET = do_POST = do_PUT = do_DELETE = serve

    class Tunnel(Quiet):
        def do_CONNECT(self) -> None:
            self.close_connection = True
            if self.path.removesuffix(":443") not in mocks:
                self.send_error(502)
                return
            self.send_response(200)
            self.end_headers()
            with tls.wrap_socket(self.connection.dup(), server_side=True) as inner:
                Provider(inner, self.client_address, self.server)

    server = ThreadingHTTPServer((address, 0), Tunnel)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"http://{address}:{server.server_port}"
