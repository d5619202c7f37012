"""The commands that only read: ps, ls, logs, top, port, images and events."""

import json
from typing import Any

from e2e.compose.backends import until
from e2e.compose.project import HTTPD, IDLE, Project, healthcheck, scenario, service


def output(p: Project, *words: str) -> str:
    return p.try_compose(*words).checked().stdout


def lines(p: Project, *words: str) -> list[str]:
    return output(p, *words).splitlines()


def objects(p: Project, *words: str) -> list[dict[str, Any]]:
    """The output of a command that prints one JSON object per line."""
    return [json.loads(line) for line in lines(p, *words)]


def anonymous(p: Project, value: object) -> object:
    """The value without the name of the project, which differs between runs."""
    return json.loads(json.dumps(value).replace(p.name, "PROJECT"))


@scenario()
def list_containers(p: Project) -> None:
    """ps and ls describe running and exited containers, in each of their formats."""
    p.define(
        {
            "web": service(healthcheck=healthcheck("true")),
            "worker": service(scale=2),
            "once": service("until test -e /end; do sleep 0.2; done; exit 3", restart="no"),
        }
    )
    p.up()
    # The container may exit before the command returns.
    p.try_sh("once", "touch /end")
    until("once to exit", lambda: p.has_ended("once"))

    keys = ("Name", "Project", "Service", "Image", "State", "Health", "ExitCode", "Publishers")
    for flags in ((), ("--all",), ("--status=exited",), ("--filter=status=running", "worker")):
        rows = objects(p, "ps", "--format=json", *flags)
        p.observe(" ".join(("ps", *flags)), anonymous(p, [{key: row[key] for key in keys} for row in rows]))
    statuses = lines(p, "ps", "--all", "--format={{.Service}} {{.Status}}")
    p.observe("first words of the statuses", [line.split()[:2] for line in statuses])
    p.observe("a healthy status", output(p, "ps", "--format={{.Status}}", "web").endswith(" (healthy)\n"))
    p.observe("a table of two fields", lines(p, "ps", "--all", r"--format=table {{.Service}}\t{{.State}}"))
    p.observe("headings", lines(p, "ps", "--status=running")[0].split())
    p.observe("ID lengths", [len(output(p, "ps", "--format={{.ID}}", *flag, "web")) for flag in ((), ("--no-trunc",))])
    p.observe("lines of -q", len(lines(p, "ps", "--quiet", "--status=running")))
    p.observe("running services", lines(p, "ps", "--services", "--filter=status=running"))
    p.observe("all services", lines(p, "ps", "--services", "--all"))
    for words in (("nothing",), ("--filter=color=red",), ("--format={{.Nothing}}",)):
        p.observe(f"ps {words[0]} succeeds", p.try_compose("ps", *words).succeeded)

    projects = json.loads(output(p, "ls", "--all", "--format=json", f"--filter=name=^{p.name}$"))
    p.observe("ls", anonymous(p, [[project["Name"], project["Status"]] for project in projects]))
    p.observe("ls without a match", output(p, "ls", "--format=json", f"--filter=name=^no-{p.name}"))
    del p.services["worker"]
    p.observe("without orphans", lines(p, "ps", "--orphans=false", "--format={{.Service}}"))


@scenario()
def read_logs(p: Project) -> None:
    """logs selects lines by service, replica, number and time."""
    counting = f"for word in one two three; do echo $word; sleep 1; done; touch /done; {IDLE}"
    echoing = "touch /said; exec tail -f /said"
    p.define({"counter": service(counting), "echo": service(echoing, scale=2)})
    p.up()
    p.wait_for("counter", "test -e /done")
    for replica in (1, 2):
        p.sh("echo", f"echo replica {replica} >>/said", replica)

    def logs(*words: str) -> list[str]:
        return lines(p, "logs", "--no-log-prefix", *words)

    p.observe_soon("all lines", lambda: sorted(logs()), ["one", "replica 1", "replica 2", "three", "two"])
    for flags in (("-n", "1"), ("--tail=2",), ("--tail=all",), ("-n", "0"), ("--since=1h",), ("--until=1h",)):
        p.observe(" ".join(flags), logs(*flags, "counter"))
    second, third = (line.split()[0] for line in logs("--timestamps", "counter")[1:])
    p.observe("since the second line", logs(f"--since={second[:23]}Z", "counter"))
    p.observe("until the second of the third line", logs(f"--until={third[:19]}Z", "counter"))
    p.observe("one replica", logs("--index=2", "echo"))
    p.observe("after the prefix", [line.partition("| ")[2] for line in lines(p, "logs", "--no-color", "counter")])
    for words in (("--index=2",), ("--index=3", "echo"), ("nothing",), ("--since=soon",)):
        p.observe(f"logs {' '.join(words)} succeeds", p.try_compose("logs", *words).succeeded)


@scenario()
def processes_and_images(p: Project) -> None:
    """top lists processes although the image has no ps, and images describes what each container was created from."""
    image = p.image("bare", "RUN rm /bin/ps")
    p.define({"app": service("sleep 1001 & exec sleep 1002", image=image, init=False), "pair": service(scale=2)})
    p.up()

    def commands() -> list[str]:
        return sorted(line.split(None, 9)[9] for line in lines(p, "top", "app")[1:])

    p.observe_soon("commands", commands, ["sleep 1001", "sleep 1002"])
    headings, *rows = (line.split() for line in lines(p, "top"))
    p.observe("headings", headings)
    p.observe("replicas and users", sorted({tuple(row[:3]) for row in rows}))
    process_ids = {row[-1]: row[3:5] for row in rows if row[0] == "app"}
    p.observe("the child names its parent", process_ids["1001"][1] == process_ids["1002"][0])

    images = sorted(json.loads(output(p, "images", "--format=json")), key=lambda row: row["ContainerName"])
    keys = ("ContainerName", "Repository", "Tag", "Platform")
    p.observe("images", anonymous(p, [[row[key] for key in keys] for row in images]))
    on_hosts = [host.docker("image", "inspect", "--format={{.Id}} {{.Size}}", image) for host in p.backend.hosts]
    p.observe("ID and size are the engine's", f"{images[0]['ID']} {images[0]['Size']}" in on_hosts)
    p.observe("-q prints that ID", lines(p, "images", "--quiet", "app") == [images[0]["ID"].removeprefix("sha256:")])
    p.observe("headings of images", lines(p, "images")[0].split())


@scenario()
def port_lookup(p: Project) -> None:
    """port prints where a fixed or a chosen port is published, and fails for any other."""
    number, entry = p.publish()
    address = p.backend.publish_address
    p.define({"web": service(HTTPD, ports=[entry]), "chosen": service(HTTPD, ports=[f"{address}::80"])})
    p.up()
    p.observe("a fixed port", output(p, "port", "web", "80") == f"{address}:{number}\n")
    (row,) = objects(p, "ps", "--format=json", "web")
    publisher = {"URL": address, "TargetPort": 80, "PublishedPort": number, "Protocol": "tcp"}
    p.observe("ps agrees", [row["Publishers"] == [publisher], row["Ports"] == f"{address}:{number}->80/tcp"])
    chosen = int(output(p, "port", "--index=1", "chosen", "80").rpartition(":")[2])
    p.observe_soon("a chosen port responds", lambda: p.fetch_published(chosen)[0], "quorate")
    for words in (("web", "81"), ("--protocol=udp", "web", "80"), ("--index=2", "web", "80")):
        outcome = p.try_compose("port", *words)
        p.observe(f"port {' '.join(words)}", [outcome.status, outcome.stdout])


@scenario()
def container_events(p: Project) -> None:
    """events reports a container's creation, start, health and exit, in that order."""
    script = "until test -e /end; do sleep 0.2; done; exit 3"
    p.define({"app": service(script, restart="no", healthcheck=healthcheck("true")), "other": service()})
    p.up()
    container = output(p, "ps", "--no-trunc", "--format={{.ID}}", "app").strip()
    p.try_sh("app", "touch /end")

    def past_events() -> str:
        # Docker Compose exits with 1 when it reaches --until.
        return p.try_compose("events", "--json", "--since=10m", "--until=0s", "app").stdout

    until("the event of app's exit", lambda: '"die"' in past_events())
    events = [json.loads(line) for line in past_events().splitlines()]
    # Only the engine reports the commands of health checks.
    events = [event for event in events if not event["action"].startswith("exec_")]
    p.observe("actions", [[event["type"], event["service"], event["action"]] for event in events])
    p.observe("keys", sorted(events[-1]))
    attributes = events[-1]["attributes"]
    p.observe("attributes of the exit", anonymous(p, [attributes[key] for key in ("exitCode", "image", "name")]))
    p.observe("they name the container", {event["id"] for event in events} == {container})
