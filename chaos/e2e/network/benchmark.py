"""Throughput through a virtual address beside Swarm's overlay, and the time an endpoint change takes to reach all nodes."""

import argparse
import contextlib
import ctypes
import http.client
import json
import socket
import ssl
import statistics
import time
from pathlib import Path
from typing import Any

from e2e.harness.bed import BED, HOSTS, address, run, until
from e2e.harness.checks import exit_on_failure, expect
from e2e.harness.cli import quorate
from e2e.harness.tasks import BORROWED, IMAGE, enter, job, tasks

LIBC = ctypes.CDLL(None)
# A simulated task has no interface, so its own node refuses the datagrams that it draws. Each one draws a backend.
PROBES = 16
SERVER = ["/usr/bin/iperf3", "--server"]


def swarm_client() -> tuple[str, ...]:
    """Swarm's side has no virtual address, which would need IPVS, and so has less to do."""
    run("on", "n1", "docker", "swarm", "init", "--advertise-addr", address("n1"), "--default-addr-pool", "10.99.0.0/16")
    token = run("on", "n1", "docker", "swarm", "join-token", "-q", "worker").strip()
    run("on", "n2", "docker", "swarm", "join", "--token", token, address("n1"))
    run("on", "n1", "docker", "network", "create", "--driver", "overlay", "--attachable", "peer")
    options = ["--detach", "--network", "peer", *(f"--volume={path}:{path}:ro" for path in BORROWED)]
    for host, name in (("n1", "swarm-source"), ("n2", "sink")):
        run("on", host, "docker", "run", "--name", name, *options, IMAGE, *SERVER)
    client = enter("n1", "name=swarm-source")
    until("Swarm's name server", lambda: run(*client, "/bin/sh", "-c", "getent hosts sink || true"))
    return client


def throughput(rounds: int, seconds: int) -> None:
    quorate("run", job("source", "n1", SERVER), job("sink", "n2", SERVER))
    clients = {"Quorate, virtual address": tasks("source")[0].enter, "Swarm overlay, task address": swarm_client()}
    rates: dict[str, list[float]] = {name: [] for name in clients}
    for number in range(rounds):
        for name in sorted(clients, reverse=bool(number % 2)):
            report = json.loads(run(*clients[name], "iperf3", "--client", "sink", "--json", "--time", str(seconds)))
            rates[name].append(report["end"]["sum_received"]["bits_per_second"] / 1e9)
    print(f"One TCP stream between two hosts, {rounds} alternating rounds of {seconds} s")
    for name, values in rates.items():
        print(f"  {name}: median {statistics.median(values):.2f} Gbit/s ({min(values):.2f} to {max(values):.2f})")
    ours, theirs = (statistics.median(values) for values in rates.values())
    print(f"  ratio {ours / theirs:.2f}", flush=True)


class Api:
    def __init__(self, name: str = "bench") -> None:
        token = quorate("auth", "token", "create", name, "--policy", "operator", "--rate-limit", "100000", "-q")
        self.headers = {"Authorization": f"Bearer {token.strip()}", "Content-Type": "application/json"}
        context = ssl.create_default_context(cafile=BED / "hosts/m1/var/lib/quorate/node/tls/ca.pem")
        self.connection = http.client.HTTPSConnection(address("m1"), 7420, context=context, timeout=60)

    def call(self, method: str, **request: object) -> Any:
        self.connection.request("POST", f"/api/quorate.api.v1.{method}", json.dumps(request), self.headers)
        response = self.connection.getresponse()
        body = json.load(response)
        expect(response.status == http.client.OK, f"{method}: {body}")
        return body


def has_backend(host: str, vip: str) -> bool:
    """Asks the host's kernel: its rules refuse a datagram to a virtual address without backends on other hosts."""
    pid = (BED / f"{host}.pid").read_text()
    with Path("/proc/self/ns/net").open() as own, Path(f"/proc/{pid}/ns/net").open() as other:
        expect(LIBC.setns(other.fileno(), 0) == 0, f"cannot enter {host}")
        probe = socket.socket(type=socket.SOCK_DGRAM)
        expect(LIBC.setns(own.fileno(), 0) == 0, f"cannot leave {host}")
    with probe:
        for _ in range(PROBES):
            with contextlib.suppress(PermissionError):
                probe.sendto(b"", (vip, 9))
                return True
    return False


def change(api: Api, name: str, replicas: int) -> float:
    """Milliseconds from the request until every node's kernel reflects it."""
    vip = api.call("NetworkService/GetService", name=name)["service"]["vip"]
    began, behind = time.monotonic(), HOSTS
    api.call("JobService/ScaleJob", name=name, replicas=replicas)
    while behind := [host for host in behind if has_backend(host, vip) != bool(replicas)]:
        expect(time.monotonic() - began < 120, f"{behind} never applied {name}={replicas}")
        time.sleep(0.002)
    return (time.monotonic() - began) * 1000


def propagation(counts: list[int], changes: int) -> None:
    api, created = Api(), 0
    print(
        f"From a scale request to the kernels of {len(HOSTS)} nodes, {changes} changes; 2 simulated tasks per service"
    )
    for count in sorted(counts):
        for number in range(created, count):
            containers = {"app": {"runtime": "RUNTIME_FAKE"}}
            api.call(
                "JobService/ApplyJob", spec={"name": f"s{number}", "service": {"replicas": 2}, "containers": containers}
            )
        created = count
        quorate("job", "wait", f"s{count - 1}")
        api.connection.close()
        times: dict[int, list[float]] = {0: [], 2: []}
        for number in range(changes):
            name = f"s{number % count}"
            change(api, name, 2)
            for replicas, values in times.items():
                time.sleep(0.5)
                values.append(change(api, name, replicas))
        for what, values in zip(("removal", "addition, with the task's start"), times.values(), strict=True):
            print(
                f"  {count} services, {what}: median {statistics.median(values):.0f} ms, max {max(values):.0f} ms",
                flush=True,
            )


def main() -> None:
    parser = argparse.ArgumentParser(prog="chaos/drill.sh network-bench", description=__doc__)
    parser.add_argument("--rounds", type=int, default=7, help="throughput rounds; 0 skips them")
    parser.add_argument("--seconds", type=int, default=3)
    parser.add_argument("--services", type=int, nargs="*", default=[100, 1000])
    parser.add_argument("--changes", type=int, default=20)
    arguments = parser.parse_args()
    if arguments.rounds:
        throughput(arguments.rounds, arguments.seconds)
    propagation(arguments.services, arguments.changes)


if __name__ == "__main__":
    with exit_on_failure():
        main()
