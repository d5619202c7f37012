"""Docker Swarm: the workers' engines, and for each dedicated manager one whose API needs a client certificate."""

import json
from functools import partial
from typing import Any

from e2e.harness.bed import BED, HOSTS, MANAGERS, address, spawn
from e2e.peers.endpoints import CA, Endpoint, engine, issue
from e2e.peers.front_end import start_front_end
from e2e.peers.systems import COMMAND, IMAGE, MEMORY, PORT, SITE, SITE_COMMAND, WORKERS, Orchestrator, eventually


class Swarm(Orchestrator):
    submit_path = "/services/create"

    def form(self) -> str:
        # Swarm tries to pull any image that is not named by its ID.
        self.image = engine(WORKERS[0], "GET", f"/images/{IMAGE}/json")["Id"]
        client = issue("client", "DNS:client")
        for host in (host for host in MANAGERS if host not in WORKERS):
            self.endpoints[host] = Endpoint(address(host), 2376, CA, client)
            self.configure(host)
            self.start(host)
        for host in HOSTS:
            eventually(f"the engine of {host}", partial(engine, host, "GET", "/version"))
            self.join(host)
        return str(engine(self.leader, "GET", "/version")["Version"])

    def configure(self, host: str) -> None:
        """Gives a manager an engine like the workers', with a TLS port."""
        model, own = BED / "hosts" / WORKERS[0], BED / "hosts" / host
        identity = str(issue(host, f"IP:{address(host)}"))
        settings = json.loads((model / "daemon.json").read_text()) | {
            "hosts": [f"unix://{own}/docker.sock", f"tcp://{address(host)}:2376"],
            "cgroup-parent": f"/{BED.name}/{host}",
            "tlsverify": True,
            "tlscacert": str(CA),
            "tlscert": identity,
            "tlskey": identity,
            "pidfile": str(own / "docker.pid"),
        }
        (own / "daemon.json").write_text(json.dumps(settings))
        spawn(host, f"{host}-containerd", "containerd", "--config", model / "containerd.toml")

    def join(self, host: str) -> None:
        role = "Manager" if host in MANAGERS else "Worker"
        availability = "active" if host in WORKERS else "drain"
        request = {"ListenAddr": address(host), "AdvertiseAddr": address(host), "Availability": availability}
        if host == self.leader:
            # The default pool contains the hosts' addresses.
            engine(host, "POST", "/swarm/init", request | {"DefaultAddrPool": ["10.99.0.0/16"], "SubnetSize": 24})
        else:
            token = engine(self.leader, "GET", "/swarm")["JoinTokens"][role]
            engine(host, "POST", "/swarm/join", request | {"JoinToken": token, "RemoteAddrs": [address(self.leader)]})

    def start(self, host: str) -> None:
        (BED / "hosts" / host / "docker.pid").unlink(missing_ok=True)
        self.launch(host, "dockerd", "--config-file", BED / "hosts" / host / "daemon.json")

    def healthy_leader(self) -> str | None:
        nodes = [node for node in engine(self.leader, "GET", "/nodes") if node["Status"]["State"] == "ready"]
        managers = {node["Description"]["Hostname"]: node["ManagerStatus"] for node in nodes if "ManagerStatus" in node}
        if len(nodes) < len(HOSTS) or any(one["Reachability"] != "reachable" for one in managers.values()):
            return None
        return next((host for host, one in managers.items() if one.get("Leader")), None)

    def job(self, name: str, replicas: int) -> Any:
        return {
            "Name": name,
            "Mode": {"Replicated": {"Replicas": replicas}},
            "TaskTemplate": {
                "ContainerSpec": {"Image": self.image, "Command": COMMAND, "StopSignal": "SIGKILL"},
                "Resources": {"Limits": {"MemoryBytes": MEMORY}},
            },
            "EndpointSpec": {"Ports": [{"TargetPort": PORT, "PublishMode": "host"}]},
        }

    def deploy_stack(self, services: list[str]) -> None:
        for name in services:
            engine(self.leader, "POST", self.submit_path, self.job(name, 1))

    def serve_site(self) -> None:
        job = self.job(SITE, len(HOSTS))
        job["EndpointSpec"]["Ports"][0]["PublishedPort"] = PORT
        job["TaskTemplate"]["ContainerSpec"]["Command"] = SITE_COMMAND
        engine(self.leader, "POST", self.submit_path, job)
        start_front_end(self)

    def job_names(self) -> list[str]:
        return [service["Spec"]["Name"] for service in self.api.call("GET", "/services")]

    def remove(self, name: str) -> None:
        self.api.call("DELETE", f"/services/{name}")

    def published(self, name: str) -> set[tuple[str, int]]:
        service = self.api.call("GET", f"/services/{name}")["ID"]
        hosts = {node["ID"]: node["Description"]["Hostname"] for node in self.api.call("GET", "/nodes")}
        return {
            (address(hosts[task["NodeID"]]), port["PublishedPort"])
            for task in self.api.call("GET", "/tasks")
            if task["ServiceID"] == service and task["DesiredState"] == task["Status"]["State"] == "running"
            for port in task["Status"]["PortStatus"].get("Ports", [])[:1]
        }
