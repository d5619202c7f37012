"""Volumes and absolute paths."""

from e2e.compose.backends import BUSYBOX
from e2e.compose.differences import Differs
from e2e.compose.project import Project, scenario, service


@scenario(quick=True)
def volume_life(p: Project) -> None:
    """Each kind of storage through an update, down and down --volumes."""
    image = p.image("volume", "RUN mkdir /image && echo image >/image/initial", "VOLUME /image")
    p.write("directory/readme", "user")
    mounts = ["named:/named", "/anonymous", "external:/external", "./directory:/directory"]
    mounts.append(f"{p.absolute_path('files')}:/absolute")
    kinds = ("named", "anonymous", "image", "external", "directory", "absolute")
    volumes = {"named": {}, "external": p.external("volume")}
    p.define({"db": service(image=image, volumes=mounts)}, volumes=volumes)

    def kept() -> dict[str, bool]:
        found = p.sh("db", f"for kind in {' '.join(kinds)}; do [ ! -e /$kind/record ] || echo $kind; done").split()
        return {kind: kind in found for kind in kinds}

    p.up()
    p.observe("the image's volume at first", p.tree("db", "/image"))
    p.sh("db", f"for kind in {' '.join(kinds)}; do touch /$kind/record; done")
    p.update("db")
    p.observe("kept by an update", kept())
    p.down()
    p.up()
    for kind, is_kept in kept().items():
        mark = Differs("anonymous-volumes", True) if kind in ("anonymous", "image") else None
        p.observe(f"{kind} is kept by down", is_kept, mark)
    p.down("--volumes")
    p.up()
    p.observe("kept by down --volumes", kept())


@scenario()
def image_volumes(p: Project) -> None:
    """Each replica has its own copy of an image's VOLUME, which outlasts recreation and a new image."""
    prepare = "RUN mkdir -m 700 /data && echo {} >/data/version && chown -R 999:999 /data"
    first = p.image("first", prepare.format("first"), "VOLUME /data")
    second = p.image("second", prepare.format("second"), "VOLUME /data")
    p.define({"db": service(image=first, user="999", scale=2)})

    def observe_replicas(when: str) -> None:
        p.observe(when, [p.sh("db", "cat /data/version /data/record", replica).split() for replica in (1, 2)])

    p.up()
    p.observe("the owner and mode", p.sh("db", "stat -c '%u:%g %a' /data"))
    for replica in (1, 2):
        p.sh("db", f"echo {replica} >/data/record", replica)
    observe_replicas("at first")
    p.up("--force-recreate")
    observe_replicas("after --force-recreate")
    p.services["db"]["image"] = second
    p.up()
    observe_replicas("with a new image")


@scenario()
def absolute_paths(p: Project) -> None:
    """Services share an absolute path that one machine already has, and one that none has."""
    existing = p.absolute_path("existing")
    created = p.absolute_path("created")
    local = p.backend.local_path(existing)
    local.mkdir()
    (local / "old").write_text("machine")
    p.define(
        {
            "app": service(volumes=[f"{existing}:/media"]),
            "backup": service(volumes=[f"{existing}:/media:ro"]),
            "producer": service(volumes=[f"{created}:/media"]),
            "consumer": service(volumes=[f"{created}:/media"]),
        }
    )
    p.up()
    for name in ("app", "producer"):
        p.sh(name, f"echo {name} >/media/new")
    p.observe("the machine sees the write", (local / "new").exists())
    for name in p.services:
        p.observe(f"{name} at first", p.tree(name, "/media"))
    p.down()
    # A new service must follow the path, although the job that first used it is gone.
    p.services["successor"] = p.services.pop("producer")
    p.up()
    for name in p.services:
        p.observe(f"{name} after down and up", p.tree(name, "/media"))


@scenario()
def volumes_together(p: Project) -> None:
    """One service mounts the volumes of three others, and another takes them with volumes_from."""
    owners = ("db", "files", "queue")
    services = {name: service(volumes=[f"{name}:/data"]) for name in owners}
    services["snapshot"] = service(volumes=[f"{name}:/all/{name}:ro" for name in owners], depends_on=list(owners))
    services["tools"] = service(volumes_from=["db"])
    p.define(services, volumes={name: {} for name in owners})
    p.up()
    for name in owners:
        p.sh(name, f"echo {name} >/data/record")
    p.observe("all volumes", p.tree("snapshot", "/all"))
    p.observe("a read-only volume accepts writes", p.holds("snapshot", "touch /all/db/new"))
    p.observe("volumes_from", p.tree("tools", "/data"))


@scenario()
def volume_options(p: Project) -> None:
    """A new volume gets the image's files unless nocopy is set, replicas share it, and a tmpfs starts empty."""
    bare = {"type": "volume", "source": "bare", "target": "/www", "volume": {"nocopy": True}}
    p.define(
        {"filled": service(scale=2, volumes=["filled:/www"], tmpfs=["/scratch"]), "bare": service(volumes=[bare])},
        volumes={"filled": {}, "bare": {}},
    )
    p.up()
    p.observe("a new volume", p.tree("filled", "/www"))
    p.observe("with nocopy", p.tree("bare", "/www"))
    p.sh("filled", "echo first >/www/record; rm /www/index.html; touch /scratch/record")
    p.observe("the other replica", p.read("filled", "/www/record", replica=2))
    p.update("filled")
    p.observe("the volume after an update", p.tree("filled", "/www"))
    p.observe("the tmpfs after an update", p.tree("filled", "/scratch"))


@scenario()
def inherited_volume(p: Project) -> None:
    """Docker Compose has left a volume of the project on the machine."""
    host = p.backend.hosts[0]
    volume = f"{p.name}_data"
    labels = (f"--label=com.docker.compose.project={p.name}", "--label=com.docker.compose.volume=data")
    host.docker("volume", "create", *labels, volume)
    p.cleanup.callback(host.docker, "volume", "rm", "--force", volume)
    run = ("run", "--rm", "--pull=never", "--network=none", f"--volume={volume}:/data", BUSYBOX)
    host.docker(*run, "sh", "-c", "echo inherited >/data/record")
    p.define({"db": service(volumes=["data:/data"])}, volumes={"data": {}})
    outcome = p.try_up()
    data = p.read("db", "/data/record") if outcome.succeeded else None
    p.observe("the data", data, Differs("existing-volume", None))
    is_refused = not outcome.succeeded and volume in outcome.output
    p.observe("up reports the volume", is_refused, Differs("existing-volume", True))
    p.observe("the machine's volume", host.docker(*run, "cat", "/data/record"))
