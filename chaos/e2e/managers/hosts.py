"""What happens to a host: its node, its disk, its link, its name servers and the reader of its log."""

import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import cache

from e2e.harness.bed import BED, HOSTS, MANAGERS, OUTSIDE, address, has_exited, kill, run, spawn_outside, until
from e2e.harness.checks import expect
from e2e.harness.paths import ROOT

# No fault is applied to this host, so the CLI runs there.
OPERATOR = "n1"
# Where each manager's copy runs.
SPARES = dict(zip(MANAGERS, ("n2", "n3", "n4"), strict=True))
DISK = "/var/lib/quorate"
NODE = f"{DISK}/node"
NETWORK_LOCK = "agent/network/lock"
FIRST_NAME_SERVER = "10.0.0.253"
SLOW_FLUSH = BED / "slow_flush.so"


def name(host: str) -> str:
    return f"{host}.drill.test"


def shell(host: str, script: str) -> str:
    return run("on", host, "sh", "-ec", script)


def set_up() -> None:
    """Each manager gets a file system of its own and two name servers. The other hosts know the names without one."""
    run("cc", "-shared", "-fPIC", "-o", SLOW_FLUSH, ROOT / "chaos/slow_flush.c")
    run("ip", "link", "add", "name", "isolated", "up", "type", "bridge")
    run("ip", "address", "add", f"{FIRST_NAME_SERVER}/24", "dev", "bed")
    records = BED / "records"
    records.write_text("".join(f"{address(host)} {name(host)}\n" for host in MANAGERS))
    options = "--keep-in-foreground --conf-file=/dev/null --pid-file= --user=root --no-resolv --no-hosts --local=/#/"
    listen = f"--bind-interfaces --listen-address={FIRST_NAME_SERVER},{OUTSIDE}"
    spawn_outside("dnsmasq", "dnsmasq", *options.split(), *listen.split(), f"--addn-hosts={records}")
    for host in HOSTS:
        executable = BED / "hosts" / host / "bin/quorate"
        if not executable.exists():
            executable.symlink_to(os.environ["QUORATE"])
        if host in MANAGERS:
            image = BED / f"{host}.ext4"
            run("mkfs.ext4", "-q", "-m", "0", image, "1G")
            shell(host, f"mkdir -p {DISK}; mount -o loop {image} {DISK}")
            shell(host, f"printf 'nameserver %s\\n' {FIRST_NAME_SERVER} {OUTSIDE} >/etc/resolv.conf")
        else:
            shell(host, f"cat {records} >>/etc/hosts")


@cache
def log_pipe(host: str) -> tuple[int, int]:
    """The writing end of the pipe that the host's node logs to, and the process that copies from it to HOST.log."""
    reading, writing = os.pipe()
    with (BED / f"{host}.log").open("a") as log:
        reader = subprocess.Popen(["on", host, "cat"], stdin=reading, stdout=log)
    os.close(reading)
    return writing, reader.pid


def log(host: str) -> str:
    return (BED / f"{host}.log").read_text(errors="replace")


def node_pid(host: str) -> int:
    return int((BED / f"{host}.pid").read_text())


def boot(host: str, *words: str, settings: tuple[str, ...] = ()) -> None:
    """Runs `quorate node run`, or another command that stays in the foreground."""
    pipe, _ = log_pipe(host)
    variables = [f"LD_PRELOAD={SLOW_FLUSH}", f"SLOW_FLUSH_FILE={BED}/{host}.delay", *settings]
    command = ["on", host, *variables, "quorate", *(words or ("node", "run"))]
    node = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=pipe, stderr=pipe)
    (BED / f"{host}.pid").write_text(str(node.pid))


def power_off(*hosts: str) -> None:
    """Kills the nodes, and then their network daemons. The containers keep running."""
    running = [host for host in hosts if not has_exited(node_pid(host))]
    # All stop first, so that none reacts to the end of another.
    for host in running:
        os.kill(node_pid(host), signal.SIGSTOP)
    for host in running:
        kill(host)
    for host in hosts:
        daemon = int(shell(host, f"cat {NODE}/{NETWORK_LOCK} 2>/dev/null || true") or 0)
        if daemon and not has_exited(daemon):
            os.kill(daemon, signal.SIGKILL)


@contextmanager
def paused(pid: int) -> Iterator[None]:
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


def save_disks(*hosts: str) -> None:
    """Copies the data directories of one moment, as snapshots of virtual machines would."""
    with ExitStack() as stack:
        for host in hosts:
            stack.enter_context(paused(node_pid(host)))
        for host in hosts:
            copy = BED / f"{host}.copy"
            # Hosts share process IDs, so the copy must not name the original's daemon.
            shell(host, f"rm -rf {copy}; cp --archive {NODE} {copy}; rm -f {copy}/{NETWORK_LOCK}")


def restore_disk(host: str, original: str = "") -> None:
    shell(host, f"rm -rf {NODE}; mkdir -p {DISK}; cp --archive {BED}/{original or host}.copy {NODE}")


def stores_set_aside() -> set[str]:
    listing = f"ls {NODE}/manager/quarantine 2>/dev/null || true"
    return {f"{host}/{store}" for host in MANAGERS for store in shell(host, listing).split()}


def fill_disk(host: str) -> None:
    """Takes every free byte."""
    free = f"$(df --block-size=1 --output=avail {DISK} | tail -n 1)"
    shell(
        host, f"file=$(mktemp {DISK}/filler.XXXXXX) || exit 0; fallocate -l {free} $file || cat /dev/zero >>$file || :"
    )


def free_disk(host: str) -> None:
    shell(host, f"rm -f {DISK}/filler.*")


@contextmanager
def flushes_delayed(seconds: int, *hosts: str) -> Iterator[None]:
    """A flush that has begun takes its time, also after the end."""
    for host in hosts:
        (BED / f"{host}.delay").write_text(str(seconds * 1000))
    try:
        yield
    finally:
        for host in hosts:
            (BED / f"{host}.delay").unlink()


@contextmanager
def log_unread(host: str) -> Iterator[None]:
    pipe, reader = log_pipe(host)
    with paused(reader):
        # The node's descriptor must go on blocking, so the pipe is filled through another.
        filler = os.open(f"/proc/self/fd/{pipe}", os.O_WRONLY | os.O_NONBLOCK)
        with suppress(BlockingIOError):
            while True:
                os.write(filler, b" ")
        os.close(filler)
        yield


def connect(host: str, bridge: str, own_address: str) -> None:
    run("ip", "link", "set", f"to-{host}", "master", bridge)
    shell(
        host, f"ip address flush dev eth0; ip address add {own_address}/24 dev eth0; ip route add default via {OUTSIDE}"
    )


@contextmanager
def link_limited(host: str, rate: str) -> Iterator[None]:
    """In both directions."""
    queue = f"root tbf rate {rate} burst 32k latency 50ms"
    shell(host, f"tc qdisc add dev eth0 {queue}")
    run(*f"tc qdisc add dev to-{host} {queue}".split())
    try:
        yield
    finally:
        shell(host, "tc qdisc delete dev eth0 root")
        run(*f"tc qdisc delete dev to-{host} root".split())


@contextmanager
def dropping(host: str, *matches: str) -> Iterator[None]:
    """Drops the packets that match as they cross the bridge to or from the host, so that no sender notices."""
    rules = [f'{side} "to-{host}" {match} counter drop' for side in ("iifname", "oifname") for match in matches]
    chain = "\n".join(["chain lost {", "type filter hook forward priority 0", *rules, "}"])
    run("nft", "-f", "-", stdin=f"table bridge fault {{\n{chain}\n}}\n")
    try:
        yield
        counters = run("nft", "list", "table", "bridge", "fault")
        expect(counters.count("packets 0 ") < len(rules), f"no packet of {host} was dropped")
    finally:
        run("nft", "delete", "table", "bridge", "fault")


@contextmanager
def first_name_server_silent() -> Iterator[None]:
    rule = ("INPUT", "--destination", FIRST_NAME_SERVER, "--jump", "DROP")
    run("iptables", "--insert", *rule)
    try:
        yield
    finally:
        run("iptables", "--delete", *rule)


def until_logged(host: str, text: str, since: int = 0) -> None:
    until(f"{host} to log '{text}'", lambda: text in log(host)[since:])
