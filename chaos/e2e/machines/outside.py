"""What outlives a lab's machines: an S3 server and a webhook. The drill must have entered the lab's network."""

import atexit
import json
import socket
import subprocess
import threading
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingTCPServer
from typing import Any

from e2e.machines.machine import SUBNET, until

ADDRESS = f"{SUBNET}.1"
S3_PORT = 9000
WEBHOOK_PORT = 9001
BUCKET = f"s3:http://{ADDRESS}:{S3_PORT}/backups"
CREDENTIALS = {"AWS_ACCESS_KEY_ID": "drill", "AWS_SECRET_ACCESS_KEY": "drill-secret"}


def serve_s3(directory: Path) -> None:
    """Serves BUCKET from the directory until the drill ends."""

    def is_listening() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex((ADDRESS, S3_PORT)) == 0

    (directory / "backups").mkdir(parents=True, exist_ok=True)
    options = ["--config=/dev/null", f"--addr={ADDRESS}:{S3_PORT}", f"--auth-key={','.join(CREDENTIALS.values())}"]
    with directory.with_suffix(".log").open("a") as log:
        server = subprocess.Popen(["rclone", "serve", "s3", directory, *options], stdout=log, stderr=log)
    atexit.register(server.kill)
    until("the S3 server listens", is_listening)


class Webhook(ThreadingTCPServer):
    """Collects the events of notifications until the drill ends."""

    url = f"http://{ADDRESS}:{WEBHOOK_PORT}/"
    allow_reuse_address = True
    daemon_threads = True

    def __init__(self) -> None:
        super().__init__((ADDRESS, WEBHOOK_PORT), Delivery)
        self.events: list[Any] = []
        threading.Thread(target=self.serve_forever, daemon=True).start()


class Delivery(BaseHTTPRequestHandler):
    server: Webhook

    def do_POST(self) -> None:
        message = json.loads(self.rfile.read(int(self.headers["content-length"])))
        self.server.events += message.get("events", [])
        self.send_response_only(204)
        self.end_headers()
