"""Starting, crashing, scaling, draining and stopping."""

from e2e.compose.backends import BUSYBOX, until
from e2e.compose.differences import Differs
from e2e.compose.project import HTTPD, IDLE, Project, container, get, healthcheck, scenario, service

# Logs each start in /log/$NAME, and fails when /crash appears.
CRASH_ON_REQUEST = "echo >>/log/$NAME; until rm /crash 2>/dev/null; do sleep 0.2; done; exit 1"
COMPLETED = {"condition": "service_completed_successfully"}


def crash(p: Project, name: str) -> None:
    # The container may exit before the command returns.
    p.try_sh(name, "touch /crash")


def count_lines(p: Project, name: str, path: str) -> int:
    return int(p.sh(name, f"wc -l <{path}"))


@scenario()
def detached_up(p: Project) -> None:
    """up -d returns once the containers run, without waiting for their health, and fails for a missing image."""
    p.define({"app": service(healthcheck=healthcheck("test -e /ready", retries=600))})
    p.observe("up -d succeeds", p.try_compose("up", "--detach").succeeded)
    p.observe("the container runs at once", p.try_sh("app", "touch /ready").succeeded)
    p.services["broken"] = service(image="quorate-test/missing:1")
    p.observe("up -d succeeds with a missing image", p.try_compose("up", "--detach").succeeded)
    p.observe("the other container is kept", p.holds("app", "test -e /ready"))


@scenario()
def selective_up(p: Project) -> None:
    """up replaces only the containers that have changed, and removes orphans only on request."""
    p.write("data/file", "user")
    p.define(
        {
            "db": service(volumes=["./data:/data"]),
            "app": service(depends_on=["db"]),
            "extra": service(),
            "debug": service(profiles=["debug"]),
        }
    )

    def observe_kept(when: str) -> None:
        kept = {name: p.holds(name, "test -e /marker") for name in ("db", "app")}
        p.observe(f"kept by {when}", kept)
        set_markers()

    def set_markers() -> None:
        for name in ("db", "app"):
            p.sh(name, "touch /marker")

    def runs(name: str) -> bool:
        return len(p.resolve("app", name)) == 1

    p.up()
    set_markers()
    p.observe("a service whose profile is off runs", runs("debug"))
    p.sh("db", "echo container >/data/file")
    p.up()
    observe_kept("an unchanged up")
    p.update("app")
    observe_kept("an update of app")
    p.update("db")
    observe_kept("an update of db")
    p.up("--force-recreate", "--no-deps", "app")
    observe_kept("--force-recreate --no-deps app")
    del p.services["extra"]
    p.up()
    p.observe("an orphan runs", runs("extra"))
    p.up("--remove-orphans")
    p.observe_soon("it runs after --remove-orphans", lambda: runs("extra"), False)


@scenario()
def dependency_options(p: Project) -> None:
    """up follows restart: true and required: false, and with --no-deps it waits for no dependency."""
    cache = service(healthcheck=healthcheck("false", retries=1))
    follows = {"db": {"condition": "service_started", "restart": True}}
    app = service(f"echo >>/log/starts; {IDLE}", volumes=["log:/log"], depends_on=follows)
    p.define({"db": service(), "app": app}, volumes={"log": {}})
    p.up("--no-deps", "app")
    p.observe("db runs after --no-deps", p.try_sh("db", "true").succeeded)
    p.up()
    p.sh("app", ": >/log/starts")
    p.update("db")
    p.observe_soon("app's starts after an update of db", lambda: count_lines(p, "app", "/log/starts"), 1)
    optional = service(depends_on={"cache": {"condition": "service_healthy", "required": False}})
    p.services |= {"cache": cache, "optional": optional}
    p.observe("up -d succeeds with an unhealthy optional dependency", p.try_compose("up", "--detach").succeeded)
    p.observe("its dependent runs", p.try_sh("optional", "true").succeeded)


@scenario()
def one_shot(p: Project) -> None:
    """A migration runs before the service that awaits it, and again with that service's update."""
    migrate = container("test ! -e /log/refuse && echo >>/log/runs", volumes=["log:/log"])
    app = service(f"cp /log/runs /runs-at-start; {IDLE}", volumes=["log:/log"], depends_on={"migrate": COMPLETED})
    p.define({"migrate": migrate, "app": app, "reader": service(volumes=["log:/log"])}, volumes={"log": {}})
    p.up()
    p.observe("runs before app starts", count_lines(p, "app", "/runs-at-start"))
    p.update("app")
    p.observe("runs before app's update", count_lines(p, "app", "/runs-at-start"))
    p.up()
    p.observe("runs after an unchanged up", count_lines(p, "app", "/log/runs"), Differs("one-shot", 2))

    p.sh("reader", "touch /log/refuse")
    app["environment"]["REVISION"] = "final"
    p.observe("up succeeds when the migration fails", p.try_up().succeeded)
    p.sh("reader", "rm /log/refuse")
    p.up()
    p.observe("app's revision once it passes", p.sh("app", "echo $REVISION"))


@scenario()
def start_and_stop_order(p: Project) -> None:
    """A service starts after its dependency is healthy, stops before it, and gets its stop signal."""

    def logged(name: str, signal: str, preparation: str) -> str:
        on_stop = f"trap 'echo {name} stops >>/log/events; exit' {signal}"
        return f"{on_stop}; {preparation}; echo {name} starts >>/log/events; touch /ready; sleep 1d & wait"

    common = {"volumes": ["log:/log"], "healthcheck": healthcheck("test -e /ready"), "stop_grace_period": "10s"}
    healthy = {"db": {"condition": "service_healthy"}}
    p.define(
        {
            "db": service(logged("db", "TERM", "sleep 2"), **common),
            "app": service(logged("app", "USR1", "true"), depends_on=healthy, stop_signal="SIGUSR1", **common),
        },
        volumes={"log": {}},
    )
    p.up()
    p.down()
    p.up()
    p.observe("the events", p.sh("app", "cat /log/events").splitlines())


@scenario()
def crashes(p: Project) -> None:
    """A container with restart: always crashes four times."""
    image = p.image("volume", "VOLUME /data")
    app = service(CRASH_ON_REQUEST, image=image, restart="always", environment={"NAME": "app"})
    app["volumes"] = ["log:/log", "./files:/files"]
    p.write("files/deleted", "user")
    p.define({"app": app}, volumes={"log": {}})
    p.up()
    p.sh("app", "touch /marker /data/record; rm /files/deleted")

    def crash_and_wait(number: int) -> None:
        crash(p, "app")
        p.wait_for("app", f"test $(wc -l </log/app) -gt {number}")

    crash_and_wait(1)
    p.observe("the container's files after one crash", p.holds("app", "test -e /marker"))
    for number in (2, 3, 4):
        crash_and_wait(number)
    p.observe("its files after four", p.holds("app", "test -e /marker"))
    p.observe("the image's volume", p.tree("app", "/data"))
    p.observe("the directory", p.tree("app", "/files"))
    p.observe("starts", count_lines(p, "app", "/log/app"))


@scenario()
def restart_policies(p: Project) -> None:
    """A container fails under each restart policy."""
    policies = {"unset": None, "never": "no", "on-failure": "on-failure", "unless-stopped": "unless-stopped"}
    services = {"reader": service(volumes=["log:/log"])}
    for name, policy in policies.items():
        services[name] = service(CRASH_ON_REQUEST, environment={"NAME": name}, volumes=["log:/log"])
        if policy:
            services[name]["restart"] = policy
    p.define(services, volumes={"log": {}})

    def restarts(name: str) -> bool:
        def has_restarted() -> bool:
            return count_lines(p, "reader", f"/log/{name}") > 1

        crash(p, name)
        until(f"{name} to restart or end", lambda: has_restarted() or p.has_ended(name))
        return has_restarted()

    p.up()
    for name, policy in policies.items():
        p.observe(f"{name} restarts", restarts(name), None if policy else Differs("default-restart", True))
    p.up()
    p.observe("up starts an ended service again", p.try_sh("never", "true").succeeded)


@scenario()
def exited_server(p: Project) -> None:
    """A server with a published port exits with 0, and up starts it again."""
    _, published = p.publish()
    p.define({"web": service("until rm /quit 2>/dev/null; do sleep 0.2; done", ports=[published])})
    p.up()
    p.try_sh("web", "touch /quit")
    until("web to end", lambda: p.has_ended("web"))
    p.up()
    p.observe("it runs again", p.holds("web", "true"))


@scenario()
def scaling(p: Project) -> None:
    """A service grows to three replicas, shrinks to one and then to none."""
    p.define({"web": service(HTTPD), "client": service()})

    def addresses() -> int:
        return len(p.resolve("client", "web"))

    p.up()
    p.sh("web", "echo first >/www/index.html")
    p.up("--scale", "web=3")
    p.observe_soon("addresses after --scale", addresses, 3)
    p.observe("the replicas", [p.fetch("client", f"{p.name}-web-{replica}") for replica in (1, 2, 3)])
    p.up()
    p.observe_soon("addresses after the next up", addresses, 1)
    p.observe("the remaining replica", p.fetch("client", "web"))
    p.observe_soon("a removed replica's name", lambda: p.resolve("client", f"{p.name}-web-3"), [])
    p.services["web"]["scale"] = 0
    p.try_compose("up", "--detach").checked()
    p.observe_soon("requests without replicas", lambda: p.fetch("client", "web"), None)
    p.observe("addresses without replicas", addresses(), Differs("stopped-service", 1, cluster_only=True))


@scenario(exclusive=True)
def drain(p: Project) -> None:
    """The node that has a service's data is drained and returns."""
    image = p.image("volume", "VOLUME /image")
    p.write("directory/deleted", "user")
    mounts = ["named:/named", "./directory:/directory", f"{p.absolute_path('files')}:/absolute"]
    kinds = ("named", "image", "directory", "absolute")
    p.define({"db": service(HTTPD, image=image, volumes=mounts), "web": service(scale=3)}, volumes={"named": {}})
    p.up()
    p.sh("db", f"rm /directory/deleted; for kind in {' '.join(kinds)}; do echo $kind >/$kind/record; done")
    waited = p.backend.drain(p.name, stateful="db", stateless="web")
    p.observe("the drain waits", waited, Differs("drain", True, cluster_only=True))
    p.wait_for("web", get("db"))
    for kind in kinds:
        p.observe(f"the {kind} data", p.tree("db", f"/{kind}"))
    p.observe_soon("web's addresses", lambda: len(p.resolve("db", "web")), 3)


@scenario()
def image_and_build(p: Project) -> None:
    """A service has both image and build: a dry run and --no-build leave the image alone, and --build replaces it."""
    image = p.image("app", "RUN echo published >/origin")
    host = p.backend.hosts[0]
    p.write("app/Dockerfile", f"FROM {BUSYBOX}\nCOPY origin /origin\n")
    p.write("app/origin", f"built for {p.name}")
    p.define({"app": service(image=image, build="./app")})

    def image_id() -> str:
        return host.docker("image", "inspect", "--format={{.Id}}", image)

    published = image_id()
    # A build takes its tag away. Quorate may have collected it by then.
    p.cleanup.callback(host.run, "docker", "image", "rm", published)
    p.try_compose("up", "--detach", "--dry-run").checked()
    p.observe("a dry run moves the tag", image_id() != published)
    p.observe("a dry run starts the service", p.try_sh("app", "true").succeeded)
    p.up("--no-build")
    p.observe("the image with --no-build", p.sh("app", "cut -d ' ' -f 1 /origin"))
    p.up("--build")
    p.observe("the image with --build", p.sh("app", "cut -d ' ' -f 1 /origin"))
