"""The workers' Docker engines without an orchestrator."""

from concurrent.futures import ThreadPoolExecutor

from e2e.harness.bed import address
from e2e.peers.endpoints import engine
from e2e.peers.systems import COMMAND, IMAGE, MEMORY, PORT, WORKERS, System


class Engine(System):
    def __init__(self) -> None:
        self.containers: dict[str, list[tuple[str, str]]] = {}

    def form(self) -> str:
        return str(engine(WORKERS[0], "GET", "/version")["Version"])

    def ready(self) -> None:
        for host in WORKERS:
            engine(host, "GET", "/version")

    def submit(self, name: str, replicas: int) -> None:
        body = {
            "Image": IMAGE,
            "Entrypoint": COMMAND,
            "ExposedPorts": {f"{PORT}/tcp": {}},
            "HostConfig": {"Memory": MEMORY, "PortBindings": {f"{PORT}/tcp": [{}]}},
        }

        def start(number: int) -> tuple[str, str]:
            host = WORKERS[number % len(WORKERS)]
            path = "/containers/" + engine(host, "POST", "/containers/create", body)["Id"]
            engine(host, "POST", f"{path}/start")
            return host, path

        with ThreadPoolExecutor(replicas) as pool:
            self.containers[name] = list(pool.map(start, range(replicas)))

    def deploy_stack(self, services: list[str]) -> None:
        self.submit("stack", len(services))

    def remove(self, name: str) -> None:
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda one: engine(one[0], "DELETE", f"{one[1]}?force=1"), self.containers.pop(name)))

    def published(self, name: str) -> set[tuple[str, int]]:
        found = set()
        for host, path in self.containers[name]:
            ports = engine(host, "GET", f"{path}/json")["NetworkSettings"]["Ports"]
            found.add((address(host), int(ports[f"{PORT}/tcp"][0]["HostPort"])))
        return found
