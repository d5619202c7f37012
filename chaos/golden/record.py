"""Fills an mTLS and a plaintext cluster with one object of every kind, and archives what they store. See README.md."""

import base64
import json
import os
import re
import shutil
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from e2e.harness.bed import BED, run, spawn, until
from e2e.harness.checks import exit_on_failure
from e2e.harness.knot import CONFIG as KNOT_CONFIG

OUT = Path(sys.argv[1])
ARCHIVE = BED / "archive"
# The same path on each host. It holds the directories of the daemons and the CLI's contexts.
ROOT = "/var/lib/golden"
REPOSITORY = "/var/lib/golden-backups"
# The tests start the data on the machine's own network, where it must only ever dial loopback addresses.
ADDRESS = "127.10.1.1"
PORT = 17420
WEBHOOK_PORT = PORT + 3
DNS_PORT = PORT + 4
REGISTRY_PORT = PORT + 5
FORGE_PORT = PORT + 6
REGISTRY = f"{ADDRESS}:{REGISTRY_PORT}"
# The same path on each host. It holds the data of the name server, the registry and the forge, which is not archived.
SERVERS = "/var/lib/golden-servers"
# A copy of the Compose projects on each host, because the revisions of a stack store the paths of its files.
PROJECTS = "/var/lib/golden-projects"
ZONE = "golden.example"
# On the bed's subnet. It does not serve the API, so no client or agent learns it as the address of a manager.
FLOATING_ADDRESS = "10.0.0.100"
IMAGE = "quorate-test/busybox:1"
# The longest lease, so that the recorded node stays up in a test that starts no agent.
LEASE = "10m"
POLICY = {"name": "debug", "rules": [{"verbs": ["read", "exec"], "resources": ["job", "task"], "namespaces": ["shop"]}]}
S3_CREDENTIALS = "AWS_ACCESS_KEY_ID=example\nAWS_SECRET_ACCESS_KEY=example\n"
BACKUP_POLICY = {
    "name": "backups",
    "rules": [{"verbs": ["export", "use"], "resources": ["volume", "secret"], "namespaces": ["shop"]}],
}
LISTINGS = [
    "job ls",
    "job history canary",
    "ps --all",
    "node ls",
    "deployment ls",
    "secret ls",
    "config ls",
    "network ls",
    "service ls",
    "volume ls",
    "quota ls",
    "compose ls",
    "volume policy ls",
    "notify ls",
    "notify alerts",
    "notify history",
    "registry ls",
    "image ls",
    "source ls",
    "source inspect followed",
    "source inspect awaiting",
    "gateway dns ls",
    "compose -p notes history",
    "compose -p operated history",
    "compose -p followed history",
    "compose -p adopted history",
    "compose -p renamed history",
]
SECURE_LISTINGS = ["auth policy ls", "auth token ls", "ca ls", "gateway address ls"]
TEXTS = ["compose -p operated history 2 --sources", "source logs followed"]


class Recording:
    """A cluster of one manager and one agent, on a host of its own."""

    def __init__(self, name: str, host: str) -> None:
        self.name = name
        self.host = host
        self.root = BED / "hosts" / host / ROOT.removeprefix("/")
        self.servers = BED / "hosts" / host / SERVERS.removeprefix("/")
        self.daemons: list[int] = []
        self.listings = list(LISTINGS)

    def command(self, line: str, *words: str | Path) -> list[str | Path]:
        return [f"XDG_CONFIG_HOME={ROOT}/config", "quorate", *line.split(), *words]

    def cli(self, line: str, *words: str | Path, stdin: str = "") -> str:
        return run("on", self.host, *self.command(line, *words), stdin=stdin)

    def document(self, line: str) -> Any:
        return json.loads(self.cli(f"{line} -o json"))

    def launch(self, line: str, ready: str) -> None:
        log = f"{self.name}-{len(self.daemons)}"
        self.daemons.append(spawn(self.host, log, f"QUORATE_MANAGER_NODES__LEASE={LEASE}", *self.command(line)))
        until(f"{line} to be ready", lambda: ready in (BED / f"{log}.log").read_text())

    def start_secure(self) -> None:
        place = f"--name m1 --data-dir {ROOT} --advertise {ADDRESS} --port {PORT} --label zone=a"
        network = "--network overlay --data-interface eth0"
        security = "--cert-lifetime 3650d --set agent.keep_secrets=true"
        self.launch(f"cluster init --foreground {place} {network} {security}", "join --token")
        self.cli("auth policy apply --format json -", stdin=json.dumps(POLICY))
        self.cli("auth token create ci --policy debug --policy submitter:shop")
        self.cli("ca issue reader --policy reader --ttl 3650d")
        self.cli(f"gateway address add {FLOATING_ADDRESS} --no-api")
        self.introduce_a_confined_target()
        self.listings += SECURE_LISTINGS

    def introduce_a_confined_target(self) -> None:
        """The job has no task, so no node ever resolves the target's name."""
        self.cli("auth policy apply --format json -", stdin=json.dumps(BACKUP_POLICY))
        token = self.cli("auth token create tenant --policy backups --policy submitter:shop -q").strip()
        self.cli("secret create shop/restic", stdin="example")
        self.cli("secret create shop/s3", stdin=S3_CREDENTIALS)
        backup = {"target": "s3:https://backups.invalid/shop", "passwordSecret": "restic", "credentialsSecret": "s3"}
        job = {
            "apiVersion": "quorate/v1",
            "name": "confined",
            "namespace": "shop",
            "replicas": 0,
            "image": IMAGE,
            "imagePull": "never",
            "volumes": ["shop_ledger:/ledger"],
            "backup": backup,
        }
        run("on", self.host, f"QUORATE_TOKEN={token}", *self.command("run -d -"), stdin=json.dumps(job))

    def start_plaintext(self) -> None:
        ports = {"api": PORT, "agents": PORT + 1, "raft": PORT + 2, "admin": PORT + 60}
        listeners = " ".join(f"--{name}-listen {ADDRESS}:{port}" for name, port in ports.items())
        self.launch(f"manager run --name m1 --data-dir {ROOT}/manager {listeners}", "")
        self.launch(f"agent run --name m1 --data-dir {ROOT}/agent --managers {ADDRESS}:{PORT + 1} --label zone=a", "")
        self.cli(f"context set local -m {ADDRESS}:{PORT}")
        until("the node", lambda: self.responds() and self.document("node ls").get("nodes"))
        self.cli("network configure --mode bridge")

    def responds(self) -> bool:
        probe = ["on", self.host, *self.command("job ls")]
        return subprocess.run(probe, capture_output=True, check=False).returncode == 0

    def fill(self) -> None:
        self.cli("secret create password --label team=shop", stdin="first")
        self.cli("secret rotate password", stdin="second")
        self.cli("secret create shop/registry", stdin="user:example")
        self.cli("config create motd", stdin="hello")
        self.cli("network create shop/back --internal --label team=shop")
        self.cli("volume create shop/archive --size 8MiB --label backup=daily")
        self.cli("quota set shop --cpu 8 --memory 16GiB --tasks 50 --jobs 10 --device gpu=2 --cap ports=4096")
        self.cli("network configure --allow-control-ports shop")
        self.cli("secret create restic", stdin="example")
        self.cli("secret create s3", stdin=S3_CREDENTIALS)
        self.cli("secret create staff", stdin="ann:{SHA}w0mcJylzCn+AfvuGdqkty2+KP48=\n")
        self.cli("node label m1 rack=r1")
        self.cli("cluster preemption on")
        # What the stack every-key declares as external.
        self.cli("secret create outside", stdin="outside")
        self.cli("config create outside", stdin="outside")
        self.cli("network create public")
        self.cli("volume create outside")
        run("on", self.host, "cp", "--recursive", OUT / "compose", PROJECTS)
        self.cli(f"compose up -d -f {PROJECTS}/every-key/compose.yaml")

        self.cli("run --var REVISION=first", OUT / "jobs/canary.yaml")
        self.cli("run", OUT / "jobs/reader.yaml")
        # The second version of this job is submitted at the end, because its preparation soon fails.
        self.cli(f"run --var IMAGE={IMAGE}", OUT / "jobs/preparing.yaml")
        self.cli("run -d", *(file for file in sorted((OUT / "jobs").iterdir()) if file.stem != "preparing"))
        self.cli("job wait global")
        self.cli("job trigger periodic")
        self.cli("job dispatch parameterized --param bucket=b --payload -", stdin="payload")
        self.cli(f"compose up -f {PROJECTS}/shop/compose.yaml")
        until("the canary to await promotion", lambda: "promot" in self.cli("deployment ls canary"))
        self.cli("context set prod -m m1.example:7420,m2.example:7420 --namespace shop --security plaintext-anywhere")

    def deploy_project_files(self) -> None:
        """Owners and modes are part of the files' version, so the project is archived as it was deployed."""
        shutil.copytree(OUT / "compose/site", self.root / "site")
        self.cli(f"compose up -f {ROOT}/site/compose.yaml")

    def back_up_a_volume(self) -> None:
        """The policy has no schedule, so a test that starts this data never writes to the target."""
        run("on", self.host, "mkdir", REPOSITORY)
        self.cli(f"volume policy set --volume shop_data --target {REPOSITORY} --password-secret restic --keep-last 3")
        self.cli("volume backup shop_data")

    def open_an_alert(self) -> None:
        """Nothing listens at the webhook's address, so the event stays in the queue."""
        self.cli(f"notify set ops http://{ADDRESS}:{WEBHOOK_PORT}/alerts")
        self.cli("job trigger failing -d")
        until("the alert", lambda: "run-failed" in self.cli("notify alerts"))

    def serve(self, name: str, port: int, *words: str | Path) -> int:
        """Starts a server on the manager's loopback address."""
        pid = spawn(self.host, f"{self.name}-{name}", *words)
        until(f"the {name} to listen", lambda: run("on", self.host, "ss", "-Hltn", f"sport = {port}"))
        return pid

    def operate_a_stack(self) -> None:
        file = f"{PROJECTS}/operated/compose.yaml"
        self.cli("compose up -f", file)
        run("on", self.host, "REVISION=second", *self.command("compose up -f", file))
        self.cli("compose -p operated rollback --yes")
        self.cli("compose -p operated restart restart")
        self.cli("compose -p operated pause pause")
        self.cli("compose -p operated stop stop")

    def publish_dns_records(self) -> None:
        """The first address is withdrawn, and the long TTL keeps its withdrawal until the end of the recording."""
        secret = base64.b64encode(os.urandom(32)).decode()
        config = KNOT_CONFIG.format(address=ADDRESS, directory=SERVERS, secret=secret, zone=ZONE)
        (self.servers / "knot.conf").write_text(config.replace("@53", f"@{DNS_PORT}"))
        (self.servers / "zone").write_text(f"$TTL 60\n@ SOA ns admin 1 60 60 600 1\n@ NS ns\nns A {ADDRESS}\n")
        key = f"RFC2136_TSIG_KEY=quorate\nRFC2136_TSIG_SECRET={secret}\n"
        (self.servers / "dns.env").write_text(f"RFC2136_NAMESERVER={ADDRESS}:{DNS_PORT}\n{key}")
        self.serve("name-server", DNS_PORT, "knotd", "-c", f"{SERVERS}/knot.conf")
        provider = f"--provider rfc2136 --credentials {SERVERS}/dns.env"
        self.cli(f"gateway dns set {ZONE} {provider} --grant default --ttl 1h --exclude www.{ZONE} --records 192.0.2.1")
        until("the first address", lambda: "192.0.2.1" in self.cli("gateway dns records"))
        self.cli(f"gateway dns set {ZONE} --records 192.0.2.2")
        until("the second address", lambda: "192.0.2.1" not in self.cli("gateway dns records"))

    def commit(self, project: Path, subject: str) -> None:
        git = ["git", "-C", str(project), "-c", "user.name=Ann", "-c", "user.email=ann@example.com"]
        run(*git, "init", "--initial-branch=main")
        run(*git, "add", ".")
        run(*git, "commit", "--message", subject)

    def follow_a_repository(self) -> None:
        """The first commit is deployed, and the second one fails."""
        project = self.servers / "followed"
        shutil.copytree(OUT / "compose/followed", project)
        self.commit(project, "Add the web service")
        forge = Path(__file__).with_name("forge.py")
        self.serve("forge", FORGE_PORT, "python3", forge, SERVERS, ADDRESS, str(FORGE_PORT))
        settings = "--ref main --interval 1h --deploy-timeout 10m --git-user deploy --git-token-file -"
        self.cli(f"source add followed http://{ADDRESS}:{FORGE_PORT}/followed {settings}", stdin="example")
        (project / "compose.yaml").write_text("services: invalid\n")
        self.commit(project, "Break the file")
        run("on", self.host, *self.command("source sync followed"), fails=True)
        until("the alert", lambda: "source-failed" in self.cli("notify alerts"))

    def await_an_approval(self) -> None:
        """The first commit is deployed, and the second one would empty a variable."""
        project = self.servers / "awaiting"
        shutil.copytree(OUT / "compose/awaiting", project)
        self.commit(project, "Add the web service")
        settings = "--ref main --interval 1h --env-file production.env --var REGION=north --age-key-file -"
        self.cli(f"source add awaiting http://{ADDRESS}:{FORGE_PORT}/awaiting {settings}", stdin=run("age-keygen"))
        (project / "production.env").write_text("MODE=\n")
        self.commit(project, "Empty a variable")
        run("on", self.host, *self.command("source sync awaiting"), fails=True)
        until("the request for approval", lambda: "EMPTIED_VARIABLE" in self.cli("source inspect awaiting -o json"))

    def take_over_a_project(self) -> None:
        """The labels are those that Docker Compose would set."""
        label = "--label com.docker.compose"
        volume = f"{label}.project=adopted {label}.volume=data adopted_data"
        service = f"{label}.project=adopted {label}.service=db {label}.oneoff=False"
        container = f"--name adopted-db-1 --stop-signal SIGKILL --volume adopted_data:/data {IMAGE} sleep 1000"
        run("on", self.host, *f"docker volume create {volume}".split())
        run("on", self.host, *f"docker run --detach {service} {container}".split())
        self.cli(f"compose up --yes -f {PROJECTS}/adopted/compose.yaml")

    def begin_a_succession(self) -> None:
        self.cli(f"compose up -f {PROJECTS}/renamed/before.yaml")
        self.cli(f"compose up -d --remove-orphans -f {PROJECTS}/renamed/compose.yaml")

    def start_registry(self) -> int:
        """It asks for no password. The engine accepts plain HTTP from a loopback address."""
        storage = {"filesystem": {"rootdirectory": f"{SERVERS}/registry"}}
        settings = {"version": "0.1", "storage": storage, "http": {"addr": REGISTRY}}
        (self.servers / "registry.json").write_text(json.dumps(settings))
        self.cli(f"registry login {REGISTRY} --username ci --password-stdin", stdin="example")
        path = f"PATH={os.environ['PATH']}"
        return self.serve("registry", REGISTRY_PORT, path, "docker-registry", "serve", f"{SERVERS}/registry.json")

    def push_images(self, revision: str) -> None:
        for tag in ("deployed", "announced"):
            image = f"{REGISTRY}/notes:{tag}"
            build = ["DOCKER_BUILDKIT=0", "docker", "build", "--quiet", f"--tag={image}", "-"]
            run("on", self.host, *build, stdin=f"FROM {IMAGE}\nENV REVISION={tag}-{revision}\n")
            run("on", self.host, "docker", "push", image)
            run("on", self.host, "docker", "rmi", image)

    def update_images(self) -> None:
        """Both tags move once. The stack then gets the schedule of its file, which is rarely due."""
        file = f"{PROJECTS}/notes/compose.yaml"
        self.push_images("first")
        run("on", self.host, "SCHEDULE=*/5 * * * * *", *self.command("compose up -f", file))
        self.push_images("second")
        until("the alert", lambda: "notes:announced" in self.cli("notify alerts"))
        until("the update", lambda: len(self.document("compose -p notes history")["revisions"]) > 1)
        self.cli("job wait notes-app")
        self.cli("compose up -f", file)
        until("the images to be kept", lambda: self.cli("image ls").count(" kept") >= 2)

    def restore_a_stack(self) -> None:
        self.cli("compose -p notes backup")
        self.cli("compose -p notes restore --yes")

    def break_a_promise(self) -> None:
        """One machine can keep the promise only for a job without replicas, so the job gets its replica later."""
        job = {
            "apiVersion": "quorate/v1",
            "name": "promised",
            "replicas": 0,
            "image": IMAGE,
            "imagePull": "never",
            "command": ["sleep", "1000"],
            "survive": "node-loss",
        }
        self.cli("run -", stdin=json.dumps(job))
        self.cli("scale -d promised=1")
        until("the alert", lambda: "promise-broken" in self.cli("notify alerts"))

    def begin_a_preparation(self, registry: int) -> None:
        """The frozen registry holds up the pull for longer than the rest of the recording takes."""
        os.kill(registry, signal.SIGSTOP)
        self.cli("run -d", OUT / "jobs/preparing.yaml")
        until("the pull", lambda: "pulling" in self.cli("deployment ls preparing"))

    def save_listings(self) -> None:
        expected = self.root / "expected"
        expected.mkdir()
        (expected / "listings.json").write_text(json.dumps({line: self.document(line) for line in self.listings}))
        (expected / "texts.json").write_text(json.dumps({line: self.cli(line) for line in TEXTS}))
        (expected / "contexts.json").write_text(self.cli("context ls -o json"))

    def crash(self, task: int) -> None:
        """The manager's journal will have to be replayed, and the process task exits while its agent is down."""
        shim = Path(f"/proc/{task}/stat").read_text().split()[3]
        for daemon in self.daemons:
            os.kill(daemon, signal.SIGKILL)
        until("the daemons to exit", lambda: not any(os.path.exists(f"/proc/{pid}/exe") for pid in self.daemons))
        os.kill(task, signal.SIGTERM)
        until("the shim to exit", lambda: not os.path.exists(f"/proc/{shim}/exe"))

    def unpause_containers(self) -> None:
        """A frozen process would outlive the bed."""
        paused = run("on", self.host, "docker", "ps", "--quiet", "--filter", "status=paused").split()
        run("on", self.host, "docker", "unpause", *paused)

    def record(self) -> None:
        self.fill()
        self.deploy_project_files()
        self.back_up_a_volume()
        self.open_an_alert()
        self.operate_a_stack()
        self.take_over_a_project()
        self.servers.mkdir()
        registry = self.start_registry()
        self.update_images()
        self.restore_a_stack()
        self.follow_a_repository()
        self.await_an_approval()
        self.publish_dns_records()
        self.break_a_promise()
        self.begin_a_succession()
        self.begin_a_preparation(registry)
        (self.root / "unlock.key").write_text(self.cli("cluster unlock-key"))
        self.save_listings()
        task = int(re.findall(r"pid=(\d+)", self.cli("logs reader"))[-1])
        self.cli(f"snapshot save {ROOT}/cluster.backup")
        self.crash(task)
        run("cp", "--archive", self.root, ARCHIVE / self.name)
        self.unpause_containers()


def main() -> None:
    ARCHIVE.mkdir()
    secure = Recording("mtls", "m1")
    secure.start_secure()
    plaintext = Recording("plaintext", "n1")
    plaintext.start_plaintext()
    with ThreadPoolExecutor() as pool:
        list(pool.map(Recording.record, [secure, plaintext]))

    # For the unit tests of the agent, which read private formats.
    (OUT / "agent").mkdir(exist_ok=True)
    for file in [secure.root / "agent/ledger", *secure.root.glob("volumes/*.volume")]:
        shutil.copy(file, OUT / "agent")
    shutil.copytree(secure.root / "agent/kept-secrets", OUT / "agent/kept-secrets")
    # The contents of volumes are not Quorate's format, and logs are not read back.
    options = "--sort=name --owner=0 --group=0 --numeric-owner --exclude=*.img --exclude=daemon.log"
    output = OUT / "data.tar.zst"
    run("tar", *options.split(), "--use-compress-program=zstd -19", "-C", ARCHIVE, "-cf", output, "mtls", "plaintext")


if __name__ == "__main__":
    with exit_on_failure():
        main()
