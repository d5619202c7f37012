"""What can happen to a host."""

import shutil

from e2e.harness.bed import BED, kill, run, until
from e2e.harness.commands import run_command

UNMOUNT = 'findmnt -rno TARGET | grep -E "^/var/lib/quorate/" | sort -r | xargs -r umount'
# The engine removes a cluster volume only once the data behind its link is gone.
CLEAR_ENGINE = (
    "docker ps -aq | xargs -r docker rm; rm -rf /var/lib/docker/quorate-volumes;"
    " docker volume ls -q | xargs -r docker volume rm"
)


def has_engine(host: str) -> bool:
    return host.startswith("n")


def crash(host: str) -> None:
    """Leaves a host as a reboot does: no node, no running container and no mounted volume."""
    kill(host)
    if has_engine(host):
        # A container may end by itself between the two commands.
        stop = ["on", host, "sh", "-c", f"docker ps -q | xargs -r docker kill && {UNMOUNT}"]
        until(f"the containers of {host} to end", lambda: run_command(stop, 60).succeeded)


def erase(host: str) -> None:
    """Deletes everything but the images from a host that has crashed."""
    if has_engine(host):
        run("on", host, "sh", "-c", CLEAR_ENGINE)
    shutil.rmtree(BED / "hosts" / host / "var/lib/quorate")
    run("on", host, "sh", "-c", 'rm -rf "$HOME/.config/quorate"')


def engine_volumes(host: str) -> list[str]:
    return run("on", host, "docker", "volume", "ls", "-q").split()
