"""Uses the terminal on a task's page."""

import http.client
import re
import socket
import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager

from playwright.sync_api import expect

from e2e.harness.cluster import LISTENERS, until
from e2e.harness.local_cluster import LocalCluster
from e2e.harness.paths import ROOT
from e2e.ui.browser import DESKTOP, Tab

SOCKET = "/api/socket/quorate.api.v1.TaskService/Exec"


def start(tab: Tab) -> None:
    tab.button("Open terminal").click()
    expect(tab.named("Terminal").locator(".badge")).to_have_text("connected")


def enter(tab: Tab, line: str) -> None:
    tab.named("Terminal input").focus()
    tab.page.keyboard.insert_text(line)
    tab.page.keyboard.press("Enter")


def echo(tab: Tab) -> None:
    start(tab)
    enter(tab, "echo answer=$((6 * 7))")
    tab.sees("answer=42", within="Terminal")


def columns(tab: Tab, label: str) -> int:
    enter(tab, f"echo {label}=$(stty size | cut -d' ' -f2).")
    pattern = re.compile(rf"{label}=(\d+)\.")
    expect(tab.named("Terminal")).to_contain_text(pattern)
    return int(pattern.findall(tab.named("Terminal").inner_text())[-1])


def use(tab: Tab) -> None:
    """Types, resizes, interrupts a flood of output, and exits with 3."""
    echo(tab)
    wide = columns(tab, "wide")
    enter(tab, r"printf '\033[32mgrüße\033[0m \033[38;2;255;128;0mtruecolor\033[0m <b>bold</b>\n'")
    tab.sees("grüße truecolor <b>bold</b>", within="Terminal")
    expect(tab.named("Terminal").get_by_text("truecolor", exact=True)).to_have_css("color", "rgb(255, 128, 0)")
    tab.look("terminal")
    tab.page.set_viewport_size({"width": 800, "height": DESKTOP[1]})
    until("a narrower terminal", lambda: columns(tab, "narrow") < wide)
    tab.page.set_viewport_size({"width": DESKTOP[0], "height": DESKTOP[1]})
    enter(tab, "yes $((1234 * 1001))")
    tab.sees("1235234", within="Terminal")
    tab.page.keyboard.press("Control+c")
    tab.sees("^C", within="Terminal")
    enter(tab, "exit 3")
    tab.sees("exited with 3", within="Terminal")


def refusal(tab: Tab, task: str) -> str:
    """The error of the call that the disabled button would make."""
    script = """async task => {
      const { openCall } = await import("./data/socket.js");
      const { endpoint } = await import("./data/connection.js");
      const call = openCall(endpoint(), "TaskService/Exec", AbortSignal.timeout(30000));
      call.send({ start: { task, command: ["true"] } });
      return call.responses.next().then(() => "allowed", error => error.message);
    }"""
    return str(tab.page.evaluate(script, task))


def handshake_status(server: str, origin: str) -> int:
    headers = {
        "Origin": origin,
        "Connection": "Upgrade",
        "Upgrade": "websocket",
        "Sec-WebSocket-Version": "13",
        "Sec-WebSocket-Key": "dGhlIHNhbXBsZSBub25jZQ==",
    }
    with closing(http.client.HTTPConnection(server.removeprefix("http://"), timeout=30)) as connection:
        connection.request("GET", SOCKET, headers=headers)
        return connection.getresponse().status


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@contextmanager
def balancer(cluster: LocalCluster, program: str, manager: str) -> Iterator[None]:
    """Runs the shipped configuration with only its addresses changed, in front of one manager."""
    name = f"{program}-{manager}"
    text = (ROOT / "config" / ("haproxy.cfg" if program == "haproxy" else "nginx.conf")).read_text()
    text = re.sub(r"(bind :|listen )(\d+)", lambda one: one[1].rstrip(":") + cluster.address(name, one[2]), text)
    text = re.sub(r"10\.0\.0\.\d", "127.0.0.1", text)
    text = re.sub(r"(server .*):7420", rf"\1:{cluster.port(manager, 'api')}", text)
    text = text.replace("port 7480", f"port {cluster.port(manager, 'admin')}")
    config = cluster.home / f"{name}.conf"
    config.write_text(text.replace("/var/log/nginx/error.log", "stderr"))
    foreground = ["-db", "-f"] if program == "haproxy" else ["-g", f"daemon off; pid {config}.pid;", "-c"]
    with (cluster.home / f"{name}.log").open("w") as log:
        process = subprocess.Popen([f"/usr/sbin/{program}", *foreground, config], stderr=log)
    try:
        until(name, lambda: is_listening(cluster.port(name, "7443")))
        yield
    finally:
        process.terminate()
        process.wait()


def terminals_work_through_the_shipped_load_balancers(cluster: LocalCluster, tab: Tab) -> None:
    cluster.submit("shell", runtime="docker", image="quorate-test/busybox:1", imagePull="never", init=True)
    tls_task = cluster.running("shell")[0]["id"]
    token = cluster.run("auth token create balanced --policy operator")
    # The ports that balance per request need a plaintext manager.
    plain = cluster.address("plain")
    listeners = "".join(f" --{key}-listen {cluster.address('plain', key)}" for key in LISTENERS)
    cluster.spawn("plain", f"manager run --name plain --data-dir plain{listeners}")
    cluster.env["QUORATE_AGENT_ADMIN__LISTEN"] = cluster.address("n2", "admin")
    agents = cluster.address("plain", "agents")
    cluster.spawn("n2", f"agent run --name n2 --data-dir n2 --runtime process --managers {agents}")
    flags = f"--security plaintext-loopback -m {plain}"
    until("the plaintext manager", lambda: cluster.attempt(f"job ls {flags}").returncode == 0)
    cluster.submit("shell", flags)
    plain_task = cluster.running(f"shell {flags}")[0]["id"]
    assert handshake_status(f"http://{plain}", "http://other.test") == 403
    for program, manager, scheme, port, task in (
        ("haproxy", "plain", "http", "7420", plain_task),
        ("nginx", "plain", "http", "7428", plain_task),
        ("haproxy", "m2", "https", "7443", tls_task),
        ("nginx", "m2", "https", "7443", tls_task),
    ):
        with balancer(cluster, program, manager):
            other = tab.another()
            other.page.goto(f"{scheme}://{cluster.address(f'{program}-{manager}', port)}/ui/#/tasks/default/{task}")
            if scheme == "https":
                other.log_in(token)
            echo(other)
            other.page.close()
            assert not other.faults, other.faults
