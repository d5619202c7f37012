"""The commands that stay connected to a project while its user works: watch, attach, stats and logs -f."""

import json
import os

from e2e.compose.backends import BUSYBOX
from e2e.compose.differences import Differs
from e2e.compose.project import HTTPD, IDLE, Project, Service, container, get, scenario, service

WATCHING = "Watch enabled|watching "
# Its ticks show a client that it is connected.
CONSOLE = (
    "echo early; trap 'echo interrupted' INT; while sleep 0.3; do echo tick; done &"
    ' while true; do read -r line || continue; [ "$line" != quit ] || exit 7; echo "got $line" >&2; done'
)


def built(p: Project, rules: list[dict[str, object]], script: str = IDLE, **keys: object) -> Service:
    """A service whose image has the directory `app` in /app."""
    p.write("app/Dockerfile", f"FROM {BUSYBOX}\nLABEL project={p.name}\nCOPY . /app\n")
    definition = service(script, build="./app", develop={"watch": rules}, **keys)
    del definition["image"], definition["pull_policy"]
    return definition


@scenario()
def watch_sync(p: Project) -> None:
    """watch copies edits and deletions to every replica, except what is ignored."""
    for name in ("edited", "deleted", "old/file", "used/file"):
        p.write(f"app/src/{name}", "built")
    p.write("app/.dockerignore", "**/*.secret\n")
    p.write("settings", "first")
    rules: list[dict[str, object]] = [
        {"path": "./app/src", "action": "sync", "target": "/app/src", "ignore": ["cache/"]},
        {"path": "./settings", "action": "sync", "target": "/new/place/renamed"},
    ]
    p.define({"app": built(p, rules, scale=2), "plain": service()})
    p.observe("watch succeeds without rules", p.try_compose("watch", "--no-up", "plain").succeeded)
    with p.background("watch", "app") as watch:
        watch.await_output(WATCHING)
        p.sh("app", "touch /marker /app/src/used/own")
        for name in ("cache/file", "key.secret", "edited~", "edited", "deep/a b/ü"):
            p.write(f"app/src/{name}", "synced", 0o750)
        for name in ("deleted", "old", "used"):
            p.delete(f"app/src/{name}")
        p.write("settings", "second")
        for replica in (1, 2):
            p.wait_for("app", "cd /app/src; test -e deep/a*/* -a ! -e used/file -a -e /new/place/renamed", replica)
        p.observe("the container's file", p.holds("app", "rm -r /app/src/used"), Differs("directory-in-use", True))
        p.observe("the files", p.tree("app", "/app/src"))
        p.observe("the single file", p.read("app", "/new/place/renamed", replica=2))
        p.observe("the container is kept", p.holds("app", "test -e /marker"))

        p.compose("scale", "app=3")
        late = Differs("watch-new-replica", "synced")
        p.observe_soon("a later replica", lambda: p.read("app", "/app/src/edited", replica=3), "built", late)
        watch.interrupt()
        watch.await_exit()
    p.observe("it runs after Ctrl-C", p.try_sh("app", "true").succeeded)


@scenario()
def watch_actions(p: Project) -> None:
    """up --watch shows the logs, restarts, runs commands, and rebuilds even after a build has failed."""
    for name in ("conf/file", "hook/file", "lock"):
        p.write(f"app/{name}", "first")
    p.write("mounted/file", "first")
    hook = {"command": ["sh", "-c", "echo $$WHO $$(cat file) >/ran"], "working_dir": "/app/hook"}
    rules: list[dict[str, object]] = [
        {"path": "app/conf", "action": "sync+restart", "target": "/app/conf"},
        {"path": "app/hook", "action": "sync+exec", "target": "/app/hook", "exec": hook | {"environment": ["WHO=me"]}},
        {"path": "app", "action": "rebuild", "include": ["lock"]},
        {"path": "mounted", "action": "restart"},
    ]
    script = f"echo conf=$(cat /app/conf/file) lock=$(cat /app/lock) mounted=$(cat /mounted/file) | tee /seen; {IDLE}"
    # Docker Compose ends when its last container stops, even for a restart.
    p.define({"app": built(p, rules, script, volumes=["./mounted:/mounted:ro"]), "other": service()})

    def edit(path: str, awaited: str) -> None:
        p.write(path, "second")
        p.wait_for("app", f"grep {awaited}=second /seen")

    with p.background("up", "--watch") as watch:
        watch.await_output(WATCHING)
        watch.await_output("conf=first")
        p.write("app/hook/file", "second")
        p.wait_for("app", "test -s /ran")
        edit("app/conf/file", "conf")
        p.observe("the command's result after a restart", p.read("app", "/ran"))

        dockerfile = (p.directory / "app/Dockerfile").read_text()
        p.write("app/Dockerfile", dockerfile + "COPY missing /\n")
        p.write("app/lock", "broken")
        watch.await_output("Build failed|cannot build")
        p.observe("after a failed build", p.read("app", "/seen"))
        p.write("app/Dockerfile", dockerfile)
        edit("app/lock", "lock")
        p.observe("the command's result after a rebuild", p.read("app", "/ran"))
        edit("mounted/file", "mounted")
        watch.interrupt()
        watch.await_exit()
    p.observe("it runs after Ctrl-C", p.try_sh("other", "true").succeeded, Differs("up-detaches", True))


@scenario()
def attach(p: Project) -> None:
    """attach carries input, new output and the exit code, and a client that leaves does not end the program."""
    console = {"stdin_open": True, "restart": "no"}
    p.define({"app": service(CONSOLE, **console), "terminal": service(CONSOLE, tty=True, **console)})
    p.up()
    with p.background("attach", "--sig-proxy=false", "--no-stdin", "app") as client:
        client.await_output("tick")
        client.interrupt_until_exit()
    p.observe("a signal without --sig-proxy", "interrupted" in p.compose("logs", "app").output)
    with p.background("attach", "app") as client:
        client.await_output("tick")
        client.send("hello")
        client.await_output("got hello")
        client.interrupt()
        client.await_output("interrupted")
        p.observe("earlier output is shown", "early" in client.output)
    with p.background("attach", "app") as client:
        client.await_output("tick")
        client.send("quit")
        p.observe("the exit code", client.await_exit())
    p.observe("attach to an exited service succeeds", p.try_compose("attach", "app").succeeded)

    ours, theirs = os.openpty()
    for descriptor in (ours, theirs):
        p.cleanup.callback(os.close, descriptor)
    with p.background("attach", "--detach-keys=ctrl-x,y", "terminal", terminal=theirs) as client:
        client.await_output("tick")
        os.write(ours, b"typed\r")
        client.await_output("got typed")
        os.write(ours, b"\x18y")
        client.await_exit()
    p.observe("it runs after the detach keys", p.try_sh("terminal", "true").succeeded)


@scenario()
def stats_and_volumes(p: Project) -> None:
    """stats measures each container, and volumes lists the volumes of a project or a service."""
    web = service(HTTPD, mem_limit="64m", volumes=["pages:/pages"])
    services = {"web": web, "client": service(volumes=["cache:/cache"]), "off": service()}
    p.define(services | {"guest": container(network_mode="service:client")}, volumes={"pages": {}, "cache": {}})
    p.up()
    p.wait_for("client", get("web"))
    p.compose("stop", "off")

    def names(*words: str) -> list[str]:
        return sorted(p.compose(*words).stdout.replace(p.name, "PROJECT").split())

    for flags in ((), ("--all",), ("guest",)):
        p.observe(f"stats {flags}", names("stats", "--no-stream", "--format={{.Name}}", *flags))
    usage = json.loads(p.compose("stats", "--no-stream", "--format=json", "web").stdout)
    p.observe("the fields", sorted(usage.keys() - {"Node"}))
    p.observe("the limit", usage["MemUsage"].partition(" / ")[2])
    p.observe("the processes", usage["PIDs"])
    p.observe("it has traffic", not usage["NetIO"].startswith(("0B", "--")))
    with p.background("stats", "web") as stream:
        stream.await_output("(?s)64MiB.*64MiB")
    p.observe("all volumes", names("volumes", "--quiet"))
    p.observe("the volumes of web", names("volumes", "--format={{.Name}}:{{.Driver}}", "web"))


@scenario()
def followed_logs(p: Project) -> None:
    """logs -f picks up a service that is added, started again or created anew, and repeats no line."""
    counted = service(f"echo >>/log/runs; sleep 1; echo run $(wc -l </log/runs); {IDLE}", volumes=["log:/log"])
    guest = container(f"echo guest is up; {IDLE}", network_mode="service:first")
    p.define({"first": service(f"echo first is up; {IDLE}"), "guest": guest, "second": counted}, volumes={"log": {}})
    p.up("first", "guest")
    with p.background("logs", "--follow", "--no-log-prefix") as logs:
        logs.await_output("guest is up")
        p.up()
        logs.await_output("run 1")
        p.compose("stop", "second")
        p.compose("start", "second")
        logs.await_output("run 2")
        p.compose("rm", "--stop", "--force", "second")
        p.up()
        logs.await_output("run 3")
        p.observe("each line's count", [logs.output.count(text) for text in ("first is up", "run 1", "run 2")])
    for name in ("first", "guest"):
        p.observe(f"the log of {name}", p.compose("logs", "--no-log-prefix", name).stdout)
