"""The overlay's data plane on three hosts, whose tunnel uses a second interface with a smaller MTU."""

import os
import re
import shutil
import signal
import socket
import struct
import subprocess
import time
from pathlib import Path

from e2e.harness.bed import BED, HOSTS, address, kill, run, spawn, start, until
from e2e.harness.checks import exit_on_failure, expect, passed
from e2e.harness.cli import quorate
from e2e.harness.tasks import Task, job, tasks
from e2e.network.hosts import daemon, shell
from e2e.network.tunnels import Tunnels, public_address, reports

PEER = ["/usr/bin/python3", "-BS", str(BED / "bin/peer.py")]
UPSTREAM = "10.0.0.254"
MUSL = """#include <netdb.h>
int main(int count, char **words) { struct addrinfo *found; return getaddrinfo(words[1], 0, 0, &found) != 0; }"""
Place = tuple[str, ...]


def ask(place: Place, protocol: str, host: str, port: int = 7000) -> list[str]:
    """Returns the server's and the client's address as the server saw them, or the name of the error."""
    return run(*place, *PEER, protocol, host, str(port)).split()


def dig(task: Task, *words: str) -> list[str]:
    return sorted(run(*task.enter, "dig", "+short", *words).split())


def same(found: object, wanted: object) -> None:
    if found != wanted:
        raise AssertionError(f"expected {wanted}, found {found}")


def doctor(host: str, code: int, pattern: str) -> None:
    report = shell(host, f"quorate doctor && code=0 || code=$?; test $code = {code}")
    expect(re.search(pattern, report), f"doctor did not report {pattern}:\n{report}")


def footprint(host: str) -> str:
    return shell(host, "ip -br link; ip -4 -br address; ip route; nft list tables; iptables -S")


def wire() -> None:
    run("sh", "-ec", "ip link add data address 02:00:0a:01:00:fe up type bridge; ip address add 10.1.0.254/24 dev data")
    for number, host in enumerate(HOSTS, 1):
        shell(host, f"ip link add eth1 mtu 1400 type veth peer name data-{host} mtu 1400 netns {os.getpid()}")
        shell(host, f"ip address add 10.1.0.{number}/24 dev eth1; ip link set eth1 up")
        shell(host, f"echo nameserver {UPSTREAM} >/etc/resolv.conf")
        run("ip", "link", "set", f"data-{host}", "master", "data", "up")
    for server, answer in ((UPSTREAM, "192.0.2.1"), ("10.1.0.254", "192.0.2.2")):
        options = (
            f"-k -C /dev/null -R -h -z -u root --pid-file= -a {server} --local=/#/ --host-record=outside.test,{answer}"
        )
        subprocess.Popen(["dnsmasq", *options.split()], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    shutil.copy(Path(__file__).with_name("peer.py"), BED / "bin")
    run("musl-gcc", "-static", "-xc", "-", "-o", BED / "bin/musl-resolve", stdin=MUSL)
    shutil.copy(shutil.which("docker") or "docker", BED / "bin/go-client")


def set_up(host: str, *verb: str) -> str:
    flags = ("--foreground", "--advertise", address(host), "--data-interface", "eth1")
    (BED / f"{host}.pid").write_text(str(spawn(host, host, "quorate", "cluster", *verb, *flags)))
    log = BED / f"{host}.log"
    until(f"{host} to be ready", lambda: ("--token" if host == "m1" else " is ready as ") in log.read_text())
    return log.read_text()


def form() -> None:
    doctor("n1", 0, "VXLAN work")
    for flag, error in (("--task-range=10.1.0.0/16", "overlaps"), ("--data-interface=eth9", "no interface")):
        expect(error in run("on", "m1", "quorate", "cluster", "init", flag, fails=True), f"{flag} was accepted")
    token = re.findall(r"--token (\S+)", set_up("m1", "init"))[0]
    for host in HOSTS[1:]:
        set_up(host, "join", "--token", token, address("m1"))
    for host in HOSTS:
        until_programmed(host, "qr-vx")
    quorate("network", "create", "other")
    quorate("network", "create", "vault", "--internal")
    serve = [*PEER, "serve"]
    ready = {"readiness": {"tcp": {"port": 7000}, "interval": "500ms"}}
    ingress = {"container": 7000, "publish": {"mode": "ingress", "port": 8000}}
    quorate(
        "run",
        job(
            "echo",
            "",
            serve,
            replicas=2,
            health=ready,
            placement={"constraints": ["node.name != m1"], "maxPerNode": 1},
            networks=[{"name": "default", "aliases": ["Old_name"]}, "vault"],
            ports={protocol: ingress | {"protocol": protocol} for protocol in ("tcp", "udp")},
        ),
        job("client", "m1", serve, health=ready, ports=["9000:7000", "127.0.0.1:9001:7000", "10.0.0.1:9002:7000/udp"]),
        job("loner", "n1", serve, health=ready, networks=["other"], dns={"servers": ["10.1.0.254"]}),
        job("sealed", "n2", serve, health=ready, networks=["vault"]),
        job("empty", "m1", serve, replicas=0),
    )
    passed("three nodes run five tasks; an overlapping range and a missing interface were refused")


def until_programmed(host: str, device: str) -> None:
    until(f"routes on {host}", lambda: shell(host, "ip route").count(device) == len(HOSTS) - 1)


class Drill:
    def __init__(self) -> None:
        self.echo = tasks("echo")
        self.backends = sorted(task.address for task in self.echo)
        [self.client], [self.loner], [self.sealed] = tasks("client"), tasks("loner"), tasks("sealed")

    def reaches_echo(self, place: Place, protocol: str, host: str, port: int = 7000) -> None:
        found = ask(place, protocol, host, port)
        expect(found[0] in self.backends, f"{protocol} from {place} to {host}:{port}: {found}")

    def until_connected(self) -> None:
        def connected() -> bool:
            paths = [(task, protocol) for task in self.echo for protocol in ("tcp", "udp")]
            return all(ask(task.enter, how, "client") == [self.client.address, task.address] for task, how in paths)

        until("traffic between the nodes", connected)

    def names(self) -> None:
        client = self.client
        [vip] = dig(client, "echo")
        for words in ("ECHO.default", "old_NAME", "+tcp echo", "@127.0.0.11 echo", "@127.0.0.11 +tcp echo"):
            same(dig(client, *words.split()), [vip])
        until("both replicas", lambda: dig(client, "tasks.echo") == self.backends)
        same(dig(client, "1.echo"), [self.echo[1].address])
        same(dig(client, "-x", self.echo[1].address), ["1.echo."])
        same(dig(client, "outside.test") + dig(client, "+tcp", "outside.test"), ["192.0.2.1"] * 2)
        same(dig(self.loner, "outside.test"), ["192.0.2.2"])
        same(dig(self.loner, "echo") + dig(self.sealed, "outside.test"), [])
        for name in ("echo", "tasks.echo", "0.echo", "outside.test"):
            run(*client.enter, BED / "bin/musl-resolve", name)
            run(*client.enter, "getent", "ahosts", name)
        go = ("env", "GODEBUG=netdns=go", str(BED / "bin/go-client"), "-H", "tcp://echo:7000", "version")
        expect(client.address in run(*client.enter, *go, fails=True), "Go's resolver did not find echo")
        passed("names resolve over UDP and TCP, at 127.0.0.11 too, for glibc, musl and Go; others are forwarded")

    def balancing(self) -> None:
        self.until_connected()
        for protocol in ("tcp", "udp"):
            seen: set[str] = set()
            for _ in range(40):
                if len(seen) < len(self.backends):
                    seen.add(ask(self.echo[0].enter, protocol, "echo")[0])
            same(sorted(seen), self.backends)
            same(ask(self.client.enter, protocol, "empty"), ["ConnectionRefusedError"])
            for host in HOSTS:
                self.reaches_echo((), protocol, address(host), 8000)
            for local in ("127.0.0.1", "::1", address("m1")):
                self.reaches_echo(("on", "m1"), protocol, local, 8000)
            self.reaches_echo(self.loner.enter, protocol, address("n1"), 8000)
        same(ask((), "tcp", address("m1"), 9000), [self.client.address, UPSTREAM])
        same(ask((), "udp", address("m1"), 9002), [self.client.address, UPSTREAM])
        same(ask(("on", "m1"), "tcp", "127.0.0.1", 9001)[0], self.client.address)
        same(ask((), "tcp", address("m1"), 9001), ["ConnectionRefusedError"])
        passed("virtual addresses, ingress on every node and localhost, and host ports carry TCP and UDP")

    def isolation(self) -> None:
        [vip] = dig(self.client, "echo")
        run("ip", "route", "replace", self.echo[0].address, "via", address(self.echo[0].host))

        def send(place: Place, host: str, port: int, payload: bytes, source: str = "") -> None:
            same(run(*place, *PEER, "send", host, str(port), payload.hex(), source), "")

        for target in (vip, *self.backends):
            send(self.loner.enter, target, 7000, b"<other network>")
        send((), self.echo[0].address, 7000, b"<outside>")
        run(*self.loner.enter, "/bin/ip", "address", "add", self.client.address, "dev", "lo")
        for task in self.echo:
            send(self.loner.enter, task.address, 7000, b"<forged source>", self.client.address)
            data = f"10.1.0.{HOSTS.index(task.host) + 1}"
            senders = {b"<non-member>": (), b"<task>": self.client.enter, b"<member>": ("on", "m1")}
            for text, place in senders.items():
                send(place, data, 4790, vxlan_frame(self.client.address, task.address, text))
            self.reaches_echo(self.sealed.enter, "udp", task.address)
            same(re.findall("<(.*?)>", run(*task.enter, "/bin/cat", "/tmp/seen")), ["member"])
        same(dig(self.client, f"@{UPSTREAM}", "outside.test"), ["192.0.2.1"])
        for host, port in ((UPSTREAM, 53), (address("n2"), 8000)):
            same(ask(self.sealed.enter, "tcp", host, port), ["ConnectionRefusedError"])
        passed("other networks, forged sources and non-members are dropped; an internal network has no way out")

    def diagnosis(self) -> None:
        doctor("m1", 0, r"tunnel to n2 +ok +10\.1\.0\.3, 1350-byte")
        run("ip", "link", "set", "data-n1", "mtu", "1300")
        run("ip", "link", "set", "data-n2", "nomaster")
        doctor("m1", 1, r"n1 +failed .*--mtu 125\d\n.*n2 +failed .*UDP port 4790")
        run("ip", "link", "set", "data-n1", "mtu", "1400")
        run("ip", "link", "set", "data-n2", "master", "data")
        passed("doctor finds a small path MTU and a blocked tunnel")

    def taken_port(self) -> None:
        holder = spawn("n1", "holder", "python3", "-m", "http.server", "8100")
        until("the other program", lambda: shell("n1", "ss -Hltn sport = 8100"))
        quorate("run", "--detach", job("late", "n1", [*PEER, "serve"], ports=["8100:7000"]))
        until("the task's reason", lambda: "8100/tcp: address in use" in quorate("ps", "late", "-o", "json"))
        doctor("n1", 0, "warning +cannot publish port 8100")
        os.kill(holder, signal.SIGKILL)
        until("the port", lambda: ask((), "tcp", address("n1"), 8100)[1:] == [UPSTREAM])
        passed("a port that another program holds is reported, and published once it is free")

    def starts(self) -> None:
        # Neither the query nor the request is repeated, so each must succeed in the program's first moment.
        script = "dig +short +tries=1 +time=2 outside.test && nc -w 2 echo 7000 </dev/null >/dev/null; echo ran $?"
        quorate("run", job("eager", "n1", ["sh", "-c", f"{script}; exec sleep 3600"], env={"PATH": "/bin:/usr/bin"}))
        container = shell("n1", "docker ps -qf label=quorate.job=eager").strip()
        # This includes the tasks that started right after the node joined.
        same(shell("n1", "docker ps -af name=holder --format '{{.Names}}'").split(), [])

        def results() -> list[str]:
            return re.findall(r"ran (\d+)", shell("n1", f"docker logs {container}"))

        def until_run(number: int) -> None:
            until(f"run {number} of the program", lambda: len(results()) >= number)
            same(results(), ["0"] * number)

        until_run(1)
        shell("n1", f"docker kill {container}")
        until_run(2)
        kill("n1")
        shell("n1", f"docker restart {container}")
        same(len(results()), 2)
        start("n1")
        until_run(3)
        quorate("run", "--detach", job("typo", "n1", ["no-such-program"]))
        until("the engine's error", lambda: "executable file not found" in quorate("ps", "--all", "typo", "-o", "json"))
        quorate("stop", "typo", "eager")
        running = f"docker ps -qf id={container}; docker ps -qf label=quorate.holder.job=typo"
        until("the containers to stop", lambda: not shell("n1", running))
        passed("one container has its network from its first instruction, also when it restarts without its agent")

    def repair(self) -> None:
        damage = {
            "flushed rules": "nft flush ruleset; iptables -F; iptables -P FORWARD DROP",
            "deleted devices and routes": "ip link delete qr-vx; ip link delete qr-gw; ip route flush proto 81",
            "a killed daemon": f"kill -KILL {daemon('n1')}",
        }
        for what, line in damage.items():
            began = time.monotonic()
            shell("n1", line)
            self.until_connected()
            passed(f"traffic is back {time.monotonic() - began:.1f} s after {what}")

    def outage(self) -> None:
        before = daemon("n2")
        for host in HOSTS:
            kill(host)
        self.until_connected()
        self.reaches_echo(("on", "n1"), "tcp", "127.0.0.1", 8000)
        # Like a reboot, this leaves only the saved map.
        os.kill(daemon("n1"), signal.SIGKILL)
        shell("n1", "nft delete table inet quorate; ip link delete qr-vx; ip link delete qr-gw")
        (BED / "n1.pid").write_text(str(spawn("n1", "n1", "quorate", "node", "run")))
        self.until_connected()
        start("n2", "m1")
        same(daemon("n2"), before)
        passed("traffic and names need no manager or agent, and are restored from the saved map")

        kill("n2")
        shell("n2", 'old=$(command -v quorate); cp "$old" "$old.new"; mv "$old.new" "$old"')
        start("n2")
        until("the daemon's replacement", lambda: daemon("n2") != before and not os.path.exists(f"/proc/{before}/exe"))
        self.until_connected()
        self.reaches_echo(("on", "n2"), "tcp", "127.0.0.1", 8000)
        passed("a new executable replaces the daemon")

    def wireguard(self) -> None:
        quorate("network", "configure", "--tunnel", "wireguard", "--yes")
        for host in HOSTS:
            until_programmed(host, "qr-wg")
        self.until_connected()
        self.reaches_echo((), "tcp", address("m1"), 8000)
        until("the agents' handshake", lambda: ask(self.echo[0].enter, "udp", "1.echo")[0] == self.echo[1].address)
        doctor("n1", 0, "tunnel to n2 +ok .* 1320-byte")
        expect("qr-vx" not in shell("n1", "ip link"), "the unencrypted tunnel remains")
        passed("running tasks move to WireGuard")

    def flows(self) -> None:
        targets = [(self.echo[0].enter, "client", "7000"), ((), address("m1"), "9002")]
        commands = [[*place, *PEER, "flow", host, port] for place, host, port in targets]
        outputs = [subprocess.Popen(words, stdout=subprocess.PIPE, text=True).stdout for words in commands]
        same([lines and lines.readline().split()[0] for lines in outputs], [self.client.address] * 2)
        quorate("job", "restart", "client")
        [self.client] = tasks("client")
        same([lines and lines.readline().split()[0] for lines in outputs], [self.client.address] * 2)
        passed("a steady UDP flow moves to the task's replacement")


def vxlan_frame(source: str, destination: str, text: bytes) -> bytes:
    """A datagram to a task, as the tunnel carries it."""
    addresses = socket.inet_aton(source) + socket.inet_aton(destination)
    header = struct.pack("!BxH4xBB", 0x45, 28 + len(text), 64, socket.IPPROTO_UDP)
    checksum = -sum(struct.unpack("!9H", header + addresses)) % 0xFFFF
    ethernet = b"\x02\x51" + addresses[4:7] + b"\0\x02\x51" + addresses[:3] + b"\0\x08\0"
    udp = struct.pack("!4H", 9, 7000, 8 + len(text), 0) + text
    return struct.pack("!II", 1 << 27, 81 << 8) + ethernet + header + struct.pack("!H", checksum) + addresses + udp


def main() -> None:
    wire()
    untouched = footprint("n2")
    form()
    drill = Drill()
    drill.names()
    drill.balancing()
    drill.isolation()
    drill.diagnosis()
    drill.taken_port()
    drill.flows()
    drill.starts()
    tunnels = Tunnels(drill.client)
    reports(UPSTREAM)
    public_address()
    tunnels.avoidance("VXLAN", 4790)
    tunnels.absent_daemon()
    drill.repair()
    drill.outage()
    drill.wireguard()
    tunnels.avoidance("WireGuard", 51821)
    tunnels.home_router()
    pid = daemon("n2")
    shell("n2", "quorate cluster leave --yes")
    same(footprint("n2"), untouched)
    expect(not os.path.exists(f"/proc/{pid}/exe"), "the daemon still runs")
    passed("cluster leave restores the host's devices, routes and rules")


if __name__ == "__main__":
    with exit_on_failure():
        main()
