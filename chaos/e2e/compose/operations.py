"""The commands that operate a deployed project: stop, start, restart, kill, rm, cp, wait, pull and their relatives."""

import json
import shutil
import subprocess

from e2e.compose.backends import BUSYBOX, free_port, until
from e2e.compose.differences import Differs
from e2e.compose.project import IDLE, Project, Service, container, healthcheck, scenario, service

# Appends its starts and the signals that it handles to /log/events.
LOGGED = (
    'for signal in HUP USR1; do trap "echo $NAME gets $signal >>/log/events" $signal; done;'
    " trap 'echo $NAME stops >>/log/events; exit' TERM;"
    " echo $NAME starts >>/log/events; touch /ready; while true; do sleep 1d & wait; done"
)
HEALTHY = {"condition": "service_healthy"}


def logged(name: str, *volumes: str, **keys: object) -> Service:
    checked = {"healthcheck": healthcheck("test -e /ready"), "stop_grace_period": "20s"}
    return service(LOGGED, environment={"NAME": name}, volumes=["log:/log", *volumes], **(checked | keys))


def reader() -> Service:
    return service(volumes=["log:/log"])


def take_events(p: Project) -> list[str]:
    """The events since the last call."""
    return p.sh("reader", "touch /log/events; cat /log/events; : >/log/events").splitlines()


def await_events(p: Project, count: int) -> list[str]:
    p.wait_for("reader", f"test $(wc -l </log/events) -ge {count}")
    return take_events(p)


def running(p: Project) -> list[str]:
    return [name for name in p.services if p.try_sh(name, "true").succeeded]


@scenario()
def stop_and_start(p: Project) -> None:
    """stop and start follow the dependencies, and keep data, replicas and the deployed settings."""
    image = p.image("volume", "VOLUME /image")
    db = logged("db", "/anonymous", image=image)
    app = logged("app", depends_on={"db": HEALTHY})
    p.define({"db": db, "app": app, "web": service(), "reader": reader()}, volumes={"log": {}})
    p.up("--scale", "web=2")
    p.sh("db", "touch /anonymous/record /image/record /marker")
    take_events(p)
    p.compose("stop", "--dry-run", "db")
    p.compose("stop", "db", "app", "web")
    p.observe("running after stop", running(p))
    p.observe("the order of stop", take_events(p))
    p.observe("a second stop succeeds", p.try_compose("stop", "db").succeeded)

    app["environment"]["NAME"] = "edited"
    p.compose("start", "app")
    p.observe("running after start app", running(p))
    p.observe("the order of start", await_events(p, 2))
    p.observe("the anonymous volumes", p.holds("db", "test -e /anonymous/record -a -e /image/record"))
    p.observe("the container's own files", p.holds("db", "test -e /marker"), Differs("stopped-container", False))
    p.compose("start")
    p.observe("web's second replica", p.try_sh("web", "true", replica=2).succeeded)
    p.observe("start restarts what runs", take_events(p))

    p.compose("stop")
    p.up("--no-recreate")
    p.observe("app after up --no-recreate", p.sh("app", "echo $NAME"))
    p.compose("stop")
    p.up()
    p.observe("app after up", p.sh("app", "echo $NAME"))
    p.observe("the volumes after up", p.holds("db", "test -e /anonymous/record -a -e /image/record"))
    p.observe("stop of an unknown service", p.try_compose("stop", "nobody").status, Differs("exit-codes", 6))


@scenario()
def shutdown_timeout(p: Project) -> None:
    """-t and --timeout cut short a grace period that is longer than any command may take."""
    stubborn = service("trap '' TERM; touch /ready; sleep 1d", stop_grace_period="1h")
    p.define({"app": stubborn})
    for words in (("stop", "-t", "1"), ("down", "--timeout", "1")):
        p.up()
        p.wait_for("app", "test -e /ready")
        p.compose(*words)
        p.observe(f"running after {words[0]}", running(p))


@scenario()
def longer_timeout(p: Project) -> None:
    """-t also gives a program more time than its grace period."""
    script = "trap 'sleep 3; rm /ready; echo saved >>/log/events; exit' TERM; touch /ready; sleep 1d & wait"
    p.define({"app": service(script, volumes=["log:/log"]), "reader": reader()}, volumes={"log": {}})
    for command in ("restart", "stop", "down"):
        p.up()
        p.wait_for("app", "test -e /ready")
        p.compose(command, "-t", "60", "app")
        p.observe(command, take_events(p))


@scenario()
def shared_network(p: Project) -> None:
    """A service in the network of another one is addressed by its own name."""
    guest = logged("guest", network_mode="service:host")
    del guest["x-quorate"]
    p.define({"host": logged("host"), "guest": guest, "reader": reader()}, volumes={"log": {}})
    p.up()
    take_events(p)
    p.write("file", "copied")
    p.compose("cp", "file", "guest:/file")
    p.observe("cp", [p.try_compose("exec", "-T", name, "cat", "/file").stdout for name in ("host", "guest")])
    steps = (("up -d host", 0), ("restart guest", 2), ("kill -s HUP guest", 1), ("stop guest", 1), ("start guest", 1))
    for command, count in steps:
        p.compose(*command.split())
        p.observe(command, await_events(p, count))


@scenario()
def restart(p: Project) -> None:
    """restart keeps the containers, includes dependents with restart: true, and starts a stopped service."""
    follower = logged("follower", depends_on={"db": HEALTHY | {"restart": True}})
    services = {"db": logged("db"), "follower": follower, "app": logged("app", depends_on=["db"], scale=2)}
    p.define(services | {"reader": reader()}, volumes={"log": {}})
    p.up()
    p.sh("db", "touch /marker")
    take_events(p)
    p.compose("restart", "db")
    p.observe("restart db", await_events(p, 4))
    p.observe("the container's files", p.holds("db", "test -e /marker"))
    p.compose("restart", "--no-deps", "db")
    p.observe("restart --no-deps db", await_events(p, 2))
    p.compose("restart", "app")
    p.observe("restart of two replicas", sorted(await_events(p, 4)))
    p.compose("stop", "follower")
    p.compose("restart", "follower")
    p.observe("restart of a stopped service", await_events(p, 2))


@scenario()
def kill(p: Project) -> None:
    """kill gives a program no chance to react, and overrides its restart policy. Other signals only arrive."""
    services = {name: logged(name, restart="always") for name in ("killed", "ended", "reloaded")}
    p.define(services | {"reader": reader()}, volumes={"log": {}})
    p.up()
    take_events(p)
    p.compose("kill", "killed")
    p.compose("kill", "-s", "HUP", "reloaded")
    p.observe("the events of KILL and HUP", await_events(p, 1))
    p.compose("kill", "--signal", "SIGTERM", "ended")
    p.observe("the events of TERM", await_events(p, 1))
    p.observe_soon("running", lambda: running(p), ["reloaded", "reader"])
    p.observe("a second kill succeeds", p.try_compose("kill", "killed").succeeded)
    p.observe("an unknown signal succeeds", p.try_compose("kill", "-s", "NOPE", "reloaded").succeeded)
    p.observe("the events meanwhile", take_events(p))
    p.compose("start", "killed")
    p.observe("the events of start", await_events(p, 1))


@scenario()
def remove(p: Project) -> None:
    """rm removes only what is stopped, and rm -v and up -V delete only anonymous volumes."""
    image = p.image("volume", "VOLUME /image")
    kinds = ("named", "anonymous", "image", "directory")
    p.write("directory/file", "user")
    db = service(image=image, volumes=["named:/named", "/anonymous", "./directory:/directory"])
    p.define({"db": db, "other": service(volumes=["/anonymous"])}, volumes={"named": {}})

    def observe_data(when: str) -> None:
        p.observe(f"kept by {when}", {kind: p.holds("db", f"test -e /{kind}/record") for kind in kinds})
        p.sh("db", "touch " + " ".join(f"/{kind}/record" for kind in kinds))

    p.up()
    observe_data("nothing")
    p.sh("other", "touch /anonymous/record")
    p.compose("rm", "-fv")
    observe_data("rm -v of running services")
    p.compose("stop", "db")
    p.compose("rm", "-fv")
    p.observe("start succeeds after rm", p.try_compose("start", "db").succeeded, Differs("exit-codes", False))
    p.observe("a second rm succeeds", p.try_compose("rm", "-f", "db").succeeded)
    p.up()
    observe_data("rm -v")
    p.up("--renew-anon-volumes", "db")
    observe_data("up -V")
    p.observe("the other service's volume", p.holds("other", "test -e /anonymous/record"))
    p.compose("down")
    p.up("--renew-anon-volumes")
    observe_data("down and up -V")
    p.compose("rm", "--force", "--stop", "other")
    p.observe("running after rm --stop", running(p))


@scenario()
def copy(p: Project) -> None:
    """cp writes to every replica or to one, and reads from one."""
    p.write("site/index", "page", 0o640)
    p.define({"web": service(scale=2)})
    p.up()
    p.compose("cp", "site", "web:/tmp")
    p.compose("cp", "--index", "2", "site/index", "web:/tmp/renamed")
    p.compose("cp", "site/.", "web:/tmp/")
    p.observe("the first replica", p.tree("web", "/tmp"))
    p.observe("the second replica", p.sh("web", "find /tmp | sort", replica=2).split())
    for replica in (1, 2):
        p.sh("web", f"echo {replica} >/tmp/own; chown 33:33 /tmp/own", replica)
    # Without an index, Docker Compose reads from any replica.
    p.compose("cp", "--index=1", "web:/tmp/own", "first")
    p.compose("cp", "--index=2", "web:/tmp/own", "second")
    p.observe("the copies", [(p.directory / name).read_text() for name in ("first", "second")])
    p.observe("the copy is the user's", (p.directory / "first").owner() == p.directory.owner())
    failing = (("web:/missing", "."), ("site", "copy"), ("--index=3", "site", "web:/"), ("site", "nobody:/"))
    p.observe("bad copies succeed", [p.try_compose("cp", *words).succeeded for words in failing])
    p.compose("stop")
    copied = p.try_compose("cp", "web:/tmp/own", "late").succeeded
    p.observe("cp from a stopped container succeeds", copied, Differs("stopped-container", False))


@scenario()
def exit_codes(p: Project) -> None:
    """up --exit-code-from and its relatives return a container's code, and stop the other services."""
    tests = container("sleep 2; echo verdict $CODE; exit $CODE", environment={"CODE": "7"}, depends_on=["db"])
    p.define({"db": service(), "tests": tests})
    failed = p.try_compose("up", "--exit-code-from", "tests")
    p.observe("the code of failed tests", failed.status)
    p.observe("their output", "verdict 7" in failed.stdout)
    p.observe("running afterwards", running(p))
    p.observe("--abort-on-container-failure", p.try_compose("up", "--abort-on-container-failure").status)
    tests["environment"]["CODE"] = "0"
    p.observe("--abort-on-container-exit", p.try_compose("up", "--abort-on-container-exit").status)
    p.observe("running after that", running(p))
    p.observe("with -d", p.try_compose("up", "-d", "--abort-on-container-exit").succeeded)

    tests.update(container("until rm /finish 2>/dev/null; do sleep 0.2; done; sleep 5; exit 9", restart="no"))
    p.compose("up", "--detach")
    p.sh("tests", "touch /finish")
    p.observe("the code of wait", p.try_compose("wait", "tests", "--down-project").status)
    p.observe("running after --down-project", running(p))


@scenario()
def configuration(p: Project) -> None:
    """config prints and validates the project."""
    p.write(".env", "TAG=1\n")
    app = container(IDLE, image="quorate-test/busybox:${TAG}", volumes=["data:/data"], networks=["back"])
    services = {"app": app, "debug": container(profiles=["debug", "all"]), "db": container(depends_on=["app"])}
    p.define(services, volumes={"data": {}, "unused": {}}, networks={"back": {}})
    for flag in ("--services", "--volumes", "--networks", "--profiles", "--images"):
        p.observe(flag, sorted(set(p.compose("config", flag).stdout.split())))
    p.observe("one service", list(json.loads(p.compose("config", "--format=json", "app").stdout)["services"]))
    p.observe("--environment", "TAG=1" in p.compose("config", "--environment").stdout.split())
    p.observe("--quiet", p.compose("config", "--quiet").stdout)
    p.compose("config", "-o", "resolved.yaml")
    again = json.loads(p.compose("-f", "resolved.yaml", "config", "--format", "json").stdout)
    p.observe("the written project", {name: one["image"] for name, one in again["services"].items()})
    app["depends_on"] = ["missing"]
    p.observe("a broken file is valid", p.try_compose("config", "-q").succeeded)
    del app["depends_on"]


def start_registry(p: Project) -> str:
    """Serves one registry on the loopback address of every host, and returns that address."""
    address = f"127.0.0.1:{free_port()}"
    storage = {"filesystem": {"rootdirectory": str(p.directory / "registry")}}
    settings = p.write("registry.json", json.dumps({"version": "0.1", "storage": storage, "http": {"addr": address}}))
    # The hosts of the test bed have a PATH of their own.
    program = shutil.which("docker-registry") or "docker-registry"
    for host in p.backend.hosts:
        command = [*host.prefix, program, "serve", str(settings)]
        server = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        p.cleanup.callback(server.wait)
        p.cleanup.callback(server.terminate)
    request = ("curl", "--silent", "--fail", "--noproxy", "*", f"http://{address}/v2/")
    until("the registry", lambda: all(host.run(*request).succeeded for host in p.backend.hosts))
    return address


@scenario()
def build_and_pull(p: Project) -> None:
    """build --push publishes an image. up deploys it only after a pull, and only for the pulled service."""
    registry = start_registry(p)
    tags = {name: f"{registry}/{p.name}-{name}:1" for name in ("app", "db")}
    publisher = p.sibling("publisher")
    publisher.write("Dockerfile", f"FROM {BUSYBOX}\nARG RELEASE\nENV RELEASE=$RELEASE\n")
    publisher.define({name: {"image": tag, "build": "."} for name, tag in tags.items()})

    def publish(release: str) -> None:
        """As if from another machine, so that this one's tags stay where they are."""
        host = p.backend.hosts[0]
        before = {tag: host.run("docker", "image", "inspect", "--format={{.Id}}", tag) for tag in tags.values()}
        # With the classic builder, Docker Compose pushes the second image before it is built.
        for name in tags:
            publisher.compose("build", "--push", f"--build-arg=RELEASE={release}-{p.name}", name)
        for tag, image in before.items():
            host.docker("image", "rm", tag)
            if image.succeeded:
                host.docker("tag", image.stdout.strip(), tag)

    def releases() -> dict[str, str]:
        return {name: p.sh(name, "echo ${RELEASE%%-*}") for name in tags}

    publish("first")
    p.define({name: service(image=tag) for name, tag in tags.items()})
    for one in p.services.values():
        del one["pull_policy"]
    p.compose("pull")
    p.up()
    p.compose("pull")
    publish("second")
    p.up()
    p.observe("without a pull", releases())
    p.compose("pull", "app")
    p.observe("after the pull", releases())
    p.up()
    p.observe("after pull app and up", releases())
    p.services["db"]["image"] = f"{registry}/missing:1"
    p.observe("a pull of a missing image", p.try_compose("pull").status)
    p.observe("with --ignore-pull-failures", p.try_compose("pull", "--ignore-pull-failures").status)


@scenario()
def push(p: Project) -> None:
    """push publishes the images that were built, with those of dependencies only on request."""
    registry = start_registry(p)
    p.write("image/Dockerfile", f"FROM {BUSYBOX}\nLABEL project={p.name}\n")
    p.define({name: {"image": f"{registry}/{name}:{p.name}", "build": "image"} for name in ("app", "db", "unbuilt")})
    p.services["app"]["depends_on"] = ["db"]
    for name in ("db", "app"):
        p.compose("build", name)
    catalog = ("curl", "--silent", "--noproxy", "*", f"http://{registry}/v2/_catalog")
    for flags in ("app", "--include-deps app", "unbuilt", "--ignore-push-failures"):
        status = p.try_compose("push", *flags.split()).status
        p.observe(f"push {flags}", [status, json.loads(p.backend.hosts[0].run(*catalog).stdout)])
