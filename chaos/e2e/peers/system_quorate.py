"""Quorate as `cluster init` and `cluster join` set it up, called with an operator's token."""

import json
import re
import subprocess
from typing import Any

from e2e.entry.site import until_settled
from e2e.harness.bed import BED, HOSTS, MANAGERS, TIMEOUT, address
from e2e.harness.cli import quorate
from e2e.peers.endpoints import Endpoint
from e2e.peers.systems import (
    COMMAND,
    FLOATING,
    IMAGE,
    MEMORY,
    PORT,
    SITE,
    SITE_COMMAND,
    SITE_HOST,
    WORKERS,
    Orchestrator,
    eventually,
)


class Quorate(Orchestrator):
    submit_path = "/api/quorate.api.v1.JobService/ApplyJob"

    def __init__(self, network: str) -> None:
        super().__init__()
        self.network = network

    def form(self) -> str:
        self.enrol("m1", "init", "--network", self.network)
        pattern = re.compile(r"join --token (\S+) .*join --token (\S+) ", re.DOTALL)
        agents, managers = eventually("the join tokens", lambda: pattern.search((BED / "m1.log").read_text())).groups()
        for host in HOSTS[1:]:
            self.enrol(host, "join", "--token", managers if host in MANAGERS else agents, address("m1"))
        # Every submitted job declares a port.
        quorate("quota", "set", "default", "--cap", "ports=unlimited")
        token = quorate("auth", "token", "create", "bench", "--policy", "operator", "--rate-limit", "1000000", "-q")
        ca, headers = BED / "hosts/m1/var/lib/quorate/node/tls/ca.pem", {"Authorization": f"Bearer {token.strip()}"}
        self.endpoints = {host: Endpoint(address(host), 7420, ca, headers=headers) for host in MANAGERS}
        return str(quorate("--version").split()[1])

    def enrol(self, host: str, *words: str) -> None:
        role = ["--dedicated"] if host not in WORKERS else []
        self.launch(host, "quorate", "cluster", *words, *role, "--foreground", "--advertise", address(host))
        eventually(f"{host} to be ready", lambda: " is ready as " in (BED / f"{host}.log").read_text())

    def start(self, host: str) -> None:
        self.launch(host, "quorate", "node", "run")

    def call(self, method: str, **request: object) -> Any:
        return self.api.call("POST", f"/api/quorate.api.v1.{method}", request)

    def healthy_leader(self) -> str | None:
        command = ["on", "m1", "quorate", "cluster", "status"]
        status = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=False)
        if status.returncode or status.stdout.count(" voter ") < len(MANAGERS):
            return None
        listed = self.call("NodeService/ListNodes")
        ready = sum(node["status"].endswith("_READY") for node in listed.get("nodes", []))
        return str(listed["meta"]["leader"]) if ready == len(WORKERS) else None

    def job(self, name: str, replicas: int) -> object:
        main = {
            "image": IMAGE,
            "pull": "PULL_POLICY_NEVER",
            "command": COMMAND,
            "limit": {"memoryBytes": MEMORY},
            "stop": {"signal": "SIGKILL"},
        }
        ports = {"http": {"container": PORT, "options": {"publish": {"mode": "host"}}}}
        return {"spec": {"name": name, "service": {"replicas": replicas}, "containers": {"main": main}, "ports": ports}}

    def deploy_stack(self, services: list[str]) -> None:
        service = {
            "image": IMAGE,
            "pull_policy": "never",
            "entrypoint": COMMAND,
            "mem_limit": MEMORY,
            "ports": [{"name": "http", "target": PORT, "mode": "host"}],
        }
        definitions = dict.fromkeys(services, service)
        # Without a route, no gateway would run.
        definitions[services[0]] = service | {"x-quorate": {"routes": [{"host": SITE_HOST}]}}
        file = BED / "compose.json"
        file.write_text(json.dumps({"name": "stack", "services": definitions}))
        quorate("compose", "-f", file, "up")

    def serve_site(self) -> None:
        job = {
            "apiVersion": "quorate/v1",
            "name": SITE,
            "replicas": len(HOSTS),
            "image": IMAGE,
            "imagePull": "never",
            "command": SITE_COMMAND,
            "resources": {"limit": {"memory": f"{MEMORY}B"}},
            "ports": {"http": {"container": PORT}},
            "routes": [{"host": SITE_HOST}],
        }
        quorate("run", "-", stdin=json.dumps(job))
        quorate("gateway", "address", "add", FLOATING)
        holder = until_settled(FLOATING)
        self.ready()
        if self.leader != holder:
            quorate("cluster", "transfer-leader", holder)

    def job_names(self) -> list[str]:
        names, token = [], ""
        while True:
            page = self.call("JobService/ListJobs", pageSize=1000, pageToken=token)
            names += [job["spec"]["name"] for job in page.get("jobs", [])]
            if not (token := page.get("nextPageToken", "")):
                return names

    def remove(self, name: str) -> None:
        self.call("JobService/DeleteJob", name=name, purge=True)

    def published(self, name: str) -> set[tuple[str, int]]:
        return {
            (address(task["node"]), task["ports"][0]["host"])
            for task in self.call("TaskService/ListTasks", job=name, pageSize=1000).get("tasks", [])
            if task["state"] == task["desiredState"] == "TASK_STATE_RUNNING"
        }
