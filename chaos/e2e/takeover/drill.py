"""The takeover drill: two applications go from Docker Compose to a cluster of three machines and back, while visitors write.

UPLOAD_MEGABYTES is the size of the shop's uploads (2048).
"""

import time
from datetime import datetime

from e2e.harness.checks import expect, expect_equal, passed
from e2e.machines.machine import Machine, until
from e2e.machines.steps import run_steps
from e2e.takeover.applications import BLOG, SHOP, Application, Visitor, fetch
from e2e.takeover.site import SETTINGS, UPLOAD_MEGABYTES, Site, fill, kill_at, set_up, up
from e2e.takeover.way_back import way_back

# What a takeover may add to the application's own stop and start.
ALLOWANCE_SECONDS = 10
# Just above the limit for project files.
LIBRARY_MEGABYTES = 1100
LINE = "x-quorate: {survive: node-loss}"
CRASHING = """services:
  worker:
    image: quorate-test/postgres:1
    pull_policy: never
    restart: always
    depends_on: [app]
    command: [sh, -c, 'sleep 2; echo no queue is configured; exit 3']
"""
WITH_EXTRA = "-f compose.yaml -f extra.yaml up --yes"


def expect_printed(output: str, *texts: str) -> None:
    missing = [text for text in texts if text not in output]
    expect(not missing, f"{missing} is not in this output:\n{output}")


def refusals(site: Site) -> None:
    before = site.instances()
    expect_printed(up(site.laptop, SHOP, status=2), "/srv/shop/pgdata", "/srv/shop/uploads", "shop-db-1", "--yes")
    expect_printed(up(site.laptop, SHOP, "up --no-take-over", status=5), "shop-app-1", "writes /srv/inbox")
    site.laptop.write(f"{SHOP.directory}/extra.yaml", "x-quorate: {survive:node-loss}\n")
    expect_printed(up(site.laptop, SHOP, WITH_EXTRA, status=5), "survive")
    site.laptop.write(f"{BLOG.directory}/extra.yaml", "volumes: {db: {x-quorate: {size: 8MiB}}}\n")
    expect_printed(up(site.laptop, BLOG, WITH_EXTRA, status=7), "blog_db", "8MiB", "was not touched")
    site.server.run("docker run -d --name intruder -v blog_db:/db quorate-test/postgres:1 sleep 1d")
    expect_printed(up(site.laptop, BLOG, "up --yes", status=1), "container intruder writes", "was not touched")
    site.server.run("docker rm -f intruder")
    expect_equal("the server's containers", site.instances(), before)
    passed("no answer, a second writer, a mistyped line and too little room are refused, and touch nothing")


def failing_stack(site: Site) -> None:
    before = site.old_containers(SHOP)
    site.laptop.write(f"{SHOP.directory}/extra.yaml", CRASHING)
    with Visitor(SHOP, site.server) as visitor:
        kill_at(site.laptop, f"cd {SHOP.directory}; exec quorate compose {WITH_EXTRA}", "copying")
        visitor.await_write()
        expect(
            visitor.longest_gap < ALLOWANCE_SECONDS,
            f"the copy has interrupted the shop for {visitor.longest_gap:.1f} s",
        )
        output = up(site.laptop, SHOP, WITH_EXTRA, status=4)
        visitor.await_write()
    expect_printed(output, "no queue is configured", "was started again", "its data from before the switch is in")
    expect_equal("the shop's containers", site.old_containers(SHOP), before)
    count = SHOP.expect_complete(site.server)
    passed(f"a killed copy resumes; its stack fails, and the project is back with {count} records")


def own_interruption(site: Site, application: Application) -> float:
    with Visitor(application, site.server) as visitor:
        visitor.await_write()
        site.compose(application, "stop")
        site.compose(application, "up -d")
        visitor.await_write()
    return visitor.longest_gap


def agent_megabytes(site: Site) -> int:
    """The most memory that the node's daemon has had, without its executable."""
    status = site.server.run("cat /proc/$(systemctl show --property MainPID --value quorate)/status")
    kilobytes = {line.split(":")[0]: int(line.split()[1]) for line in status.splitlines() if line.endswith(" kB")}
    return (kilobytes["VmHWM"] - kilobytes["RssFile"]) // 1024


def from_laptop(site: Site) -> None:
    own = own_interruption(site, SHOP)
    with Visitor(SHOP, site.server) as visitor:
        visitor.await_write()
        print(up(site.laptop, SHOP, "up --yes"), flush=True)
        visitor.await_write()
    count = SHOP.expect_complete(site.server)
    expect_equal("the shop's old containers", site.old_containers(SHOP), [])
    photos = site.execute("shop-app", "stat -c %s /uploads/photos/*")
    expect_equal("the bytes of the photos", sum(map(int, photos.split())), UPLOAD_MEGABYTES << 20)
    passed(
        f"the shop is taken over from the laptop with {count} records and {UPLOAD_MEGABYTES} MiB: interrupted for"
        f" {visitor.longest_gap:.1f} s, against {own:.1f} s for its own stop and start; the daemon had"
        f" {agent_megabytes(site)} MiB at most"
    )
    expect(visitor.longest_gap <= own + ALLOWANCE_SECONDS, "the interruption was too long")


def from_server(site: Site) -> None:
    with Visitor(BLOG, site.server) as visitor:
        visitor.await_write()
        kill_at(site.server, f"cd {BLOG.directory}; exec quorate compose up --yes", "stopping the project")
        until("the blog's old containers have stopped", lambda: not site.old_containers(BLOG))
        visitor.await_write()
        print(up(site.server, BLOG), flush=True)
    count = BLOG.expect_complete(site.server)
    passed(
        f"the blog is taken over on the server with {count} records, although the command is killed during the switch:"
        f" interrupted for {visitor.longest_gap:.1f} s"
    )


def daily_life(site: Site) -> None:
    before = site.instances()
    for machine, application in ((site.laptop, SHOP), (site.server, SHOP), (site.server, BLOG)):
        up(machine, application)
    expect_equal("the server's containers", site.instances(), before)
    passed("the unchanged files restart nothing, from the laptop or from the server")

    site.server.run(f"sed -i s/first-edition/second-edition/ {BLOG.directory}/nginx/default.conf")
    up(site.server, BLOG)
    expect_equal("the blog's settings", fetch(site.server, BLOG.port, "/edition"), "second-edition")
    site.server.run(f"echo second >/srv/inbox/letter; echo late >{SHOP.directory}/uploads/late")
    expect_equal("the inbox", site.execute("shop-app", "cat /inbox/letter"), "second")
    expect_printed(up(site.server, SHOP), "./uploads holds data")
    passed("an edit of a setting and a file in the inbox arrive, and a file among the old data gets a warning")

    site.server.reboot()
    for application in (BLOG, SHOP):
        application.expect_complete(site.server)
        expect_equal(f"the old containers of {application.name}", site.old_containers(application), [])
    passed("the old containers do not return at a reboot")


def stored_megabytes(machine: Machine) -> int:
    return int(machine.run("du -sm /var/lib/quorate | cut -f1"))


def prune(site: Site) -> None:
    """On a spare, so that the server keeps the projects' old containers for the way back."""
    machine = site.spares[0]
    site.laptop.write(
        "/srv/notes/compose.yaml",
        f"""services:
  app:
    image: quorate-stacks/mariadb:1
    pull_policy: never
    entrypoint: [sleep, 1d]
    init: true
    volumes: [notes:/notes, ./library:/library:ro]
    deploy: {{placement: {{constraints: [node.hostname == {machine.name}]}}}}
volumes: {{notes: }}
""",
    )
    notes = Application("notes", 0, "", set())
    fill(site.laptop, "/srv/notes/library", LIBRARY_MEGABYTES)
    stored_before = stored_megabytes(site.server)
    kill_at(site.laptop, "cd /srv/notes; exec quorate compose up", "transferred")
    expect_printed(up(site.laptop, notes), "continuing after")
    checksum = "cat *.jpg | md5sum"
    expect_equal(
        "the library",
        site.execute("notes-app", f"cd /library; {checksum}"),
        site.laptop.run(f"cd /srv/notes/library; {checksum}"),
    )
    growth = stored_megabytes(site.server) - stored_before
    expect(growth < LIBRARY_MEGABYTES / 10, f"a manager has stored {growth} MiB of the library")
    passed("a large directory goes from the laptop straight to its node, and continues after the command is killed")

    site.execute("notes-app", "echo named >/notes/text; echo anonymous >/var/lib/mysql/text")
    sheltered = "ls /var/lib/docker/quorate-volumes/*/_data/text | wc -l"
    until("both volumes are sheltered", lambda: machine.run(sheltered) == "2")
    up(site.laptop, notes, "down")
    machine.run("docker system prune --force --volumes; docker volume prune --force --all")
    up(site.laptop, notes)
    expect_equal(
        "the notes", site.execute("notes-app", "cat /notes/text /var/lib/mysql/text").split(), ["named", "anonymous"]
    )
    up(site.laptop, notes, "down --volumes --directories")
    until("the data is deleted", lambda: not machine.run("find /var/lib/docker/*volumes -name text -o -name 1.jpg"))
    passed("`docker system prune` deletes no cluster volume, and `down --volumes` does")


def grow(site: Site) -> None:
    for machine in site.spares:
        site.quorate(
            f"cluster join --ssh root@{machine.address} --manager --package quorate.deb {SETTINGS}", seconds=900
        )
    passed("two more machines have joined")


def pull_plug(site: Site) -> None:
    for application in (BLOG, SHOP):
        site.server.run(f"echo '{LINE}' >>{application.directory}/compose.yaml")
        with Visitor(application, site.server):
            up(site.server, application, "up --timeout 15m")
        application.expect_complete(site.server)
    # The copies are asynchronous, so only what they have by then can be expected to survive.
    written_at = time.time()

    def are_copies_current() -> bool:
        standbys = [one["standby"] for one in site.document("volume ls")["volumes"] if one.get("standby")]
        return bool(standbys) and all(seconds_of(one["copyTime"]) > written_at for one in standbys)

    until("the standby copies have every record", are_copies_current, 300, interval=2)
    began = time.monotonic()
    site.server.kill()
    for application in (BLOG, SHOP):
        application.await_writes(site.spares[0], 600)
        count = application.expect_complete(site.spares[0])
        passed(f"{application.name} has its {count} records {time.monotonic() - began:.0f} s after the power cut")
    site.server.start()
    site.server.await_boot()
    until("the server is ready", lambda: site.node(site.server.name)["status"].endswith("_READY"), 300)
    for application in (BLOG, SHOP):
        application.await_writes(site.server)
        expect_equal(f"the old containers of {application.name}", site.old_containers(application), [])


def seconds_of(timestamp: str) -> float:
    return datetime.fromisoformat(timestamp).timestamp()


STEPS = {
    "refusals": refusals,
    "failing-stack": failing_stack,
    "from-laptop": from_laptop,
    "from-server": from_server,
    "daily-life": daily_life,
    "grow": grow,
    "prune": prune,
    "pull-plug": pull_plug,
    "way-back": way_back,
}

if __name__ == "__main__":
    run_steps("takeover", "takeover", set_up, STEPS)
