"""Names, addresses and ports."""

from e2e.compose.differences import Differs
from e2e.compose.project import HTTPD, Project, container, get, healthcheck, scenario, service

SERVE_HOST_NAME = f"hostname >/www/index.html; {HTTPD}"
# /cgi-bin/peer responds with the client's address.
SERVE_PEER = (
    "mkdir -p /www/cgi-bin; printf '#!/bin/sh\\necho; echo $REMOTE_ADDR' >/www/cgi-bin/peer; "
    f"chmod +x /www/cgi-bin/peer; {HTTPD}"
)
LISTENING = healthcheck(get("127.0.0.1"))


def address_of(name: str) -> str:
    """A shell word for a name's address. Busybox's httpd does not look up the address that it listens on."""
    return f"$(nslookup -type=a {name}. | awk '/^Address: / {{ print $2 }}')"


def serve(text: str) -> str:
    return f"echo {text} >/www/index.html; {HTTPD}"


@scenario(quick=True)
def service_names(p: Project) -> None:
    """Every name of a container, and the addresses behind them."""
    aliased = {"default": {"aliases": ["nickname"]}}
    p.define(
        {
            "client": service(container_name=f"{p.name}-custom"),
            "single": service(SERVE_PEER, networks=aliased, healthcheck=LISTENING),
            "many": service(SERVE_HOST_NAME, scale=3, healthcheck=LISTENING),
        }
    )
    p.up()
    names = {
        "the service": "single",
        "upper case": "SINGLE",
        "an alias": "nickname",
        "PROJECT-SERVICE-N": f"{p.name}-single-1",
        "SERVICE.PROJECT_NETWORK": f"single.{p.name}_default",
        "a peer's host name": p.sh("single", "hostname"),
    }
    for kind, name in names.items():
        p.observe(f"a request to {kind}", p.fetch("client", name))
    p.observe("ping", p.holds("client", "ping -c 1 -W 3 single"))

    replicas = (1, 2, 3)
    own_addresses = [p.sh("many", "hostname -i", replica) for replica in replicas]
    addresses = p.resolve("client", "many")
    p.observe("addresses of three replicas", len(addresses))
    p.observe("they are the replicas' own", addresses == sorted(own_addresses))
    numbered = [p.resolve("client", f"{p.name}-many-{replica}") for replica in replicas]
    p.observe("each numbered name is its replica", numbered == [[address] for address in own_addresses])

    source = p.fetch("client", "single", "cgi-bin/peer")
    p.observe("a peer sees the address of the service", [source] == p.resolve("single", "client"))
    p.observe("a peer sees the address of container_name", [source] == p.resolve("single", f"{p.name}-custom"))
    p.observe("a request to the own name", p.fetch("single", "single"))
    p.observe("listening on the own name", p.holds("single", f"httpd -p {address_of('single')}:81 -h /www"))
    p.observe("a request to that listener", p.fetch("client", "single:81"))


@scenario(quick=True)
def before_healthy(p: Project) -> None:
    """Services become healthy only by reaching themselves or each other by name."""
    p.define(
        {
            "own": service(serve("own"), healthcheck=healthcheck(get("own"))),
            "left": service(serve("left"), healthcheck=healthcheck(get("right"))),
            "right": service(serve("right"), healthcheck=healthcheck(get("left"))),
            "bound": service(
                f"exec httpd -f -p {address_of('bound')}:80 -h /www", healthcheck=healthcheck(get("bound"))
            ),
        }
    )
    p.up()
    for name in p.services:
        p.observe(f"a request to {name}", p.fetch("own", name))


@scenario()
def unhealthy_replicas(p: Project) -> None:
    """One replica turns unhealthy, then the other, and both recover."""
    port, published = p.publish()
    check = healthcheck("if [ -e /sick ]; then echo >>/failed-checks; exit 1; fi", retries=1)
    p.define(
        {
            "web": service(HTTPD, scale=2, healthcheck=check),
            "single": service(serve("single"), healthcheck=check, ports=[published]),
            "client": service(),
        }
    )

    def sicken(name: str, replica: int) -> None:
        p.sh(name, "touch /sick", replica)
        p.wait_for(name, "test $(wc -l </failed-checks) -ge 3", replica)

    def reachable() -> list[str]:
        responses = [p.fetch("client", address) for address in p.resolve("client", "web")]
        return sorted(response or "no response" for response in responses)

    p.up()
    for replica in (1, 2):
        p.sh("web", f"echo {replica} >/www/index.html; touch /marker", replica)
    sicken("web", 1)
    only_healthy = Differs("unhealthy-replicas", ["2"], cluster_only=True)
    p.observe_soon("with one unhealthy replica", reachable, ["1", "2"], only_healthy)
    p.observe("the unhealthy replica by its own name", p.fetch("client", f"{p.name}-web-1"))
    sicken("web", 2)
    p.observe_soon("with no healthy replica", reachable, ["1", "2"])
    sicken("single", 1)
    p.observe_soon("an unhealthy service's name", lambda: p.fetch("client", "single"), "single")
    p.observe_soon("its published port", lambda: p.fetch_published(port)[0], "single")
    for replica in (1, 2):
        p.sh("web", "rm /sick", replica)
    p.observe_soon("after they recover", reachable, ["1", "2"])
    p.observe("the containers are kept", [p.holds("web", "test -e /marker", replica) for replica in (1, 2)])


@scenario()
def resolved_once(p: Project) -> None:
    """A client keeps using the address that it resolved before the server's update."""
    # The engine hands out the lowest free address. Starting in order leaves none below the server's.
    p.define(
        {
            "first": service(),
            "client": service(depends_on=["first"]),
            "server": service(serve("revision $REVISION"), depends_on=["client"], healthcheck=LISTENING),
        }
    )
    p.up()
    (address,) = p.resolve("client", "server")
    p.update("server")
    p.observe_soon("the old address after an update", lambda: p.fetch("client", address), "revision 1")

    del p.services["first"]
    del p.services["client"]["depends_on"]
    p.up("--remove-orphans")
    p.update("server")
    is_kept = p.resolve("client", "server") == [address]
    p.observe("it is kept when a lower one is free", is_kept, Differs("stable-address", True, cluster_only=True))


@scenario()
def rolling_update(p: Project) -> None:
    """A client sends requests while three replicas that are slow to start are updated."""
    requests = f"until [ -e /stop ]; do {get('web')} >>/responses || echo failed >>/responses; sleep 0.05; done"
    p.define(
        {
            "web": service(f"sleep 2; {serve('revision $REVISION')}", scale=3, healthcheck=LISTENING),
            "client": service(f"until [ -e /start ]; do sleep 0.1; done; {requests}; touch /stopped; exec sleep 1d"),
        }
    )
    p.up()
    p.observe_soon("addresses at first", lambda: len(p.resolve("client", "web")), 3)
    p.sh("client", "touch /start")
    p.wait_for("client", "test -s /responses")
    p.update("web")
    p.wait_for("client", "grep -q 'revision 1' /responses")
    p.sh("client", "touch /stop")
    p.wait_for("client", "test -e /stopped")
    has_failed = p.holds("client", "grep -q failed /responses")
    p.observe("a request failed", has_failed, Differs("rolling-update", False, cluster_only=True))
    p.observe("the replicas", [p.fetch("client", f"{p.name}-web-{replica}") for replica in (1, 2, 3)])


@scenario()
def long_connections(p: Project) -> None:
    """A monitor keeps a connection to each replica, and reconnects when one breaks. The replicas are updated."""
    server = service("exec nc -ll -p 7 -e sh -c 'while read -r _; do hostname; done'", scale=2)
    # It is unhealthy at first, so that the monitor reconnects while another replica could answer.
    server["healthcheck"] = healthcheck("test $(($(date +%s) - $(stat -c %Y /etc/hostname))) -gt 2")
    p.define({"web": server, "monitor": service()})
    p.up()
    for replica in (1, 2):
        name = f"{p.name}-web-{replica}"
        connect = f"while echo; do sleep 0.2; done | nc -w 1 {name} 7 >>/{replica} || true"
        p.sh("monitor", f"(while true; do {connect}; sleep 0.1; done) >/dev/null 2>&1 </dev/null &")
    p.update("web")

    def reaches_its_replica() -> list[bool]:
        return [p.sh("monitor", f"tail -n 1 /{replica}") == p.sh("web", "hostname", replica) for replica in (1, 2)]

    p.observe_soon("each connection leads to its replica", reaches_its_replica, [True, True])


@scenario()
def two_projects(p: Project) -> None:
    """Two projects with a service of the same name share an external network."""
    shared = p.external("network")
    staging = p.sibling("staging")
    both = ["default", "shared"]
    for project, text in ((staging, "staging"), (p, "production")):
        services = {
            "api": service(serve(text), networks=both, healthcheck=LISTENING),
            "front": service(networks=both),
            f"{text}-db": service(HTTPD),
        }
        project.define(services, networks={"shared": shared})
        project.up()
    ask_often = f"for request in $(seq 20); do {get('api')} || echo failed; done | sort -u"
    p.observe("production's requests", p.sh("front", ask_often).split())
    p.observe("staging's requests", staging.sh("front", ask_often).split())
    p.observe("the other project by container name", p.fetch("front", f"{staging.name}-api-1"))
    p.observe("its service outside the shared network", p.resolve("front", "staging-db"))


# Alone, because Docker Engine 20.10 lifts the isolation of all its networks for a moment whenever it creates one.
@scenario(exclusive=True)
def separate_networks(p: Project) -> None:
    """A service in two networks, whose other members cannot reach each other."""
    p.define(
        {
            "proxy": service(networks=["front"]),
            "app": service(HTTPD, networks={"front": {}, "back": {"aliases": ["backend"]}}, healthcheck=LISTENING),
            "db": service(HTTPD, networks=["back"], healthcheck=LISTENING),
        },
        networks={"front": {}, "back": {"internal": True}},
    )
    p.up()
    p.observe("requests to app", [p.fetch(name, "app") for name in ("proxy", "db")])
    p.observe("an alias in one network", [len(p.resolve(name, "backend")) for name in ("proxy", "db")])
    (address,) = p.resolve("app", "db")
    p.observe("db by name", [len(p.resolve(name, "db")) for name in ("proxy", "app")])
    p.observe("db by address", [p.fetch(name, address) for name in ("proxy", "app")])
    addresses = {*p.resolve("proxy", "app"), *p.resolve("db", "app")}
    p.observe("app's addresses", len(addresses), Differs("one-address", 1, cluster_only=True))


@scenario()
def published_port(p: Project) -> None:
    """A published port, before and after an update."""
    port, published = p.publish()
    p.define({"web": service(serve("revision $REVISION"), ports=[published], healthcheck=LISTENING)})
    p.up()
    p.observe_soon("the response", lambda: p.fetch_published(port)[0], "revision")
    p.update("web")
    on_every_node = Differs("port-on-every-node", ["revision 1"] * 3, cluster_only=True)
    p.observe_soon("each machine after an update", lambda: p.fetch_published(port), ["revision 1"], on_every_node)
    p.down()
    p.observe_soon("it responds after down", lambda: any(p.fetch_published(port)), False)


@scenario()
def shared_namespace(p: Project) -> None:
    """A service joins the network namespace of another, and both mount directories."""
    p.write("config/name", "app")
    p.write("site/index.html", "helper")
    p.define(
        {
            "app": service(volumes=["./config:/config:ro"]),
            "helper": container(HTTPD, network_mode="service:app", volumes=["./site:/www:ro"]),
            "client": service(),
        }
    )
    p.up()
    p.observe("app's directory", p.tree("app", "/config"))
    p.observe_soon("the helper on loopback", lambda: p.fetch("app", "127.0.0.1"), "helper")
    p.observe_soon("the helper under app's name", lambda: p.fetch("client", "app"), "helper")


@scenario()
def half_closed(p: Project) -> None:
    """A client closes its side of a connection, and the response takes more than a minute."""
    p.write("respond", "#!/bin/sh\nrequest=$(cat)\nsleep 70\necho response to $request\n", 0o755)
    listens = healthcheck("netstat -ltn | grep -q :80")
    server = service("exec nc -ll -p 80 -e /respond", volumes=["./respond:/respond:ro"], healthcheck=listens)
    p.define({"server": server, "client": service()})
    p.up()
    p.observe("the response", p.sh("client", "echo report | timeout 90 nc server 80 || true"))


@scenario()
def static_address(p: Project) -> None:
    """A service has a fixed address, which another uses as its name server."""
    # From the range that is reserved for benchmarks.
    address = "198.18.33.53"
    network = {"ipam": {"config": [{"subnet": "198.18.33.0/24"}]}}
    resolver = service(networks={"default": {"ipv4_address": address}})
    p.define({"resolver": resolver, "client": service(dns=[address])}, networks={"default": network})
    outcome = p.up()
    p.observe("it has the address", p.sh("resolver", "hostname -i") == address, Differs("static-address", False))
    p.observe("up reports the name server", "dns" in outcome.output, Differs("static-address", True))
