"""One namespace uses every cap to the full, while another's service keeps serving and deploying."""

import http.client
import signal
import subprocess
import threading
import time
from collections import Counter
from pathlib import Path

from e2e.application.tenant import Tenant
from e2e.harness.bed import BED, HOSTS, MANAGERS, address, kill, start
from e2e.harness.checks import exit_on_failure, expect, passed
from e2e.harness.cli import cli, document, until_healthy

GATEWAY = address(HOSTS[-1])


def deploy(token: str, version: int) -> float:
    """Rolls out a version as the other namespace's submitter, and returns the seconds that it took."""
    job = f"""
apiVersion: quorate/v1
name: web
image: quorate-test/web:1
imagePull: never
replicas: 2
command: [python3, -m, http.server, "8080"]
env: {{VERSION: "{version}"}}
ports: {{http: 8080}}
routes: [shop.test]
health: {{readiness: {{tcp: {{port: http}}, interval: 1s}}}}
update: {{order: start-first, minHealthy: 1s}}
stop: {{grace: 1s}}
"""
    started = time.monotonic()
    command = [*cli()[:2], "env", f"QUORATE_TOKEN={token}", *cli()[2:], "-n", "shop", "run", "-q", "-"]
    done = subprocess.run(command, input=job, capture_output=True, text=True, timeout=180, check=False)
    expect(done.returncode == 0, f"version {version} of shop/web was not deployed:\n{done.stdout}{done.stderr}")
    return time.monotonic() - started


def request_until(done: threading.Event, results: Counter[str]) -> None:
    while not done.wait(0.1):
        connection = http.client.HTTPConnection(GATEWAY, 80, timeout=10)
        try:
            connection.request("GET", "/", headers={"host": "shop.test"})
            results[str(connection.getresponse().status)] += 1
        except (OSError, http.client.HTTPException) as error:
            results[repr(error)] += 1
        finally:
            connection.close()


def peak_memory(host: str) -> int:
    """In MiB."""
    pid = (BED / f"{host}.pid").read_text().strip()
    lines = Path("/proc", pid, "status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("VmHWM:")) >> 10


def fill_caps(eve: Tenant) -> None:
    for cap, write in eve.writes():
        started = time.monotonic()
        refused = eve.fill(cap, write)
        filled = time.monotonic()
        expect(f"cap on {cap} " in eve.call(*write(refused)), f"{cap} has room again")
        refusal_ms = (time.monotonic() - filled) * 1000
        passed(f"{cap} is full after {filled - started:.0f} s; a further write is refused in {refusal_ms:.0f} ms")
    caps = document("quota", "inspect", eve.namespace)["caps"]
    for cap, used in caps["used"].items():
        limit = int(caps["caps"][cap])
        expect(0.95 * limit <= int(used) <= limit, f"{cap} is at {used} of {limit}")


def main() -> None:
    shop = Tenant("shop")
    passed(f"shop deploys in {deploy(shop.token, 0):.0f} s on an idle cluster")
    results: Counter[str] = Counter()
    done = threading.Event()
    client = threading.Thread(target=request_until, args=(done, results))
    client.start()
    try:
        fill_caps(Tenant("eve"))
        passed(f"shop deploys in {deploy(shop.token, 1):.0f} s beside the full namespace")
        for version, host in enumerate(MANAGERS, 2):
            memory = peak_memory(host)
            kill(host, signal.SIGTERM)
            start(host)
            until_healthy()
            seconds = deploy(shop.token, version)
            passed(f"{host} peaked at {memory} MiB; after its restart shop deploys in {seconds:.0f} s")
    finally:
        done.set()
        client.join()
    expect(set(results) == {"200"}, f"shop's service failed requests: {dict(results)}")
    passed(f"shop's service answered all {results['200']} requests")


if __name__ == "__main__":
    with exit_on_failure():
        main()
