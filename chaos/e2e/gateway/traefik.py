"""Traefik on loopback, which reads the labels of one project's containers from the engine."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from e2e.harness.commands import run_command

PROJECT_LABEL = "com.docker.compose.project"


def container_address(project: str, service: str) -> str:
    def docker(*words: str) -> str:
        return run_command(["docker", *words], 60).checked().stdout.strip()

    filters = [f"--filter=label={PROJECT_LABEL}={project}", f"--filter=label=com.docker.compose.service={service}"]
    container = docker("ps", "--quiet", *filters)
    mode = docker("inspect", "--format={{.HostConfig.NetworkMode}}", container)
    owner = mode.removeprefix("container:") if mode.startswith("container:") else container
    return docker("inspect", "--format={{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}", owner)


@contextmanager
def traefik(project: str, port: int, log: Path, *more_flags: str) -> Iterator[None]:
    # Outside the project's network the name `auth` does not resolve, so that container stands in as the proxy for names.
    environment = {
        "PATH": os.environ["PATH"],
        "HTTP_PROXY": f"http://{container_address(project, 'auth')}:9091",
        "NO_PROXY": "0.0.0.0/0",
    }
    flags = [
        "--global.checknewversion=false",
        "--global.sendanonymoususage=false",
        f"--entrypoints.web.address=127.0.0.1:{port}",
        f"--providers.docker.endpoint={os.environ.get('DOCKER_HOST', 'unix:///var/run/docker.sock')}",
        f"--providers.docker.constraints=Label(`{PROJECT_LABEL}`,`{project}`)",
        # Other containers that come and go would reset its rate limits.
        "--providers.docker.watch=false",
        *more_flags,
    ]
    with log.open("w") as output:
        process = subprocess.Popen(["traefik", *flags], env=environment, cwd=log.parent, stdout=output, stderr=output)
    try:
        yield
    finally:
        process.kill()
        process.wait()
