"""What the drill deploys. Every task serves HTTP, so it can be the target of a positive control."""

from pathlib import Path

from e2e.harness.bed import BED
from e2e.harness.cli import quorate
from e2e.harness.tasks import IMAGE, job

MANAGER = "m1"
AGENT = "n1"
PORT = 8080
ROUTE = "shop.test"
VOLUME_MIB = 16
# These jobs share no network with `web`, and have one task on each host.
OTHER_NETWORK = "loner"
OTHER_NAMESPACE = "tenant/stranger"
BUILT_JOB = "app-built"
BUILT_TEXT = "added by the build"


def server(name: str, host: str, **fields: object) -> Path:
    """Writes a job that serves its own name, and borrows none of the machine's programs."""
    script = f"echo {name} >/www/index.html && exec httpd -f -p {PORT} -h /www"
    settings: dict[str, object] = {"volumes": []}
    return job(name, host, ["sh", "-c", script], **(settings | fields))


def deploy_jobs() -> None:
    on_each_host: dict[str, object] = {"replicas": 2, "placement": {"maxPerNode": 1}}
    namespace, stranger = OTHER_NAMESPACE.split("/")
    quorate("network", "create", "other")
    quorate(
        "run",
        server("web", AGENT, ports={"http": {"container": PORT}}, routes=[ROUTE]),
        server("client", MANAGER),
        server("store", MANAGER, volumes={"data": {"size": f"{VOLUME_MIB}MiB"}}, mounts=["data:/data"]),
        server(OTHER_NETWORK, "", networks=["other"], **on_each_host),
        server(stranger, "", namespace=namespace, **on_each_host),
    )


def deploy_stack() -> None:
    """Builds an image on the manager's engine, for a service that may run only on the agent."""
    project = BED / "app"
    project.mkdir()
    (project / "note").write_text(BUILT_TEXT)
    (project / "Dockerfile").write_text(f"FROM {IMAGE}\nCOPY note /\n")
    (project / "compose.yaml").write_text(f"""
services:
  built:
    build: .
    command: [httpd, -f, -p, "{PORT}"]
    deploy: {{placement: {{constraints: [node.hostname == {AGENT}]}}}}
""")
    quorate("compose", "-f", project / "compose.yaml", "up")
