"""Follows docs/start/install.md on three empty hosts, then upgrades, monitors and removes the package."""

import os
import re
import shutil
import subprocess
import sys
from contextlib import closing

from e2e.harness.bed import BED
from e2e.harness.checks import Failure, expect
from e2e.harness.paths import ROOT
from e2e.install import monitoring
from e2e.install.hosts import ADDRESSES, Nodes, home, prepare, quorate, run, until

PAGE = (ROOT / "docs/start/install.md").read_text()
INSTALLED = [
    "/lib/systemd/system/quorate-agent.service",
    "/usr/share/man/man1/quorate-compose-up.1.gz",
    "/usr/share/bash-completion/completions/quorate",
    "/usr/share/doc/quorate/config/grafana.json",
]


def manager_tokens() -> list[str]:
    return re.findall(r"(?is)add a manager.*?--token (\S+)", (BED / "m1.log").read_text())


def follow(section: str, nodes: Nodes) -> None:
    text = PAGE.split(f"\n## {section}\n")[1].split("\n## ")[0]
    for file in re.findall(r"(?s)```yaml\n(.*?)```", text):
        (home("m1") / "compose.yaml").write_text(file)
    steps = re.findall(r"(?m)^(m\d)\$ (.*)", text)
    expect(steps, f"the section {section} has no commands")
    for host, command in steps:
        print(f"{host}$ {command}")
        if command.startswith("quorate cluster init"):
            nodes.start(host, command)
            until("the join command", manager_tokens)
        elif command.startswith("quorate cluster join"):
            nodes.start(host, command.replace("MANAGER_TOKEN", manager_tokens()[0]))
        else:
            output = run(host, command)
            print("" if "apt " in command else output, end="")


def copy_packages(revision: int) -> None:
    directory = BED / f"dist{revision}"
    environment = {**os.environ, "REVISION": str(revision)}
    subprocess.run([ROOT / "config/package/build.sh", directory], env=environment, check=True)
    for host in ADDRESSES:
        run(host, "rm -f ./*.deb")
        shutil.copytree(directory, home(host), dirs_exist_ok=True)


def serving_containers() -> list[str]:
    """Checks every gateway, and returns each container with its start time."""
    for address in ADDRESSES.values():
        page = run("m1", f"curl -fsS -m 5 -H 'Host: hello.example.com' http://{address}")
        expect(page.startswith("Hello from"), f"{address} serves {page!r}")
    inspect = "docker inspect -f '{{.Id}} {{.State.StartedAt}}' $(docker ps -q)"
    return sorted(line for host in ADDRESSES for line in run(host, inspect).splitlines())


def upgrade(nodes: Nodes) -> str:
    before = serving_containers()
    copy_packages(2)
    follow("Debian and Ubuntu", nodes)
    for host in reversed(ADDRESSES):
        expect(run(host, "dpkg-query -W quorate").endswith("-2\n"), f"{host} still has the old package")
        until("a healthy cluster", lambda: quorate("cluster upgrade-plan"))
        nodes.stop(host)
        # The monitoring checks need reachable metrics and frequent backups.
        backups = "QUORATE_MANAGER_BACKUP__EVERY=1s QUORATE_MANAGER_BACKUP__KEEP=2" if host == "m1" else ""
        nodes.start(host, f"env QUORATE_MANAGER_ADMIN__LISTEN=0.0.0.0:7480 {backups} quorate node run")
    expect(serving_containers() == before, "the upgrade restarted a container")
    return f"upgrading the package and restarting each node left all {len(before)} containers running"


def remove(nodes: Nodes) -> str:
    nodes.stop("m3")
    checksums = "cd /var/lib/quorate/node; find manager tls agent/ledger *.toml -type f | sort | xargs sha256sum"
    before = run("m3", checksums)
    follow("Upgrade or remove", nodes)
    run("m3", "dpkg --purge quorate; test ! -e /usr/bin/quorate")
    expect(run("m3", checksums) == before, "removing the package changed the node's data")
    follow("Other distributions", nodes)
    nodes.start("m3")
    until("m3 to rejoin", lambda: quorate("cluster upgrade-plan")["action"] == "done")
    return "a purge keeps the node's data, and the tarball's executable rejoins with it"


def main() -> None:
    for host in ADDRESSES:
        prepare(host)
    copy_packages(1)
    with closing(Nodes()) as nodes:
        for section in ["Debian and Ubuntu", "Form the cluster", "Deploy an application"]:
            follow(section, nodes)
        run("m1", f'test "$(command -v quorate)" = /usr/bin/quorate; ls {" ".join(INSTALLED)}')
        with monitoring.prometheus():
            print("ok:", upgrade(nodes))
            print("ok:", monitoring.check_queries())
            print("ok:", monitoring.check_failed_backup())
        print("ok:", remove(nodes))


if __name__ == "__main__":
    try:
        main()
    except Failure as failure:
        sys.exit(f"error: {failure}")
