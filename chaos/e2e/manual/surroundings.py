"""What a reader has before the first command: a laptop, three machines, and stand-ins for the internet's services."""

import json
import os
import shutil
import subprocess
from pathlib import Path

from e2e.harness.checks import Failure
from e2e.harness.paths import ROOT
from e2e.machines import outside
from e2e.machines.lab import LAPTOP_NUMBER, Lab
from e2e.machines.machine import SUBNET, Machine, until
from e2e.machines.steps import packages
from e2e.manual.readme import IMAGES

NODES = ("m1", "m2", "m3")
SITE = "counter.example.com"
FLOATING = f"{SUBNET}.100"
CHECKOUT = "/root/quorate"
# The laptop also runs the registry and the ACME authority.
LAPTOP = f"{SUBNET}.{LAPTOP_NUMBER}"
REGISTRY = f"{LAPTOP}:5000"
# The only changes to what the page says.
SUBSTITUTIONS = {
    "acme letsencrypt": f"acme https://{LAPTOP}:14000/dir --directory-ca /root/pebble.pem",
    "s3:https://s3.example.com/backups": outside.BUCKET,
}
ENVIRONMENT = outside.CREDENTIALS | {"CURL_CA_BUNDLE": "/root/pebble-root.pem", "LANG": "C.UTF-8"}


def install(machine: Machine, program: str) -> None:
    path = shutil.which(program)
    if path is None:
        raise Failure(f"{program} is missing: run this drill with chaos/drill.sh")
    machine.copy(Path(path), f"/usr/local/bin/{program}")


def use_mirror(machine: Machine) -> None:
    file = machine.root / "etc/docker/daemon.json"
    settings = json.loads(file.read_text()) if file.exists() else {}
    settings |= {"registry-mirrors": [f"http://{REGISTRY}"], "insecure-registries": [REGISTRY]}
    # The engine would also ask the public registry, and wait for its name to resolve. A closed port fails at once.
    settings["proxies"] = {"https-proxy": "http://127.0.0.1:1", "no-proxy": LAPTOP}
    machine.write("/etc/docker/daemon.json", json.dumps(settings))
    machine.run("systemctl restart docker")


def serve_images(laptop: Machine) -> None:
    install(laptop, "docker-registry")
    settings = {"version": 0.1, "storage": {"inmemory": {}}, "http": {"addr": REGISTRY}}
    laptop.write("/root/registry.yml", json.dumps(settings))
    laptop.run("systemd-run --unit registry docker-registry serve /root/registry.yml")
    until("the registry listens", lambda: laptop.succeeds(f"curl -fsS {REGISTRY}/v2/"))
    laptop.run("docker load", stdin=subprocess.check_output(["docker", "save", *IMAGES.values()]))
    for name, source in IMAGES.items():
        pushed = f"{REGISTRY}/library/{name}"
        laptop.run(f"docker tag {source} {pushed}; docker push {pushed}; docker rmi {source} {pushed}")


def serve_acme(laptop: Machine) -> None:
    """Pebble finds the site in the laptop's /etc/hosts."""
    install(laptop, "pebble")
    laptop.run(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -out pebble.pem -keyout pebble.key"
        f" -subj /CN=pebble -addext subjectAltName=IP:{LAPTOP} -addext basicConstraints=CA:FALSE"
    )
    settings = {
        "listenAddress": f"{LAPTOP}:14000",
        "managementListenAddress": f"{LAPTOP}:15000",
        "certificate": "/root/pebble.pem",
        "privateKey": "/root/pebble.key",
        "httpPort": 80,
    }
    laptop.write("/root/pebble.json", json.dumps({"pebble": settings}))
    laptop.run("systemd-run -u pebble -E PEBBLE_VA_NOSLEEP=1 -E PEBBLE_WFE_NONCEREJECT=0 pebble -config ~/pebble.json")
    fetch_root = f"curl -fsS --cacert pebble.pem -o pebble-root.pem https://{LAPTOP}:15000/roots/0"
    until("Pebble listens", lambda: laptop.succeeds(fetch_root))


def point_site_at(laptop: Machine, address: str) -> None:
    """Stands in for the reader's DNS record."""
    others = [line for line in laptop.run("cat /etc/hosts").splitlines() if SITE not in line]
    laptop.write("/etc/hosts", "\n".join([*others, f"{address} {SITE}", ""]))


def create(lab: Lab) -> None:
    package = next(packages("current").glob("*.deb"))
    lab.up(["docker26"] * len(NODES), with_laptop=True)
    laptop = lab.machine("laptop")
    laptop.copy(Path(os.environ["QUORATE"]), "/usr/local/bin/quorate")
    laptop.copy(package, f"{CHECKOUT}/target/dist/{package.name}")
    shutil.copytree(ROOT / "config", laptop.root / CHECKOUT.lstrip("/") / "config")
    hosts = "".join(f"{lab.machine(name).address} {name}\n" for name in NODES)
    laptop.run("cat >>/etc/hosts", stdin=hosts.encode())
    point_site_at(laptop, lab.machine("m1").address)
    for machine in lab.machines():
        use_mirror(machine)
    serve_images(laptop)
    serve_acme(laptop)
