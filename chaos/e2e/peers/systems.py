"""What the measurements need from a system, and the job that all of them run."""

from abc import ABC, abstractmethod
from pathlib import Path

from e2e.harness.bed import HOSTS, MANAGERS, TIMEOUT, spawn
from e2e.harness.wait import Wait
from e2e.peers.endpoints import FAILURES, Endpoint

# In a bed without other hosts, the managers run the tasks.
WORKERS = [host for host in HOSTS if host not in MANAGERS] or MANAGERS
IMAGE = "quorate-test/busybox:1"
PORT = 8080
MEMORY = 64 << 20
HARNESS = ("10.0.0.254", 9000)
# httpd detaches once it listens. The container then reports its address, so that nothing has to be polled.
COMMAND = ["sh", "-c", f"httpd -p {PORT} -h /www && hostname -i | nc {HARNESS[0]} {HARNESS[1]} && exec sleep 3600"]
# The job of the row `power-loss`, which only its visitors observe.
SITE = "site"
SITE_HOST = "site.example.test"
SITE_COMMAND = ["httpd", "-f", "-p", str(PORT), "-h", "/www"]
FLOATING = "10.0.0.100"


# Failed requests do not end a wait.
eventually = Wait(TIMEOUT / 2, interval=0.25, tolerated=FAILURES).until


class System(ABC):
    """Runs containers on the workers."""

    @abstractmethod
    def form(self) -> str:
        """Starts the system and returns its version."""

    @abstractmethod
    def ready(self) -> None:
        """Waits until every member is healthy."""

    @abstractmethod
    def submit(self, name: str, replicas: int) -> None: ...

    @abstractmethod
    def remove(self, name: str) -> None: ...

    @abstractmethod
    def published(self, name: str) -> set[tuple[str, int]]:
        """The host addresses and ports of the replicas that the system reports as running."""

    def deploy_stack(self, services: list[str]) -> None:
        """Runs one replica of each service."""
        for name in services:
            self.submit(name, 1)


class Orchestrator(System):
    """A system with three managers."""

    submit_path: str

    def __init__(self) -> None:
        self.leader = MANAGERS[0]
        self.endpoints: dict[str, Endpoint] = {}
        self.pids: dict[str, int] = {}

    @abstractmethod
    def start(self, host: str) -> None:
        """Starts the daemon of a host that has been configured."""

    @abstractmethod
    def healthy_leader(self) -> str | None:
        """The leader, if all managers vote and all workers take tasks."""

    @abstractmethod
    def job(self, name: str, replicas: int) -> object:
        """The body of a request to `submit_path`."""

    @abstractmethod
    def job_names(self) -> list[str]: ...

    @abstractmethod
    def serve_site(self) -> None:
        """Runs a replica of SITE on each host, behind port 80 of FLOATING, whose holder leads."""

    @property
    def api(self) -> Endpoint:
        return self.endpoints[self.leader]

    def launch(self, host: str, *words: str | Path) -> None:
        # Linux can divide CPU time by session. A manager should not share its part with the workers' engines.
        session = ["setsid"] if host in MANAGERS else []
        self.pids[host] = spawn(host, host, *session, *words)

    def ready(self) -> None:
        self.leader = eventually("a healthy cluster", self.healthy_leader)

    def submit(self, name: str, replicas: int) -> None:
        self.api.call("POST", self.submit_path, self.job(name, replicas))
