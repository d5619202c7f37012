"""A webhook receiver, which can refuse messages or never respond."""

import base64
import hashlib
import hmac
import json
import ssl
import threading
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

# Stands for the credential in a chat service's URL.
PATH = "/hooks/T0KEN-IN-THE-PATH"


@dataclass(frozen=True)
class Message:
    headers: dict[str, str]
    body: bytes

    def json(self) -> Any:
        return json.loads(self.body)

    def is_signed_with(self, secret: str) -> bool:
        key = base64.b64decode(secret.removeprefix("whsec_"))
        signed = f"{self.headers['webhook-id']}.{self.headers['webhook-timestamp']}.".encode() + self.body
        signature = base64.b64encode(hmac.digest(key, signed, hashlib.sha256)).decode()
        return self.headers["webhook-signature"] == f"v1,{signature}"


class Receiver(ThreadingHTTPServer):
    def __init__(self, certificate: Path | None = None, host: str = "127.0.0.1") -> None:
        """`certificate` is a PEM file with a chain and its key, for HTTPS."""
        super().__init__((host, 0), Handler)
        if certificate:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(certificate)
            self.socket = context.wrap_socket(self.socket, server_side=True)
        self.url = f"{'https' if certificate else 'http'}://{host}:{self.server_port}{PATH}"
        # None means no response at all.
        self.status: int | None = 200
        # A message with one of these gets 400.
        self.forbidden: list[bytes] = []
        self.accepted: list[Message] = []
        self.unaccepted: list[Message] = []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def events(self) -> list[Any]:
        """The accepted events without repetitions, as a careful receiver keeps them."""
        by_id = {event["id"]: event for message in list(self.accepted) for event in message.json()["events"]}
        return list(by_id.values())

    def matching(self, status: str, kind: str, subject: str) -> list[Any]:
        wanted = (status, kind, subject)
        return [event for event in self.events() if (event["status"], event["kind"], event["subject"]) == wanted]


class Handler(BaseHTTPRequestHandler):
    server: Receiver

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["content-length"]))
        message = Message({name.lower(): value for name, value in self.headers.items()}, body)
        status = self.server.status if self.path == PATH else 404
        if any(word in body for word in self.server.forbidden):
            status = 400
        (self.server.accepted if status == 200 else self.server.unaccepted).append(message)
        if status is None:
            # Until the sender gives up or dies.
            self.rfile.read(1)
            return
        # Like many frameworks, it repeats the path in its errors.
        text = b"" if status == 200 else f"Cannot POST {self.path}".encode()
        self.send_response(status)
        self.send_header("content-length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    def log_message(self, format: str, *args: object) -> None:
        """Keeps the drill's output to its steps."""
