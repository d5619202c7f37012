"""The machines of the takeover drill: a server that runs both applications under Docker Compose, two spares and a laptop."""

import os
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from e2e.harness.checks import expect, passed
from e2e.machines.fleet import Client
from e2e.machines.lab import Lab
from e2e.machines.machine import Machine, until
from e2e.machines.steps import packages
from e2e.machines.traffic import enter
from e2e.takeover.applications import BLOG, SHOP, Application, fetch

IMAGES = ("quorate-test/postgres:1", *(f"quorate-stacks/{name}:1" for name in ("mariadb", "wordpress", "nginx")))
UPLOAD_MEGABYTES = int(os.environ.get("UPLOAD_MEGABYTES", "2048"))
FILE_MEGABYTES = 4
# The timers leave room for debug builds on a busy host.
SETTINGS = "--set manager.nodes.lease=15s --set manager.raft.profile=wan"
INSTALLATION = "weblog_title=Drill&user_name=admin&admin_password=drill&admin_password2=drill&admin_email=a@drill.test"


@dataclass(frozen=True)
class Site(Client):
    lab: Lab

    @property
    def laptop(self) -> Machine:
        return self.client

    @property
    def server(self) -> Machine:
        return self.lab.machine("m1")

    @property
    def spares(self) -> list[Machine]:
        return [self.lab.machine("m2"), self.lab.machine("m3")]

    def compose(self, application: Application, command: str) -> str:
        """Runs Docker Compose on the server."""
        return self.server.run(f"cd {application.directory}; docker compose {command}", 600)

    def old_containers(self, application: Application) -> list[str]:
        """Those of Docker Compose that run, each with its restart policy."""
        labels = f"-f label=com.docker.compose.project={application.name} -f label=com.docker.compose.config-hash"
        shown = "'{{.Name}} {{.HostConfig.RestartPolicy.Name}}'"
        return sorted(self.server.run(f"docker ps -q {labels} | xargs -r docker inspect -f {shown}").splitlines())

    def instances(self) -> str:
        """The containers that run on the server, with their start times."""
        return self.server.run("docker ps -q | xargs -r docker inspect -f '{{.Name}} {{.State.StartedAt}}' | sort")


def up(machine: Machine, application: Application, flags: str = "", status: int = 0) -> str:
    """Runs `quorate compose up` in a machine's copy of the project, and returns what it printed."""
    found, output = machine.attempt(f"cd {application.directory}; quorate compose {flags or 'up'}", 1200)
    expect(found == status, f"`compose {flags}` on {machine.name} exited with {found}, not {status}:\n{output}")
    return output


def kill_at(machine: Machine, command: str, words: str) -> None:
    """Runs a command of the CLI, and kills it as soon as it has printed these words."""
    machine.run(
        f": >/root/killed.log; ({command}) >/root/killed.log 2>&1 & pid=$!;"
        f" until grep -q '{words}' /root/killed.log; do kill -0 $pid || {{ cat /root/killed.log; exit 1; }}; sleep 0.05; done;"
        " kill -KILL $pid",
        1200,
    )


def fill(machine: Machine, directory: str, megabytes: int) -> None:
    """Creates files that neither compress nor have holes."""
    machine.run(
        f"mkdir -p {directory}; head -c {FILE_MEGABYTES}M /dev/urandom >/root/sample;"
        f" for number in $(seq {megabytes // FILE_MEGABYTES}); do cp /root/sample {directory}/$number.jpg; done; sync",
        600,
    )


def equip(site: Site) -> None:
    images = subprocess.run(["docker", "save", *IMAGES], stdout=subprocess.PIPE, check=True).stdout
    with ThreadPoolExecutor() as threads:
        list(threads.map(lambda machine: machine.run("docker load", stdin=images), [site.server, *site.spares]))
    compose = Path(shutil.which("docker-compose") or "docker-compose")
    site.server.copy(compose, "/usr/libexec/docker/cli-plugins/docker-compose")
    # The way back fetches data from the other machines.
    site.server.copy(site.lab.directory / "key", "/root/.ssh/id_ed25519")
    site.server.copy(site.lab.directory / "known_hosts", "/root/.ssh/known_hosts")
    site.laptop.copy(next(packages("current").glob("*.deb")), "/root/quorate.deb")
    site.laptop.copy(Path(os.environ["QUORATE"]), "/usr/local/bin/quorate")
    for application in (BLOG, SHOP):
        application.copy_to(site.server)
        application.copy_to(site.laptop)


def start_projects(site: Site) -> None:
    fill(site.server, f"{SHOP.directory}/uploads/photos", UPLOAD_MEGABYTES)
    site.server.run(f"mkdir -p {SHOP.directory}/uploads/records /srv/inbox; echo first >/srv/inbox/letter")
    for application in (BLOG, SHOP):
        site.compose(application, "up -d --wait")
    site.compose(SHOP, "exec -T db psql -c 'CREATE TABLE records (name text)'")
    site.compose(BLOG, "cp records.php wordpress:/var/www/html/")
    page = until(
        "WordPress responds", lambda: fetch(site.server, BLOG.port, "/wp-admin/install.php?step=2", INSTALLATION, 120)
    )
    expect("Success!" in page, f"WordPress was not installed: {page[-1000:]}")
    for application in (BLOG, SHOP):
        application.await_writes(site.server)
    passed(f"WordPress, and PostgreSQL with {UPLOAD_MEGABYTES} MiB of uploads, run under Docker Compose")


def set_up(lab: Lab) -> Site:
    site = Site(lab.machine("laptop"), lab)
    is_kept = lab.directory.exists()
    if not is_kept:
        lab.up(["docker26"] * 3, with_laptop=False)
        laptop = lab.add("laptop", "bare", 9)
        laptop.copy(lab.directory / "key", "/root/.ssh/id_ed25519")
        laptop.copy(lab.directory / "known_hosts", "/root/.ssh/known_hosts")
        laptop.await_boot()
    # Threads that are started from now on are on this network too.
    enter(lab.namespace)
    if not is_kept:
        equip(site)
        start_projects(site)
        site.quorate(f"cluster init --ssh root@{site.server.address} --package quorate.deb {SETTINGS}", seconds=900)
    return site
