"""The applications' visitors. They know only the floating address."""

from dataclasses import dataclass

from e2e.entry.site import FLOATING
from e2e.harness.checks import expect
from e2e.harness.visitor import Request, Visitor, fetch

# The longest interruption of a replicated service. A page that takes longer counts as failed.
REPLICATED_SECONDS = 3


@dataclass
class Client:
    name: str
    stack: str
    port: int
    path: str
    interval: float
    host: str = ""
    writes: bool = True

    def __post_init__(self) -> None:
        self.visitor = Visitor(self.send, self.interval)
        self.written_off: set[int] = set()

    def send(self, number: int) -> None:
        if self.writes:
            response = fetch(FLOATING, self.port, self.path, self.host, form=str(number))
            expect(response.strip() == "stored", f"not stored: {response[:40]!r}")
        else:
            response = fetch(FLOATING, self.port, self.path, self.host, seconds=REPLICATED_SECONDS)
            expect(response == "page", f"another page: {response[:40]!r}")

    def stored(self) -> set[int]:
        return {int(number) for number in fetch(FLOATING, self.port, self.path, self.host).split()}

    def take_lost_writes(self) -> list[Request]:
        """The acknowledged writes that have gone missing since the last call."""
        if not self.writes:
            return []
        acknowledged = self.visitor.acknowledged()
        accounted_for = self.stored() | self.written_off
        lost = [request for request in acknowledged if request.number not in accounted_for]
        self.written_off.update(request.number for request in lost)
        return lost


CLIENTS = [
    Client("WordPress and MariaDB", "blog", 8001, "/records", interval=2),
    Client("SQLite in a path", "notes", 80, "/cgi-bin/records.sh", interval=0.5, host="notes.test"),
    Client("PostgreSQL, Redis, worker", "orders", 8002, "/", interval=0.5),
    Client("replicas by gateway", "site", 80, "/", interval=0.1, host="site.test", writes=False),
    Client("replicas by port", "site", 8003, "/", interval=0.1, writes=False),
    Client("replicas by service name", "site", 80, "/tier", interval=0.1, host="site.test", writes=False),
    Client("unprotected", "unprotected", 8004, "/cgi-bin/records.sh", interval=1),
]
