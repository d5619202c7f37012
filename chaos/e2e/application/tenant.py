"""A user who is confined to one namespace, and the writes with which it fills each cap."""

import base64
import hashlib
import http.client
import json
import ssl
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from e2e.harness.bed import address
from e2e.harness.checks import expect
from e2e.harness.cli import leader, quorate

Json = dict[str, Any]
Write = tuple[str, Json]
# Enough to fill log entries, and below what a small machine can serve in time.
WRITERS = 16
# `blob-bytes` must find upload number 0 begun, because no slot is left for another. Racing writers could skip it.
FILLED_BY_FEW = {"ports", "replicas", "uploads", "blob-bytes"}
# The errors after which a client tries again.
TRANSIENT = {"unavailable", "deadline_exceeded"}
# Refusals that end by themselves. They have the same code as a full cap.
BRIEF_LIMITS = ("per second", "cap on plans", "is overloaded")


def encoded(data: bytes) -> str:
    return base64.b64encode(data).decode()


class Tenant:
    def __init__(self, namespace: str) -> None:
        self.namespace = namespace
        # An operator may write secrets too.
        create = ["auth", "token", "create", namespace, "--policy", f"operator:{namespace}", "-q"]
        self.token = quorate(*create).strip()
        self.tls = ssl.create_default_context(cadata=quorate("ca", "root"))
        self.host = address(leader())
        self.local = threading.local()

    def send(self, method: str, request: Json) -> Json:
        """One attempt. An error has a `code` and a `message`."""
        if not hasattr(self.local, "connection"):
            self.local.connection = http.client.HTTPSConnection(self.host, 7420, context=self.tls, timeout=60)
        headers = {"content-type": "application/json", "authorization": f"Bearer {self.token}"}
        try:
            self.local.connection.request("POST", f"/quorate.api.v1.{method}", json.dumps(request), headers)
            response: Json = json.load(self.local.connection.getresponse())
        except (OSError, http.client.HTTPException) as error:
            del self.local.connection
            return {"code": "unavailable", "message": str(error)}
        return response

    def call(self, method: str, request: Json) -> str:
        """Returns the error message, or an empty string. Repeats what a client would."""
        deadline = time.monotonic() + 90
        while True:
            response = self.send(method, request)
            message = str(response.get("message", ""))
            is_limited = any(phrase in message for phrase in BRIEF_LIMITS)
            if not (response.get("code") in TRANSIENT or is_limited) or time.monotonic() > deadline:
                # An attempt whose response was lost has succeeded.
                return "" if response.get("code") == "already_exists" else message
            time.sleep(0.2)

    def fill(self, cap: str, write: Callable[[int], Write]) -> int:
        """Sends numbered writes until the cap refuses one, and returns a number that it refuses."""
        writers = 1 if cap in FILLED_BY_FEW else WRITERS

        def until_refused(first: int) -> int:
            number = first
            while not (refusal := self.call(*write(number))):
                number += writers
            expect(f"cap on {cap} " in refusal and f"--cap {cap}=" in refusal, f"filling {cap}: {refusal}")
            return number

        with ThreadPoolExecutor(writers) as pool:
            return max(pool.map(until_refused, range(writers)))

    def job(self, name: str, container: Json | None = None, **fields: Any) -> Write:
        """A job that no node can run, so that only its cost to the cluster's services counts."""
        spec = {
            "namespace": self.namespace,
            "name": name,
            "containers": {"app": {"image": "absent:1", "pull": "PULL_POLICY_NEVER", **(container or {})}},
            "placement": {"constraints": ["node.name == nowhere"]} if "service" in fields or "global" in fields else {},
            **(fields if "global" in fields else {"service": {"replicas": 0}, **fields}),
        }
        return "JobService/ApplyJob", {"spec": spec}

    def named(self, method: str, name: str, **fields: Any) -> Write:
        return method, {"namespace": self.namespace, "name": name, **fields}

    def chunk(self, digest: str, size: int, data: bytes) -> Write:
        blob = {"digest": digest, "sizeBytes": size}
        return "ImageService/UploadImageBlob", {"namespace": self.namespace, "blob": blob, "data": encoded(data)}

    def writes(self) -> list[tuple[str, Callable[[int], Write]]]:
        """The writes that fill each cap. Where two caps count the same objects, the count comes before the size."""
        large = encoded(bytes(500_000))
        configuration = b'{"rootfs": {"diff_ids": []}}'
        digest = hashlib.sha256(configuration).hexdigest()
        expect(not self.call(*self.chunk(digest, len(configuration), configuration)), "cannot upload a blob")

        def ports(n: int) -> Write:
            options = {"count": 256, "publish": {"mode": "ingress"}}
            port = {"container": 1000, "host": 10_000 + 256 * n, "options": options}
            return self.job(f"ports-{n}", ports={"p": port})

        def routes(n: int) -> Write:
            hosts = [{"host": f"h{n}-{index}.{self.namespace}.test"} for index in range(50)]
            return self.job(f"routes-{n}", ports={"http": {"container": 80}}, jobOptions={"routes": hosts})

        def aliases(n: int) -> Write:
            names = [f"a{n}-{index}" for index in range(49)]
            return self.job(f"aliases-{n}", taskOptions={"networks": [{"name": "default", "aliases": names}]})

        def image(n: int) -> Write:
            reference = f"quorate.internal/{self.namespace}/i{n}:{digest[:16]}"
            blobs = [{"digest": digest, "sizeBytes": len(configuration)}]
            return "ImageService/CreateImage", {"namespace": self.namespace, "reference": reference, "blobs": blobs}

        def data(kind: str, verb: str, value: Callable[[int], str]) -> Callable[[int], Write]:
            return lambda n: self.named(f"{kind}Service/{verb}{kind}", f"d{n}", value=value(n))

        return [
            ("ports", ports),
            ("routes", routes),
            ("aliases", aliases),
            ("networks", lambda n: self.named("NetworkService/CreateNetwork", f"n{n}")),
            ("volumes", lambda n: self.named("VolumeService/CreateVolume", f"v{n}")),
            ("secrets", data("Secret", "Create", lambda _: encoded(b"x"))),
            ("secret-bytes", data("Secret", "Rotate", lambda _: large)),
            ("configs", data("Config", "Create", lambda _: encoded(b"x"))),
            ("config-bytes", data("Config", "Rotate", lambda _: large)),
            ("images", image),
            ("uploads", lambda n: self.chunk(f"{n:064x}", 10, b"x")),
            ("global-jobs", lambda n: self.job(f"global-{n}", **{"global": {}})),
            ("replicas", lambda n: self.job(f"wide-{n}", service={"replicas": 1000})),
            ("stored-jobs", lambda n: self.job(f"job-{n}")),
            ("job-bytes", lambda n: self.job(f"job-{n}", {"env": {"A": "a" * 1_000_000}})),
            # A blob counts from its first chunk on, so the cap is reached without sending that much.
            ("blob-bytes", lambda n: self.chunk(f"{n:064x}", 32 << 30, b"x")),
        ]
