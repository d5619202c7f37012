"""The environment, command and other settings of a container."""

import json
import shutil

from e2e.compose.differences import Differs
from e2e.compose.project import Project, healthcheck, literal, scenario, service

# A program that records how it was called.
RECORDER = """RUN printf '#!/bin/sh\\necho "$0" "$@" >/called\\nexec sleep 1d' >/bin/{0} && chmod +x /bin/{0}"""


def search_domains(resolv_conf: str) -> list[str]:
    lines = [line.split() for line in resolv_conf.splitlines()]
    return [domain for words in lines if words[:1] == ["search"] for domain in words[1:] if domain != "."]


@scenario(quick=True)
def environment(p: Project) -> None:
    """Variables from the image, .env, env_file and the service."""
    image = p.image("variables", "ENV T_IMAGE=image T_OVERRIDDEN=image T_NO_VALUE=image T_EMPTY=image")
    p.write(".env", "T_FROM_DOT_ENV=dot\nT_NOT_PASSED=dot\nWORD=interpolated\n")
    p.write("app.env", "# comment\nT_FILE=file\nT_OVERRIDDEN=file\nT_QUOTED='a $b #c'\nT_EXPANDED=${WORD}\n")
    variables = {
        "T_OVERRIDDEN": "service",
        "T_NO_VALUE": None,
        "T_FROM_DOT_ENV": None,
        "T_EMPTY": "",
        "T_NUMBER": 8,
        "T_DEFAULT": "${UNDEFINED:-default} ${WORD}",
        "T_DOLLAR": literal("$HOME ${task.slot}"),
        "T_SPACES": " two  words ü ",
    }
    p.define({"app": service(image=image, env_file=["app.env"], environment=variables)})
    p.up()
    entries = p.sh("app", "tr '\\0' '\\n' </proc/1/environ; echo end").splitlines()
    p.observe("the variables", dict(sorted(entry.split("=", 1) for entry in entries if entry.startswith("T_"))))
    p.observe("HOME and PATH", p.sh("app", "echo $HOME $PATH"))
    p.observe("HOSTNAME is the host name", p.holds("app", 'test "$HOSTNAME" = "$(hostname)"'))
    resolved = p.try_compose(*p.backend.config_command).checked()
    p.observe("the resolved file keeps $$", "$$HOME" in resolved.stdout)


@scenario()
def commands(p: Project) -> None:
    """entrypoint and command against the image's ENTRYPOINT, CMD and SHELL."""
    recorders = [RECORDER.format(name) for name in ("entry", "default", "custom")]
    image = p.image("entrypoint", *recorders, 'ENTRYPOINT ["entry"]', 'CMD ["default", "argument"]')
    wrapper = """RUN printf '#!/bin/sh\\ntouch /used-shell\\nexec sh "$@"' >/bin/wrapper && chmod +x /bin/wrapper"""
    shell_image = p.image("shell", wrapper, 'SHELL ["/bin/wrapper", "-c"]')
    cases: dict[str, dict[str, object]] = {
        "neither": {},
        "command": {"command": "one 'two  words' $$HOME"},
        "entrypoint": {"entrypoint": ["custom"]},
        "both": {"entrypoint": "custom first", "command": ["second"]},
        "cleared-with-command": {"entrypoint": [], "command": ["custom", "alone"]},
        "cleared": {"entrypoint": []},
    }
    services = {name: service(None, image=image, **keys) for name, keys in cases.items()}
    services["checked"] = service(image=shell_image, healthcheck=healthcheck("true"))
    p.define(services)
    p.up()
    for name in cases:
        p.wait_for(name, "test -s /called")
        p.observe(name, p.read(name, "/called"))
    # This depends on the engine: Docker 20.10 does not copy an image's SHELL to its containers.
    p.observe("CMD-SHELL uses the image's SHELL", p.holds("checked", "test -e /used-shell"))


@scenario()
def host_names(p: Project) -> None:
    """hostname, domainname, extra_hosts and the resolver's settings."""
    named = service(hostname="mail", domainname="example.test", extra_hosts=["legacy:127.0.0.9"])
    searching = service(dns_search=["one.test", "two.test"], dns_opt=["attempts:3"])
    p.define({"named": named, "searching": searching, "no-search": service(dns_search=""), "plain": service()})
    p.up()
    p.observe("hostname", p.sh("named", "hostname"))
    p.observe("hostname -f", p.sh("named", "hostname -f"))
    p.observe("the kernel's domain name", p.read("named", "/proc/sys/kernel/domainname"))
    p.observe("a peer resolves the host name", p.resolve("plain", "mail") == [p.sh("named", "hostname -i")])
    p.observe("extra_hosts", p.sh("named", "awk '$2 == \"legacy\" { print $1 }' /etc/hosts"))
    p.observe("dns_search", search_domains(p.sh("searching", "cat /etc/resolv.conf")))
    p.observe("dns_opt", p.holds("searching", "grep -q attempts:3 /etc/resolv.conf"))
    p.observe("a name with an empty dns_search", len(p.resolve("no-search", "plain")))
    of_the_machine = search_domains(p.backend.hosts[0].run("cat", "/etc/resolv.conf").stdout)
    inherited = search_domains(p.sh("plain", "cat /etc/resolv.conf"))
    p.observe("the machine's search list is inherited", set(of_the_machine) <= set(inherited))


@scenario()
def process_settings(p: Project) -> None:
    """The user, working directory, limits, capabilities, secrets and configs."""
    p.write("password", "secret")
    p.write("app.conf", "setting")
    limited = service(
        user="1000:2000",
        group_add=["3000"],
        working_dir="/www",
        read_only=True,
        tmpfs=["/scratch:mode=1777,size=1m"],
        shm_size="8m",
        ulimits={"nofile": {"soft": 500, "hard": 600}},
        sysctls={"net.core.somaxconn": "333"},
        cap_drop=["ALL"],
        cap_add=["CHOWN"],
        security_opt=["no-new-privileges:true"],
        secrets=["password"],
        configs=["settings"],
    )
    p.define(
        {"limited": limited, "plain": service(init=False)},
        secrets={"password": {"file": "./password"}},
        configs={"settings": {"file": "./app.conf"}},
    )
    p.up()
    status = "grep -E '^(Uid|Gid|Groups|CapBnd|NoNewPrivs):' /proc/1/status | xargs"
    probes = {
        "identity": status,
        "working directory": "readlink /proc/1/cwd",
        "open files": "grep 'open files' /proc/1/limits | xargs",
        "sysctl": "cat /proc/sys/net/core/somaxconn",
        "tmpfs and shm": "stat -f -c '%T %b' /scratch /dev/shm; stat -c %a /scratch",
        "secret and config": "cat /run/secrets/password /settings",
    }
    for name, script in probes.items():
        p.observe(name, p.sh("limited", script))
    p.observe("a read-only root accepts writes", p.holds("limited", "touch /tmp/file"))
    p.observe("the default identity", p.sh("plain", status))
    p.observe("process 1 without init", p.sh("plain", "xargs -0 </proc/1/cmdline"))


@scenario()
def engine_view(p: Project) -> None:
    """The labels and log driver that tools find through the Docker socket."""
    p.define({"app": service(labels={"test.project": p.name, "test.note": "two words"})})
    p.up()
    selector = f"--filter=label=test.project={p.name}"
    found = [(host, name) for host in p.backend.hosts for name in host.docker("ps", "--quiet", selector).split()]
    p.observe("containers with the service's label", len(found))
    host, name = found[0]
    (inspected,) = json.loads(host.docker("inspect", name))
    labels = inspected["Config"]["Labels"]
    p.observe("the service's label", labels.get("test.note"))
    p.observe("the project's label", labels.get("com.docker.compose.project") == p.name)
    p.observe("the service's name", labels.get("com.docker.compose.service"))
    default_driver = host.docker("info", "--format={{.LoggingDriver}}")
    p.observe("the log driver is the engine's", inspected["HostConfig"]["LogConfig"]["Type"] == default_driver)
    # The hosts of the test bed have another PATH.
    host.run(str(shutil.which("docker-compose")), f"--project-name={p.name}", "down", "--remove-orphans").checked()
    is_running = bool(host.docker("ps", "--quiet", selector))
    p.observe("docker compose down leaves the container", is_running, Differs("compose-down", True))


@scenario()
def invalid_files(p: Project) -> None:
    """up refuses a file with a fault, and leaves the running container alone."""
    faults = {
        "an empty tag": service(image="quorate-test/busybox:${UNDEFINED}"),
        "a required variable": service(environment={"TOKEN": "${UNDEFINED:?is required}"}),
        "an undeclared volume": service(volumes=["undeclared:/data"]),
        "a missing env_file": service(env_file=["missing.env"]),
        "an unknown dependency": service(depends_on=["unknown"]),
    }
    p.define({"app": service()})
    p.up()
    p.sh("app", "touch /marker")
    for name, definition in faults.items():
        p.define({"app": definition})
        p.observe(f"{name} is accepted", p.try_up().succeeded)
    p.define({"app": service()})
    p.up()
    p.observe("the container is kept", p.holds("app", "test -e /marker"))
