"""Updates that cannot succeed leave the old version serving, and a tag or a login changes only when it is asked to."""

from collections.abc import Iterator
from contextlib import contextmanager

from e2e.harness.bed import MANAGERS, run
from e2e.harness.checks import expect, expect_equal, passed
from e2e.harness.cli import quorate
from e2e.harness.engines import containers, expect_untouched
from e2e.images import registry, site
from e2e.images.registry import ADDRESS, USER, misbehaving, push

PORT = 8001
LAYER_BYTES = 200_000
CONTAINERD_DOWNLOADS = "containerd/daemon/io.containerd.content.v1.content/ingest"


def log_in(password: str) -> None:
    quorate("registry", "login", ADDRESS, "--username", USER, "--password-stdin", stdin=password)


def database(image: str, **settings: object) -> dict[str, site.Service]:
    return {"db": site.service(image, PORT, **{"volumes": ["data:/data"], **settings})}


@contextmanager
def wrong_password() -> Iterator[None]:
    """The registry stops accepting the stored login."""
    stored = registry.behaviour.password
    registry.behaviour.password = f"not-{stored}"
    yield
    registry.behaviour.password = stored


@contextmanager
def full_disks() -> Iterator[None]:
    """Leaves the engines less room for their downloads than a layer needs."""
    mounted = []
    for host in MANAGERS:
        root, driver = run("on", host, "docker", "info", "--format", "{{.DockerRootDir}} {{.Driver}}").split()
        downloads = f"{root}/{CONTAINERD_DOWNLOADS if driver == 'overlayfs' else 'tmp'}"
        run("on", host, "mount", "--mkdir", "--types", "tmpfs", "--options", "size=64k", "full", downloads)
        mounted.append((host, downloads))
    yield
    for host, downloads in mounted:
        run("on", host, "umount", "--lazy", downloads)


def refuses(title: str, services: dict[str, site.Service], *words: str) -> None:
    before = containers()
    done = site.up("bad", services)
    expect(not done.succeeded, f"{title}: up succeeded:\n{done.output}")
    expect(any(one in done.output for one in words), f"{title}: the error has none of {words}:\n{done.output}")
    expect_untouched(title, before)
    expect_equal(f"{title}: the page", site.page(PORT), "one")
    passed(f"{title}: up fails, and the old container serves")


def bad_updates() -> None:
    log_in(registry.behaviour.password)
    good = push("db:1", "one", shares_base=True)
    site.up("bad", database(good)).checked()
    refuses("a wrong tag", database(f"{ADDRESS}/db:typo"), "does not exist")
    with wrong_password():
        refuses("a wrong password", database(push("db:2", "two")), "quorate registry login")
    refuses("a wrong platform", database(registry.push_for_another_platform("db:3")), "s390x")
    missing = {"type": "bind", "source": "/var/lib/missing", "target": "/missing", "bind": {"create_host_path": False}}
    refuses("a missing mount source", database(good, volumes=["data:/data", missing]), "/var/lib/missing")
    refuses("a missing device", database(good, devices=["/dev/missing"]), "/dev/missing")
    large = push("db:large", "large", LAYER_BYTES)
    with full_disks():
        refuses("a full disk", database(large), "no space left on device")
    for fault, words in [
        ("limit", ["rate limit is reached"]),
        ("damage", ["does not match the digest"]),
        ("hang", ["no progress"]),
    ]:
        image = push(f"db:{fault}", fault, LAYER_BYTES)
        with misbehaving(fault):
            refuses(f"a registry with the fault {fault}", database(image), *words)
    site.down("bad")


def tags() -> None:
    image = push("app:latest", "one")
    services = {"web": site.service(image, PORT)}
    with wrong_password():
        expect(not site.up("tags", services).succeeded, "up succeeded without a login")
    site.up("tags", services).checked()
    site.until_kept(image)
    passed("a stack whose first up lacked the login gets its copies")

    push("app:latest", "two")
    services["worker"] = site.service(image, PORT + 1)
    site.up("tags", services).checked()
    site.until_serves(PORT + 1, "one")
    file = site.write("tags", services)
    expect_equal("run", quorate("compose", "-f", file, "run", "--rm", "web", "cat", "/text").strip(), "one")
    site.down("tags")
    site.up("tags", services).checked()
    site.until_serves(PORT, "one")
    passed("a moved tag reaches neither a new service, nor run, nor an up after down")

    before = containers()
    registry.behaviour.password = "second"
    expect(not site.up("tags", services, "--pull", "always").succeeded, "a refused pull was a success")
    log_in("second")
    site.up("tags", services).checked()
    expect_untouched("a failed pull and a renewed login", before)
    passed("a failed pull is an error, and a renewed login restarts nothing")

    quorate("compose", "-f", file, "pull", "web")
    site.down("tags")
    site.up("tags", services).checked()
    site.until_serves(PORT, "two")
    site.until_serves(PORT + 1, "two")
    passed("a pull moves the tag for all services, also across down")
    site.down("tags")
