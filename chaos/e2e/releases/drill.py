"""What a visitor sees while releases change a job's port, protocol and host, or fail: in overlay mode, then in bridge mode."""

import shutil
import subprocess
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from e2e.harness.bed import BED, TIMEOUT, address, self_signed, until
from e2e.harness.checks import exit_on_failure, expect, expect_equal, passed
from e2e.harness.cli import attempt, quorate
from e2e.harness.commands import run_command
from e2e.harness.tasks import job

APP = BED / "bin/app.py"
PEM = BED / "bin/app.pem"
PUBLISHED = 8000
CURL = ("on", "m1", "curl", "--silent", "--show-error", "--fail")
Request = tuple[str, ...]


@dataclass(frozen=True)
class Release:
    name: str
    port: int
    host: str = "web.test"
    publish: str = "ingress"
    has_tls: bool = False
    crashes: bool = False
    order: str = "start-first"
    on_failure: str = "pause"
    replicas: int = 2

    def deploy(self) -> None:
        command = ["/usr/bin/python3", "-BS", str(APP), self.name, str(self.port)]
        route: dict[str, object] = {"host": self.host}
        if self.has_tls:
            command.append(str(PEM))
            route |= {"protocol": "https", "backendTls": {"skipVerify": True}}
        file = job(
            "web",
            "",
            ["false"] if self.crashes else command,
            replicas=self.replicas,
            # Compose names a port after its number too.
            ports={f"tcp-{self.port}": {"container": self.port, "publish": {"mode": self.publish, "port": PUBLISHED}}},
            routes=[route],
            health={"readiness": {"tcp": {"port": self.port}, "interval": "200ms"}},
            update={"minHealthy": "1s", "order": self.order, "onFailure": self.on_failure},
            # A task that waited for its streams would outlast the CLI's timeout.
            stop={"grace": f"{2 * TIMEOUT}s"},
        )
        quorate("run", file, fails=self.crashes)


def fetch(request: Request) -> str:
    """The body, or the error."""
    return run_command([*CURL, "--max-time", "20", *request], TIMEOUT).output.strip()


def until_served(request: Request, name: str) -> None:
    until(f"{request} to reach {name}", lambda: fetch(request) == name)


@contextmanager
def visiting(*requests: Request) -> Iterator[list[tuple[float, str]]]:
    """Repeats the requests during the block and once after it. Collects each result with its time."""
    results: list[tuple[float, str]] = []
    done = threading.Event()

    def visit() -> None:
        is_last = False
        while not is_last:
            is_last = done.wait(0.05)
            results.extend((time.monotonic(), fetch(request)) for request in requests)

    with ThreadPoolExecutor() as pool:
        visitor = pool.submit(visit)
        try:
            yield results
        finally:
            done.set()
        visitor.result()


def check_release(what: str, release: Release, requests: list[Request], names: set[str]) -> None:
    with visiting(*requests) as results:
        release.deploy()
    expect_equal(f"the responses during {what}", {text for _, text in results}, names)
    passed(f"none of {len(results)} requests failed during {what}")


def check_releases(route: Request, port: Request) -> None:
    both = [route, port]
    Release("one", 8080).deploy()
    for request in both:
        until_served(request, "one")
    check_release("a change of port", Release("two", 9090), both, {"one", "two"})
    bad = Release("bad", 7070, host="new.test", has_tls=True, crashes=True)
    check_release("a failed change of host, port and protocol", bad, both, {"two"})
    check_release("a rollback", replace(bad, port=6060, on_failure="rollback"), both, {"two"})
    check_release("a change to HTTPS", Release("three", 8443, has_tls=True), [route], {"two", "three"})


def outage(release: Release, route: Request) -> float:
    with visiting(route) as results:
        release.deploy()
        until_served(route, release.name)
    failures = [at for at, text in results if text.startswith("curl:")]
    return max(failures, default=0) - min(failures, default=0)


def check_streams(route: Request) -> None:
    single = Release("four", 8080, order="stop-first", replicas=1)
    single.deploy()
    usual = outage(replace(single, name="five"), route)
    *options, url = route
    streams = []
    for headers in ((), ("-H", "connection: upgrade", "-H", "upgrade: websocket")):
        words = [*CURL, "--no-buffer", "--include", *options, *headers, f"{url}events"]
        stream = subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
        expect(stream.stdout and stream.stdout.readline(), f"no stream was opened with {headers}")
        streams.append(stream)
    expect(all(stream.poll() is None for stream in streams), "a stream ended before the update")
    with_streams = outage(replace(single, name="six"), route)
    until("the streams to end", lambda: all(stream.poll() is not None for stream in streams))
    passed(f"a single replica is replaced despite open streams: down {with_streams:.1f} s, and {usual:.1f} s without")


def check_mode(mode: str, entry: str) -> None:
    print(f"{mode} mode", flush=True)
    route = ("-H", "host: web.test", f"http://{entry}/")
    port = (f"http://{entry}:{PUBLISHED}/",)
    check_releases(route, port)
    check_streams(route)
    if mode == "overlay":
        bad = Release("bad", 8080, publish="host", crashes=True, replicas=1)
        check_release("a failed change to a host port", bad, [route, port], {"six"})
    quorate("stop", "--purge", "--yes", "web")


def main() -> None:
    shutil.copy(Path(__file__).with_name("app.py"), APP)
    PEM.write_text(self_signed("app", "DNS:web.test"))
    check_mode("overlay", address("m1"))
    until("bridge mode", lambda: attempt("network", "configure", "--mode", "bridge", "--yes") is not None)
    check_mode("bridge", "127.0.0.1")


if __name__ == "__main__":
    with exit_on_failure():
        main()
