"""Nomad: three servers and a client on each worker, with mutual TLS for HTTP and RPC."""

import os
from typing import Any

from e2e.harness.bed import BED, HOSTS, MANAGERS, address, run
from e2e.peers.endpoints import CA, Endpoint, issue
from e2e.peers.front_end import start_front_end
from e2e.peers.systems import COMMAND, IMAGE, MEMORY, PORT, SITE, SITE_COMMAND, WORKERS, Orchestrator

COMMON = """
data_dir = "/var/lib/nomad"
bind_addr = "{address}"
disable_update_check = true
consul {{
  auto_advertise = false
  server_auto_join = false
  client_auto_join = false
}}
limits {{ http_max_conns_per_client = 0 }}
tls {{
  http = true
  rpc = true
  verify_server_hostname = true
  verify_https_client = true
  ca_file = "{ca}"
  cert_file = "{identity}"
  key_file = "{identity}"
}}
"""
SERVER = """
server {{
  enabled = true
  bootstrap_expect = 3
  server_join {{ retry_join = [{servers}] }}
  default_scheduler_config {{ scheduler_algorithm = "spread" }}
}}
"""
CLIENT = """
client {{
  enabled = true
  servers = [{servers}]
  network_interface = "eth0"
  # Virtual machines may report no clock rate.
  cpu_total_compute = 4000
  options {{
    "driver.allowlist" = "docker"
    "fingerprint.denylist" = "env_aws,env_azure,env_digitalocean,env_gce,consul,vault"
  }}
}}
plugin "docker" {{
  config {{
    # A collected image would have to be pulled.
    gc {{ image = false }}
  }}
}}
"""


class Nomad(Orchestrator):
    submit_path = "/v1/jobs"

    def form(self) -> str:
        client = issue("client", "DNS:cli.global.nomad")
        self.endpoints = {host: Endpoint(address(host), 4646, CA, client) for host in MANAGERS}
        servers = ", ".join(f'"{address(host)}"' for host in MANAGERS)
        for host in HOSTS:
            roles = {"server": SERVER} if host in MANAGERS else {}
            if host in WORKERS:
                roles["client"] = CLIENT
            names = ",".join(f"DNS:{role}.global.nomad" for role in roles)
            identity = issue(host, f"{names},IP:{address(host)}")
            template = COMMON + "".join(roles.values())
            settings = template.format(address=address(host), ca=CA, identity=identity, servers=servers)
            (BED / f"{host}.hcl").write_text(settings)
            self.start(host)
        return str(run("on", "m1", os.environ["NOMAD"], "version").split()[1].removeprefix("v"))

    def start(self, host: str) -> None:
        self.launch(host, os.environ["NOMAD"], "agent", "-config", BED / f"{host}.hcl")

    def healthy_leader(self) -> str | None:
        servers = self.api.call("GET", "/v1/operator/autopilot/health")["Servers"]
        voters = [server for server in servers if server["Healthy"] and server["Voter"]]
        nodes = [node for node in self.api.call("GET", "/v1/nodes") if node["Status"] == "ready"]
        if len(voters) < len(MANAGERS) or sum(node["Drivers"]["docker"]["Healthy"] for node in nodes) < len(WORKERS):
            return None
        return next((server["Name"].removesuffix(".global") for server in voters if server["Leader"]), None)

    def job(self, name: str, replicas: int) -> Any:
        task = {
            "Name": "main",
            "Driver": "docker",
            "Config": {"image": IMAGE, "entrypoint": COMMAND, "ports": ["http"]},
            "Resources": {"MemoryMB": MEMORY >> 20},
            "KillSignal": "SIGKILL",
        }
        network = {"DynamicPorts": [{"Label": "http", "To": PORT}]}
        group = {"Name": "main", "Count": replicas, "Networks": [network], "Tasks": [task]}
        return {"Job": {"ID": name, "TaskGroups": [group]}}

    def serve_site(self) -> None:
        job = self.job(SITE, len(HOSTS))
        [group] = job["Job"]["TaskGroups"]
        group["Networks"] = [{"ReservedPorts": [{"Label": "http", "Value": PORT, "To": PORT}]}]
        group["Tasks"][0]["Config"]["entrypoint"] = SITE_COMMAND
        self.api.call("POST", self.submit_path, job)
        start_front_end(self)

    def job_names(self) -> list[str]:
        return [job["ID"] for job in self.api.call("GET", "/v1/jobs")]

    def remove(self, name: str) -> None:
        self.api.call("DELETE", f"/v1/job/{name}?purge=true")

    def published(self, name: str) -> set[tuple[str, int]]:
        return {
            (port["HostIP"], port["Value"])
            for allocation in self.api.call("GET", "/v1/allocations?resources=true")
            if allocation["JobID"] == name and allocation["ClientStatus"] == "running"
            for port in allocation["AllocatedResources"]["Shared"]["Ports"]
        }
