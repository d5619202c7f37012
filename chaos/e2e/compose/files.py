"""Mounts of the project's own files and directories."""

import os
import random
import sqlite3
import stat
from contextlib import closing

from e2e.compose.backends import PYTHON
from e2e.compose.differences import Differs
from e2e.compose.project import Project, scenario, service

EARLIER = 1_500_000_000
LATER = 1_600_000_000
RUN_SQL = """import _sqlite3, sys
database = _sqlite3.connect("/data/shop.db", isolation_level=None)
print(*(row[0] for row in database.execute(sys.argv[1])))
database.close()
"""


@scenario(quick=True)
def user_edits(p: Project) -> None:
    """The user edits, renames and deletes files of read-only and writable mounts."""
    directories = ("readonly", "writable")
    for top in directories:
        for name in ("edited", "renamed", "deleted", "becomes-directory", "moved/inner", "removed/inner", ".hidden"):
            p.write(f"{top}/{name}", "first")
        p.write(f"{top}/with space and ü", "first")
        p.write(f"{top}/empty-file", "")
        (p.directory / top / "empty-directory").mkdir()
        (p.directory / top / "link").symlink_to("edited")
    p.write("app.conf", "first")
    mounts = ["./readonly:/readonly:ro", "./writable:/writable", "./app.conf:/etc/app.conf:ro"]
    p.define({"app": service(volumes=mounts), "bystander": service()})
    p.up()
    for top in directories:
        p.observe(f"{top} at first", p.tree("app", f"/{top}"))
    p.observe("a read-only mount accepts writes", p.holds("app", "touch /readonly/new"))

    for name in p.services:
        p.sh(name, "touch /marker")
    for top in directories:
        directory = p.directory / top
        p.write(f"{top}/edited", "other")
        p.write(f"{top}/added/deep/file", "other")
        (directory / "renamed").rename(directory / "new-name")
        (directory / "moved").rename(directory / "new-place")
        for name in ("deleted", "removed", "becomes-directory", "empty-directory", "link"):
            p.delete(f"{top}/{name}")
        p.write(f"{top}/becomes-directory/file", "other")
        (directory / "link").symlink_to("new-name")
    p.write("app.conf", "other")
    p.observe("an edit before up", p.read("app", "/writable/edited"), Differs("edits-need-up", "first"))
    p.up()
    for top in directories:
        p.observe(f"{top} after the edits", p.tree("app", f"/{top}"))
    p.observe("a single file after an edit", p.read("app", "/etc/app.conf"))
    p.observe("the container is kept", p.holds("app", "test -e /marker"), Differs("edits-need-up", False))
    p.observe("a container without the mounts is kept", p.holds("bystander", "test -e /marker"))


@scenario()
def container_edits(p: Project) -> None:
    """What a container writes, renames and deletes outlasts updates, the user's other edits and down."""
    for name in ("edited", "renamed", "deleted", "removed/inner", "mode", "of-the-user"):
        p.write(f"data/{name}", "user")
    p.define({"app": service(volumes=["./data:/data"])})
    p.up()
    p.sh("app", "cd /data; echo container >edited; echo container >added; mv renamed new-name; rm -r deleted removed")
    p.sh("app", "cd /data; chmod 600 mode; mkdir empty; ln -s added link")
    p.observe("the user sees a new file", (p.directory / "data/added").exists(), Differs("no-copy-back", False))
    p.update("app")
    p.observe("after an update", p.tree("app", "/data"))
    p.write("data/of-the-user", "user, again")
    p.observe("an edit of another file is a conflict", p.up().warns("conflict"))
    p.observe("after an edit of another file", p.tree("app", "/data"))
    p.down()
    p.up()
    p.observe("after down and up", p.tree("app", "/data"))


@scenario()
def conflicts(p: Project) -> None:
    """The user and a container change the same files."""
    for name in ("both-edit", "user-deletes", "both-delete", "user-edits", "gallery/logo"):
        p.write(f"data/{name}", "original")
    p.define({"app": service(volumes=["./data:/data"])})
    p.up()
    p.sh("app", "cd /data; for file in both-edit both-add user-deletes gallery/upload; do echo container >$file; done")
    p.sh("app", "rm /data/both-delete")
    for name in ("both-edit", "both-add", "user-edits"):
        p.write(f"data/{name}", "user")
    p.delete("data/user-deletes")
    p.delete("data/gallery")
    (p.directory / "data/both-delete").unlink(missing_ok=True)
    outcome = p.up()
    for name in ("both-edit", "both-add", "user-deletes"):
        p.observe(name, p.read("app", f"/data/{name}"), Differs("conflict", "container"))
        p.observe(f"up reports {name}", outcome.warns("conflict", name), Differs("conflict", True))
    for name in ("both-delete", "user-edits", "gallery/logo"):
        p.observe(name, p.read("app", f"/data/{name}"))
    p.observe("gallery/upload", p.read("app", "/data/gallery/upload"), Differs("directory-in-use", "container"))


@scenario()
def metadata(p: Project) -> None:
    """Owners, modes, times and symbolic links. It needs root."""
    entries = {"private": 0o600, "script": 0o755, "setgid": 0o2755, "locked": 0o444, "shared/file": 0o664}
    directories = ("readonly", "writable")
    for top in directories:
        directory = p.directory / top
        for name, mode in entries.items():
            os.utime(p.write(f"{top}/{name}", "#!/bin/sh\necho ran", mode), (EARLIER, EARLIER))
        (directory / "dangling").symlink_to("nowhere")
        (directory / "absolute").symlink_to("/www/index.html")
        (directory / "outside").symlink_to("../www")
        for path in (directory, directory / "private", directory / "shared"):
            os.chown(path, 1234, 5678)
        (directory / "shared").chmod(0o1777)
        directory.chmod(0o750)
        os.utime(directory / "shared", (EARLIER, EARLIER))
    os.chown(p.write("key", "secret", 0o640), 1234, 5678)
    mounts = ["./readonly:/readonly:ro", "./writable:/writable", "./key:/key:ro"]
    p.define({"app": service(user="1234:5678", volumes=mounts)})

    def observe_entries(when: str) -> None:
        for top in directories:
            lines = p.sh("app", f"cd /{top}; stat -c '%n %u:%g %a %Y' shared {' '.join(entries)}").splitlines()
            p.observe(f"{top} {when}", dict(line.split(" ", 1) for line in lines))

    p.up()
    observe_entries("at first")
    p.observe("the mount points", p.sh("app", "stat -c '%n %u:%g %a' /readonly /writable /key").splitlines())
    for top in directories:
        p.observe(f"links in {top}", p.sh("app", f"cd /{top}; readlink dangling; cat absolute outside/index.html"))
        p.observe(f"a script in {top}", p.sh("app", f"/{top}/script"))
    p.observe("the owner can write", p.holds("app", "touch /writable/new"))

    for top in directories:
        (p.directory / top / "script").chmod(0o700)
        os.chown(p.directory / top / "locked", 4321, 8765)
    p.up()
    observe_entries("after chmod and chown")

    os.utime(p.directory / "writable/private", (LATER, LATER))
    p.up()
    read_time = "stat -c %Y /writable/private"
    p.observe("the time after touch", p.sh("app", read_time), Differs("time-only-change", str(EARLIER)))
    p.up("--force-recreate")
    p.observe("the time after --force-recreate", p.sh("app", read_time))


@scenario()
def special_files(p: Project) -> None:
    """Pipes, sockets and hard links in a directory."""
    original = p.write("data/original", "content")
    os.link(original, p.directory / "data/second-name")
    os.mkfifo(p.directory / "data/events.pipe")
    os.mknod(p.directory / "data/control.sock", stat.S_IFSOCK | 0o644)
    p.define({"app": service(volumes=["./data:/data"])})
    outcome = p.up()
    for name in ("events.pipe", "control.sock"):
        p.observe(f"{name} exists", p.holds("app", f"test -e /data/{name}"), Differs("special-files", False))
        p.observe(f"up reports {name}", outcome.warns(name), Differs("special-files", True))
    p.observe("a hard link's content", p.read("app", "/data/second-name"))
    p.observe("its link count", p.sh("app", "stat -c %h /data/second-name"), Differs("hard-links", "1"))


@scenario()
def growing_directory(p: Project) -> None:
    """A directory gains a large file and thousands of small ones, and keeps the container's uploads."""
    checksum = "find . -type f | sort | xargs sha256sum | sha256sum"
    for top in ("site", "source"):
        p.write(f"{top}/index", "first")
    p.define({"app": service(volumes=["./site:/site"]), "other": service(scale=2, volumes=["./source:/source:ro"])})
    p.up()
    p.sh("app", "echo upload >/site/upload")
    for top in ("site", "source"):
        p.write(f"{top}/video", random.Random(top).randbytes(20 << 20))
        for number in range(2000):
            p.write(f"{top}/modules/{number % 40}/{number}", f"{top} {number}")
    p.up()
    p.observe("the upload", p.read("app", "/site/upload"))
    p.observe("the writable directory", p.sh("app", f"cd /site; {checksum}"))
    for replica in (1, 2):
        p.observe(f"the read-only directory in replica {replica}", p.sh("other", f"cd /source; {checksum}", replica))
    p.delete("site/modules")
    p.delete("site/video")
    p.up()
    p.observe("after it has shrunk", p.tree("app", "/site"))


@scenario()
def writable_files(p: Project) -> None:
    """Single files that a container rewrites: text, empty and binary."""
    contents = {"sentinel.conf": b"first\n", "acme.json": b"", "state.bin": bytes(range(256)), "untouched": b"first"}
    for name, content in contents.items():
        p.write(name, content, 0o600)
    p.define({"app": service(volumes=[f"./{name}:/state/{name}" for name in contents])})
    describe = "cd /state; stat -c '%n %F %a %s' *; md5sum *"
    p.up()
    p.observe("at first", p.sh("app", describe).splitlines())
    p.sh("app", "cd /state; for file in sentinel.conf acme.json state.bin; do echo container >>$file; done")
    p.write("untouched", "other")
    p.update("app")
    p.observe("after an update", p.sh("app", describe).splitlines())
    p.down()
    p.up()
    p.observe("after down and up", p.sh("app", describe).splitlines())


@scenario()
def nested_mounts(p: Project) -> None:
    """Services mount a directory, its subdirectory and one of its files, and see each other's writes."""
    p.write("data/settings", "user")
    p.write("data/uploads/logo", "user")
    p.define(
        {
            "app": service(volumes=["./data:/data"]),
            "worker": service(volumes=["./data/uploads:/uploads"]),
            "web": service(volumes=["./data/uploads:/uploads:ro", "./data/settings:/settings:ro"]),
        }
    )
    p.up()
    p.sh("app", "echo app >/data/uploads/from-app; echo app >/data/settings")
    p.sh("worker", "echo worker >/uploads/from-worker; rm /uploads/logo")

    def observe_all(when: str) -> None:
        p.observe(f"app {when}", p.tree("app", "/data"))
        p.observe(f"worker {when}", p.tree("worker", "/uploads"))
        p.observe(f"web {when}", p.tree("web", "/uploads"))
        p.observe(f"web's single file {when}", p.read("web", "/settings"))

    observe_all("after the writes")
    p.write("data/uploads/banner", "user")
    p.update("worker")
    observe_all("after an update")


@scenario()
def mount_targets(p: Project) -> None:
    """Directories hide the image's files, lie inside other mounts, or do not exist yet."""
    p.write("site/page", "site")
    p.write("theme/style", "theme")
    p.write("override.conf", "override")
    (p.directory / "empty").mkdir()
    layered = ["./site:/srv", "./theme:/srv/theme:ro", "./override.conf:/srv/site.conf:ro", "cache:/srv/cache"]
    p.write("site/site.conf", "hidden")
    p.define(
        {
            "readonly": service(volumes=["./theme:/www:ro"]),
            "empty": service(volumes=["./empty:/www"]),
            "missing": service(volumes=["./missing:/www"]),
            "layered": service(volumes=layered),
        },
        volumes={"cache": {}},
    )
    p.up()
    for name in ("readonly", "empty", "missing"):
        p.observe(f"the {name} directory over the image's", p.tree(name, "/www"))
    p.observe("a missing directory is writable", p.holds("missing", "touch /www/new"))
    p.observe("mounts inside a mount", p.tree("layered", "/srv"))


@scenario()
def fresh_checkout(p: Project) -> None:
    """The project is deployed from a copy whose data directories are missing or hold only .gitkeep."""
    directories = ("missing", "placeholder")
    for top in directories:
        p.write(f"{top}/record", "kept")
    p.define({"app": service(volumes=[f"./{top}:/{top}" for top in directories])})
    p.up()
    for top in directories:
        p.delete(top)
    p.write("placeholder/.gitkeep", "")
    p.up("--force-recreate")
    for top in directories:
        p.observe(f"the {top} directory", p.read("app", f"/{top}/record"), Differs("empty-directory", "kept"))


@scenario()
def sqlite(p: Project) -> None:
    """An SQLite database arrives with its write-ahead log, and keeps its rows through updates."""
    # Copying the files of an open database leaves them as a killed process would.
    with closing(sqlite3.connect(p.directory / "source.db", isolation_level=None)) as database:
        database.execute("pragma journal_mode = wal")
        database.execute("create table orders (item)")
        database.execute("insert into orders values (1), (2), (3)")
        stale_log = (p.directory / "source.db-wal").read_bytes()
        p.write("data/shop.db", (p.directory / "source.db").read_bytes())
        p.write("data/shop.db-wal", stale_log)
    p.write("run_sql.py", RUN_SQL)
    p.define({"app": service(image=PYTHON, volumes=["./data:/data", "./run_sql.py:/run_sql.py:ro"])})

    def sql(statement: str) -> str:
        return p.sh("app", f"python3 /run_sql.py '{statement}'")

    count = "select count(*) from orders"
    p.up()
    p.observe("rows at first", sql(count))
    numbers = "with recursive numbers(n) as (values (1) union all select n + 1 from numbers where n < 1000)"
    sql(f"{numbers} insert into orders select zeroblob(100) from numbers")
    p.update("app")
    p.observe("rows after an update", sql(count))
    p.write("data/readme", "unrelated")
    p.up()
    p.observe("a file beside the database", p.read("app", "/data/readme"))
    p.observe("rows after that file arrived", sql(count))
    p.observe("integrity", sql("pragma integrity_check"))
    p.write("data/shop.db-wal", stale_log + b"\0")
    p.up()
    has_log = p.holds("app", "test -e /data/shop.db-wal")
    p.observe("a stale log reaches the database", has_log, Differs("live-database", False))


@scenario()
def database_directories(p: Project) -> None:
    """The user adds files to data directories of PostgreSQL and MySQL that a container has changed."""
    layouts = {
        "postgres": ("base/1/1259", "PG_VERSION", "global/pg_control", "pg_wal/000000010000000000000001"),
        "mysql": ("ibdata1", "ib_logfile0", "aria_log_control", "mysql/user.frm"),
    }
    for top, names in layouts.items():
        for name in names:
            p.write(f"{top}/{name}", "15")
    p.define({"db": service(volumes=[f"./{top}:/{top}" for top in layouts])})
    p.up()
    for top, names in layouts.items():
        p.sh("db", f"echo changed >/{top}/{names[0]}")
        p.write(f"{top}/restored", "user")
    p.update("db")
    for top, names in layouts.items():
        p.observe(f"the change in {top}", p.read("db", f"/{top}/{names[0]}"))
        p.observe(f"a new file in {top}", p.read("db", f"/{top}/restored"), Differs("live-database", None))
