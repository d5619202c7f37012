"""Follows the manual's page on going back to Docker Compose."""

import json
import re
import shlex
from typing import Any

from e2e.harness.checks import expect, expect_equal, passed
from e2e.harness.paths import ROOT
from e2e.takeover.applications import BLOG, SHOP, Application, Visitor
from e2e.takeover.site import Site, kill_at

PAGE = ROOT / "docs/start/leaving.md"
REMAINS = (
    "set +e; docker ps --all --quiet --filter label=quorate.cluster; pgrep --list-name 'quorate|keepalived';"
    " find /etc/systemd /usr/lib/systemd /usr/bin -name 'quorate*'; ip -oneline link | grep ' qr-';"
    " nft list tables | grep quorate; iptables --list-rules | grep qr-; true"
)


def target_of(site: Site, application: Application, volume: Any) -> str:
    """Where the page's table says that a volume belongs, as a word of the shell."""
    source = volume.get("source", "")
    if ".image." in volume["name"]:
        service = volume["name"].split(".")[0].removeprefix(f"{application.name}-")
        mounts = json.loads(site.server.run(f"docker inspect -f '{{{{json .Mounts}}}}' {application.name}-{service}-1"))
        return shlex.quote(next(mount["Source"] for mount in mounts if mount["Destination"] == source))
    return shlex.quote(source) if source else f"\"$(docker volume inspect -f '{{{{.Mountpoint}}}}' {volume['name']})\""


def put_back(site: Site, application: Application, volumes: list[Any]) -> None:
    create, function, start = re.findall(r"(?ms)^```sh\n(.*?)^```$", PAGE.read_text())
    site.server.run(f"cd {application.directory}\n{create}")
    current = [one for one in volumes if one["stack"] == application.name and one["role"] == "current"]
    expect(current, f"the list has no current volume of {application.name}: {volumes}")
    for volume in current:
        is_here = volume["machine"] == site.server.name
        if is_here and volume["path"] == volume.get("source"):
            continue
        host = "" if is_here else f"root@{site.lab.machine(volume['machine']).address}"
        call = f"put_back {shlex.quote(volume['path'])} {target_of(site, application, volume)} {host}"
        site.server.run(f"cd {application.directory}\n{function}\n{call}", 900)
    site.server.run(f"cd {application.directory}\n{start}", 600)


def way_back(site: Site) -> None:
    machines = [site.server, *site.spares]
    uninstall = f"quorate cluster uninstall --yes --ssh {' '.join(f'root@{one.address}' for one in machines)}"
    with Visitor(BLOG, site.server) as blog, Visitor(SHOP, site.server) as shop:
        blog.await_write()
        shop.await_write()
        kill_at(site.laptop, f"exec {uninstall}", "removing the node")
        volumes = json.loads(site.laptop.run(f"{uninstall} -o json", 1200))["volumes"]
        for machine in machines:
            expect_equal(f"what is left on {machine.name}", machine.run(REMAINS), "")
        passed("`cluster uninstall`, killed and repeated, leaves no unit, container, device or rule")
        for application in (BLOG, SHOP):
            put_back(site, application, volumes)
        blog.await_write()
        shop.await_write()
    for application in (BLOG, SHOP):
        count = application.expect_complete(site.server)
        restarts = {line.split()[1] for line in site.old_containers(application)}
        expect_equal(f"the restart policies of {application.name}", restarts, {"always"})
        passed(f"{application.name} runs under Docker Compose again, with all {count} records")
