"""The hooks of a service, and the states between running and removed: created and paused."""

from e2e.compose.differences import Differs
from e2e.compose.operations import await_events, logged, reader, running, take_events
from e2e.compose.project import Project, literal, scenario, service


def hook(text: str, **keys: object) -> dict[str, object]:
    return {"command": ["sh", "-c", literal(f"echo {text} >>/log/events")], **keys}


def in_state(p: Project, state: str) -> list[str]:
    return sorted(p.compose("ps", "--all", "--services", f"--status={state}").stdout.split())


@scenario()
def lifecycle_hooks(p: Project) -> None:
    """Hooks run in order around a start and a stop, with their own user, directory and variables."""
    own = {"user": "nobody", "working_dir": "/tmp", "environment": {"EXTRA": "set"}}
    # A post_start hook runs beside the program.
    after_ready = {"command": ["sh", "-c", "until [ -e /ready ]; do sleep 0.1; done"]}
    app = logged(
        "app",
        pre_start=[hook("pre_start $NAME"), hook("pre_start $(id -u) $PWD $EXTRA", **own)],
        post_start=[after_ready, hook("post_start $NAME $(id -u) $PWD $EXTRA", **own)],
        pre_stop=[hook("pre_stop $NAME"), hook("pre_stop $(id -u) $PWD $EXTRA", **own)],
    )
    p.define({"app": app, "reader": reader()}, volumes={"log": {}})
    p.up("reader")
    p.sh("reader", "touch /log/events; chmod 666 /log/events")
    p.up()
    p.observe("up", await_events(p, 4))
    p.up()
    p.observe("an unchanged up", take_events(p))
    p.compose("restart", "app")
    p.observe("restart", sorted(await_events(p, 5)))
    p.compose("stop", "app")
    p.observe("stop", take_events(p))
    p.up("--force-recreate", "app")
    p.observe("a new container", await_events(p, 4))
    p.compose("kill", "app")
    p.observe("kill", take_events(p))


@scenario()
def failing_hooks(p: Project) -> None:
    """up fails with a hook, and the program does not start after a failed pre_start."""
    failing = [{"command": "false"}]
    services = {"before": logged("before", pre_start=failing), "after": service(post_start=failing)}
    p.define(services | {"reader": reader()}, volumes={"log": {}})
    p.up("reader")
    for name in services:
        p.observe(f"up -d {name} succeeds", p.try_compose("up", "--detach", name).succeeded)
    p.observe("the events", take_events(p))


@scenario()
def pause(p: Project) -> None:
    """pause freezes a container until unpause, and a paused one can be stopped."""
    p.define({"app": logged("app"), "reader": reader()}, volumes={"log": {}})
    p.up()
    take_events(p)
    p.compose("pause", "app")
    p.observe("paused", in_state(p, "paused"))
    p.observe("running", in_state(p, "running"))
    p.observe("those that run a command", running(p))
    p.compose("unpause", "app")
    p.observe("running after unpause", running(p))
    p.observe("the events", take_events(p))
    p.compose("pause", "app")
    p.compose("stop", "app")
    p.observe("the events of stop", take_events(p))
    p.observe("pause of an unknown service", p.try_compose("pause", "nobody").status, Differs("exit-codes", 6))


@scenario()
def create(p: Project) -> None:
    """create and up --no-start start nothing and stop nothing that is unchanged. start then runs the services."""
    p.define({"db": logged("db"), "app": logged("app", depends_on=["db"]), "reader": reader()}, volumes={"log": {}})
    p.up("reader")
    p.compose("create", "db")
    p.compose("up", "--no-start")
    p.observe("running", running(p))
    p.observe("the events", take_events(p))
    p.observe("the services", sorted(p.compose("ps", "--all", "--services").stdout.split()))
    p.observe("the containers", in_state(p, "created"), Differs("created-container", []))
    p.compose("start", "app")
    p.observe("the events of start", sorted(await_events(p, 2)))
