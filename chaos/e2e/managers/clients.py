"""Clients with nothing but grpcio, generated code and the published service config. They know only the balancer."""

import os
import sys
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from importlib import import_module
from itertools import count, pairwise
from typing import Any

import grpc

from e2e.harness.bed import BED, MANAGERS, OUTSIDE, address, run
from e2e.harness.checks import Failure
from e2e.harness.paths import ROOT
from e2e.harness.wait import Wait
from e2e.managers.cluster import CA, TOKEN

BALANCER = f"{OUTSIDE}:7443"
WRITE_PAUSE = 0.4
RETRY_PAUSE = 0.1
# No entry fits in one packet.
PADDING_BYTES = 1500
# The largest value is 500 KiB.
VALUE_BYTES = 480 * 1024
# After these, a large write is repeated with the same request ID.
TRANSIENT = {"UNAVAILABLE", "DEADLINE_EXCEEDED", "CANCELLED"}

PROTOS = [file for package in ("api", "common") for file in (ROOT / "proto/quorate" / package).rglob("*.proto")]
run(sys.executable, "-m", "grpc_tools.protoc", f"-I{ROOT}/proto", "--python_out=.", "--grpc_python_out=.", *PROTOS)
sys.path.append(str(BED))


def api(module: str) -> Any:
    return import_module(f"quorate.api.v1.{module}")


jobs, stacks, watches = api("job_pb2"), api("stack_pb2"), api("watch_pb2")
JobService = api("job_pb2_grpc").JobServiceStub
StackService = api("stack_pb2_grpc").StackServiceStub
WatchService = api("watch_pb2_grpc").WatchServiceStub


def open_channel(target: str = BALANCER) -> Any:
    tls = grpc.ssl_channel_credentials(CA.read_bytes())
    credentials = grpc.composite_channel_credentials(tls, grpc.access_token_call_credentials(TOKEN.read_text()))
    options = {
        "grpc.service_config": (ROOT / "config/clients/service_config.json").read_text(),
        "grpc.default_authority": "manager.quorate.internal",
        # Each channel stands for a process, with a connection of its own.
        "grpc.use_local_subchannel_pool": 1,
        "grpc.enable_http_proxy": 0,
    }
    return grpc.secure_channel(target, credentials, list(options.items()))


def channel_at_each_manager() -> dict[str, Any]:
    """Connects to the balancer until it has chosen every manager."""
    channels: dict[str, Any] = {}

    def is_complete() -> bool:
        channel = open_channel()
        manager = JobService(channel).ListJobs(jobs.ListJobsRequest(page_size=1)).meta.manager
        if channels.setdefault(manager, channel) is not channel:
            channel.close()
        return len(channels) == len(MANAGERS)

    Wait(30, interval=0.05, tolerated=(grpc.RpcError,)).until("the balancer to use every manager", is_complete)
    return channels


def job(name: str, **labels: str) -> Any:
    # With another policy, the write would wait for an agent to ask a registry.
    container = {"image": "none", "pull": "PULL_POLICY_NEVER", "command": [os.urandom(PADDING_BYTES // 2).hex()]}
    return jobs.JobSpec(name=name, labels=labels, service={"replicas": 0}, containers={"main": container})


def stored_jobs(manager: str, selector: str = "") -> set[str]:
    """A linearizable listing, from that manager's own state."""
    request = jobs.ListJobsRequest(selector=selector)
    names: set[str] = set()
    with open_channel(f"{address(manager)}:7420") as channel:
        while True:
            page = Wait(30, tolerated=(grpc.RpcError,)).retry(lambda: JobService(channel).ListJobs(request))
            names.update(one.name for one in page.jobs)
            if not page.next_page_token:
                return names
            request.page_token = page.next_page_token


def write_large(stack: str, values: int) -> str:
    """Applies a stack with that many large configs in one write. Returns "applied" or "refused"."""
    configs = [{"name": f"{stack}-{number}", "value": os.urandom(VALUE_BYTES)} for number in range(values)]
    spec = stacks.StackSpec(name=stack, jobs=[job(stack)], configs=configs)
    request = stacks.ApplyStackRequest(spec=spec, request_id=os.urandom(8).hex())

    def outcome() -> str:
        try:
            with open_channel() as channel:
                StackService(channel).ApplyStack(request)
        except grpc.RpcError as error:
            reason = dict(error.trailing_metadata()).get("grpc-status-details-bin", b"")
            if b"SPEC_TOO_LARGE" in reason:
                return "refused"
            if error.code().name not in TRANSIENT and b"OVERLOADED" not in reason:
                raise Failure(f"the large write failed: {error.details()}") from None
            raise
        return "applied"

    return Wait(60, tolerated=(grpc.RpcError,)).until("the large write to be applied or refused", outcome)


@dataclass
class Client:
    channel: Any
    # When each write was acknowledged.
    writes: dict[str, float] = field(default_factory=dict)
    # The writes that a later read did not find.
    unread: set[str] = field(default_factory=set)
    reads: int = 0
    watched: Counter[str] = field(default_factory=Counter)
    errors: Counter[str] = field(default_factory=Counter)

    def note(self, call: str, error: Any) -> None:
        if "Channel closed!" not in error.details():
            self.errors[f"{call}: {error.code().name} {error.details()[:160]}"] += 1


class Clients:
    """One client begins at each manager. It keeps its channel, on which it writes, reads each write back, and watches."""

    def __init__(self, step: str) -> None:
        self.step = step
        self.selector = f"step={step}"
        self.clients = {manager: Client(channel) for manager, channel in channel_at_each_manager().items()}
        self.since = time.monotonic()
        self.is_paused = False
        self.stopping = threading.Event()
        self.pool = ThreadPoolExecutor(2 * len(MANAGERS))
        self.loops = [self.pool.submit(self.write, manager, client) for manager, client in self.clients.items()]
        self.loops += [self.pool.submit(self.watch, client) for client in self.clients.values()]

    def write(self, prefix: str, client: Client) -> None:
        service = JobService(client.channel)
        for serial in count():
            name = f"{self.step}-{prefix}-{serial}"
            request = jobs.ApplyJobRequest(spec=job(name, step=self.step), request_id=name)
            while name not in client.writes:
                if self.stopping.wait(RETRY_PAUSE):
                    return
                try:
                    if not self.is_paused:
                        service.ApplyJob(request)
                        client.writes[name] = time.monotonic()
                except grpc.RpcError as error:
                    client.note("write", error)
            try:
                service.GetJob(jobs.GetJobRequest(name=name))
                client.reads += 1
            except grpc.RpcError as error:
                client.note("read", error)
                if error.code() == grpc.StatusCode.NOT_FOUND:
                    client.unread.add(name)
            self.stopping.wait(WRITE_PAUSE - RETRY_PAUSE)

    def watch(self, client: Client) -> None:
        service = WatchService(client.channel)
        request = watches.WatchRequest(kinds=["OBJECT_KIND_JOB"], selector=self.selector)
        new = (watches.CHANGE_KIND_PRESENT, watches.CHANGE_KIND_CREATED)
        while not self.stopping.wait(RETRY_PAUSE):
            incomplete: list[str] = []
            try:
                for message in service.Watch(request):
                    incomplete += [change.job.name for change in message.changes if change.kind in new]
                    if not message.partial and not message.snapshot:
                        client.watched.update(incomplete)
                        incomplete.clear()
                        request.start_revision = message.revision
            except grpc.RpcError as error:
                client.note("watch", error)

    def resume(self) -> None:
        """Writes again, and measures the gaps from now on."""
        self.since = time.monotonic()
        self.is_paused = False

    def acknowledged(self) -> set[str]:
        return {name for client in self.clients.values() for name in list(client.writes)}

    def are_served(self, seconds: float) -> bool:
        """Waits until every client has had a new write acknowledged. One may be on its way already, so it takes two."""
        wanted = [(client, len(client.writes) + 2) for client in self.clients.values()]
        return Wait(seconds, 0.1).comes_true(lambda: all(len(one.writes) >= goal for one, goal in wanted), seconds)

    def gaps(self) -> tuple[float, float]:
        """The longest time without an acknowledgement: for all clients together, and for the worst-off one."""

        def longest(times: list[float]) -> float:
            ordered = [self.since, *sorted(at for at in times if at > self.since), time.monotonic()]
            return max(later - earlier for earlier, later in pairwise(ordered))

        each = [list(client.writes.values()) for client in self.clients.values()]
        return longest([at for times in each for at in times]), max(map(longest, each))

    def stop(self) -> None:
        self.stopping.set()
        for client in self.clients.values():
            client.channel.close()
        for loop in self.loops:
            # A call that begins on a closed channel raises ValueError.
            if not isinstance(loop.exception(), ValueError):
                loop.result()
        self.pool.shutdown()
