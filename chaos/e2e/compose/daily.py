"""One script that uses every command, as a day of work on an application would."""

import json
import subprocess

from e2e.compose.backends import BUSYBOX, ENVIRONMENT, WAIT
from e2e.compose.project import HTTPD, Project, container, get, healthcheck, scenario, service


@scenario()
def working_day(p: Project) -> None:
    """An application is built, deployed, inspected, used, scaled, stopped, repaired and removed."""
    port, published = p.publish()
    p.write("web/Dockerfile", f"FROM {BUSYBOX}\nARG PAGE\nRUN echo $PAGE >/www/index.html\nLABEL project={p.name}\n")
    db = service(f"echo db is up; {HTTPD}", volumes=["data:/www"], healthcheck=healthcheck("pidof httpd"))
    web = service(HTTPD, build="./web", ports=[published], depends_on={"db": {"condition": "service_healthy"}})
    del web["image"], web["pull_policy"]
    worker = service(restart="always")
    report = container("until [ -e /go ]; do sleep 0.2; done; sleep 5; exit 3", restart="no")
    p.define({"db": db, "web": web, "worker": worker, "report": report}, volumes={"data": {}})

    def step(*words: str) -> str:
        """Runs a command, observes its exit code, and returns its standard output."""
        outcome = p.try_compose(*words)
        name = f"{len(p.result.values)}: {' '.join(words)}"
        p.observe(name, outcome.status)
        if outcome.status not in (0, 3):
            outcome.checked()
        return outcome.stdout.strip()

    def show(*words: str) -> None:
        """Also observes the lines of its output, in any order."""
        lines = sorted(step(*words).splitlines())
        p.observe(f"{len(p.result.values)}: output of {' '.join(words)}", lines)

    def show_running() -> None:
        show("ps", "--services", "--status", "running")

    p.observe("version prints one word", len(step("version", "--short").split()))
    show("config", "--services")
    step("pull", "--ignore-buildable")
    step("build", "--build-arg", "PAGE=built", "web")
    step("up", "--detach", "--wait", "--no-build")
    show_running()
    p.observe("ls has the project", p.name in step("ls"))
    p.observe("port", step("port", "web", "80").endswith(f":{port}"))
    p.observe_soon("the page", lambda: p.fetch_published(port)[0], "built")
    p.observe("images", "quorate-test/busybox" in step("images", "db"))
    p.observe("top", "httpd -f" in step("top", "db"))
    show("logs", "--no-log-prefix", "--tail", "1", "db")

    p.write("record", "copied\n")
    step("cp", "record", "db:/www/record")
    show("exec", "-T", "web", "sh", "-c", get("db", "record"))
    show("exec", "-T", "-e", "CODE=3", "-w", "/www", "db", "sh", "-c", "pwd; exit $CODE")
    show("run", "--rm", "-T", "worker", "sh", "-c", f"{get('db', 'record')}; exit 3")

    step("scale", "worker=2")
    show("exec", "-T", "--index", "2", "worker", "echo", "second")
    step("restart", "web")
    p.observe("events", reports_restart(p, "db"))
    step("kill", "worker")
    p.observe_soon("after kill", lambda: p.try_sh("worker", "true").succeeded, False)
    show_running()
    step("exec", "-T", "report", "touch", "/go")
    step("wait", "report")
    step("rm", "--force", "report")
    step("stop", "-t", "1")
    show_running()

    step("start", "web", "worker")
    show_running()
    show("exec", "-T", "--index", "2", "worker", "echo", "second")
    step("cp", "db:/www/record", "returned")
    p.observe("the returned file", (p.directory / "returned").read_text())
    step("down", "--volumes", "--timeout", "1")
    show_running()


def reports_restart(p: Project, name: str) -> bool:
    """Whether `events` reports that the service stops and starts when it is restarted."""
    log = p.directory / "events.json"
    with log.open("w") as file:
        command = p.backend.command(p.name, "events", "--json", name)
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=file, env=ENVIRONMENT)

    def has_both() -> bool:
        return {"die", "start"} <= {json.loads(line)["action"] for line in log.read_text().split("\n")[:-1]}

    try:
        # The stream does not say when it has begun, so it may miss the first restart.
        return any(p.compose("restart", name) and WAIT.comes_true(has_both, 5) for _ in range(3))
    finally:
        process.terminate()
        process.wait()
