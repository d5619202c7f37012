"""The labels that both proxies read, and the requests that both get."""

from base64 import b64encode
from dataclasses import dataclass, field

# The password of each is "test".
USERS = (
    "apr:$apr1$H6uskkkW$IgXLP6ewTrSuBkTrqE8wj/,"
    "bcrypt:$2y$04$abcdefghijklmnopqrstuuoD8yw7MmybLKVooaTGGZAt3HXugv2.a,"
    "sha:{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M="
)

# The service `auth` defines these, and the others use them.
MIDDLEWARES = {
    "basic.basicauth.users": USERS,
    "named.basicauth.users": USERS,
    "named.basicauth.realm": "Staff only",
    "named.basicauth.headerField": "X-User",
    "named.basicauth.removeHeader": "true",
    "sso.forwardauth.address": "http://auth:9091/verify",
    "sso.forwardauth.authResponseHeaders": "Remote-User, Remote-Asked, Remote-Groups",
    "sso.forwardauth.addAuthCookiesToResponse": "session",
    "allow.ipallowlist.sourcerange": "127.0.0.2, 192.0.2.0/24",
    "white.ipwhitelist.sourcerange": "127.0.0.2/32",
    "headers.headers.customRequestHeaders.X-Tenant": "shop",
    "headers.headers.customRequestHeaders.X-Debug": "",
    "headers.headers.customResponseHeaders.X-Robots-Tag": "noindex, nofollow",
    "headers.headers.customResponseHeaders.X-Powered-By": "",
    "secure.headers.frameDeny": "true",
    "secure.headers.contentTypeNosniff": "true",
    "secure.headers.browserXssFilter": "true",
    "secure.headers.referrerPolicy": "same-origin",
    "secure.headers.contentSecurityPolicy": "default-src 'self'",
    "secure.headers.stsSeconds": "31536000",
    "secure.headers.stsIncludeSubdomains": "true",
    "secure.headers.stsPreload": "true",
    "secure.headers.forceSTSHeader": "true",
    "cors.headers.accessControlAllowOriginList": "https://app.test",
    "cors.headers.accessControlAllowMethods": "GET,PUT",
    "cors.headers.accessControlAllowHeaders": "Authorization",
    "cors.headers.accessControlAllowCredentials": "true",
    "cors.headers.accessControlMaxAge": "100",
    "cors.headers.addVaryHeader": "true",
    "apex.redirectregex.regex": r"^http://www\.(.*)",
    "apex.redirectregex.replacement": "http://${1}",
    "apex.redirectregex.permanent": "true",
    "moved.redirectregex.regex": "^http://moved.test/old/(.*)",
    "moved.redirectregex.replacement": "http://moved.test/new/$1",
    "https.redirectscheme.scheme": "https",
    "strip.stripprefix.prefixes": "/one,/two",
    "add.addprefix.prefix": "/base",
    "fixed.replacepath.path": "/fixed",
    "version.replacepathregex.regex": "^/v1/(.*)",
    "version.replacepathregex.replacement": "/v2/$1",
    "rate.ratelimit.average": "1",
    "rate.ratelimit.period": "1h",
    "rate.ratelimit.burst": "2",
    "small.buffering.maxRequestBodyBytes": "10",
    "gzip.compress": "true",
    "outer.chain.middlewares": "headers,basic",
    "inner.chain.middlewares": "basic,headers",
    "paths.chain.middlewares": "strip,add",
}
# Each has a router for the host NAME.test.
ROUTED = (
    "basic named sso allow white headers secure cors moved strip add fixed version rate small gzip outer inner paths"
)

# Each of these routers adds its name to the request, which shows the one that a proxy chose.
MATCHERS = {
    "exact": "Host(`open.test`) && (Path(`/ping`) || Path(`/pong/`))",
    "images": r"Host(`open.test`) && PathRegexp(`\.(png|jpg)$`)",
    "deep": r"HostRegexp(`^.+\.deep\.test$`)",
    "preview": r"HostRegexp(`^pr-[0-9]{1,3}\.deep\.test$`)",
    "own": "Host(`own.deep.test`) && PathPrefix(`/api/`)",
    "either": r"HostRegexp(`^(www\.)?either\.test$`)",
    "star": "Host(`*.star.test`)",
    "v2host": "HostRegexp(`two.test`, `{name:[a-z]+}.two.test`)",
    "v2path": "Host(`open.test`) && Path(`/users/{id:[0-9]+}`)",
}


def labels(prefix: str, values: dict[str, str]) -> dict[str, str]:
    """As written in a Compose file."""
    return {f"traefik.http.{prefix}.{key}": value.replace("$", "$$") for key, value in values.items()}


def service_labels() -> dict[str, dict[str, str]]:
    web = {
        "open.rule": "Host(`open.test`)",
        "admin.rule": "Host(`open.test`) && PathPrefix(`/admin`)",
        "admin.middlewares": "basic",
        "www.rule": "Host(`www.open.test`) || Host(`noop.test`)",
        "www.service": "noop@internal",
        "www.middlewares": "apex",
    }
    for name in ROUTED.split():
        web[f"{name}.rule"] = f"Host(`{name}.test`)"
        web[f"{name}.middlewares"] = f"{name}@docker"
    for name, rule in MATCHERS.items():
        web[f"{name}.rule"] = rule
        web[f"{name}.middlewares"] = name
        if name.startswith("v2"):
            web[f"{name}.ruleSyntax"] = "v2"
    naming = {f"{name}.headers.customRequestHeaders.X-Router": name for name in MATCHERS}
    redirecting = {"plain.rule": "Host(`plain.test`)", "plain.entrypoints": "web", "plain.middlewares": "https"}
    sticky = {
        "sticky.loadbalancer.server.port": "8080",
        "sticky.loadbalancer.sticky.cookie.name": "replica",
        "sticky.loadbalancer.sticky.cookie.httpOnly": "true",
        "sticky.loadbalancer.sticky.cookie.sameSite": "lax",
    }
    return {
        "auth": labels("middlewares", MIDDLEWARES | naming)
        | labels("routers", redirecting)
        | labels("services", {"auth.loadbalancer.server.port": "9091"}),
        "web": labels("routers", web) | labels("services", {"web.loadbalancer.server.port": "8080"}),
        "sticky": labels("routers", {"sticky.rule": "Host(`sticky.test`)"}) | labels("services", sticky),
    }


@dataclass(frozen=True)
class Case:
    """A request, and the status that shows that it met the rule in question."""

    status: int
    url: str
    headers: dict[str, str] = field(default_factory=dict)
    method: str = "GET"
    body: bytes | None = None
    source: str = "127.0.0.1"


def login(credentials: str) -> dict[str, str]:
    return {"Authorization": f"Basic {b64encode(credentials.encode()).decode()}"}


PREFLIGHT = {"Origin": "https://app.test", "Access-Control-Request-Method": "PUT"}
CASES = [
    Case(200, "open.test/a?b=c", {"X-Forwarded-For": "192.0.2.1"}),
    Case(200, "open.test:8000/", {"X-Forwarded-Port": "1", "Via": "1.1 cdn"}),
    Case(404, "unknown.test/"),
    *(Case(200, f"open.test/{path}") for path in ("ping?a", "ping/", "ping/a", "pings", "pong", "pong/")),
    *(Case(200, f"open.test/{path}") for path in ("a/b.png", "a.png/b", "users/7", "users/ann", "users/7/a")),
    *(Case(200, f"{name}.deep.test/") for name in ("a", "a.b", "PR-12", "pr-1234", "own")),
    Case(200, "own.deep.test/api/a"),
    *(Case(200, f"{name}.test/") for name in ("either", "www.either", "a.star", "two", "a.two")),
    *(Case(404, f"{name}.test/") for name in ("deep", "a.either", "star", "a.b.star", "a1.two", "a.b.two")),
    Case(401, "open.test/admin"),
    Case(401, "open.test/admin.php"),
    Case(401, "open.test//admin"),
    Case(401, "open.test/%61dmin"),
    Case(200, "open.test/admin.php", login("apr:test")),
    Case(401, "basic.test/"),
    Case(401, "basic.test/", login("apr:wrong")),
    Case(401, "basic.test/", login("nobody:test")),
    *(Case(200, "basic.test/", login(f"{user}:test")) for user in ("apr", "bcrypt", "sha")),
    Case(401, "named.test/"),
    Case(200, "named.test/", login("sha:test") | {"X-User": "admin"}),
    Case(302, "sso.test/private?x=1", {"X-Forwarded-Uri": "/public"}),
    Case(200, "sso.test/private?x=1", {"Cookie": "login=ann", "Remote-User": "admin", "Remote-Groups": "admins"}),
    Case(200, "sso.test/", {"Cookie": "login=ann"}, "POST", b"data"),
    Case(403, "allow.test/", {"X-Forwarded-For": "192.0.2.1"}),
    Case(200, "allow.test/", source="127.0.0.2"),
    Case(403, "white.test/"),
    Case(200, "white.test/", source="127.0.0.2"),
    Case(200, "headers.test/", {"X-Debug": "1", "X-Tenant": "other"}),
    Case(200, "secure.test/"),
    Case(200, "cors.test/", PREFLIGHT, "OPTIONS"),
    Case(200, "cors.test/", {"Origin": "https://app.test"}),
    Case(200, "cors.test/", {"Origin": "https://other.test"}),
    Case(301, "www.open.test/a?b=c"),
    Case(308, "www.open.test/a", method="POST", body=b""),
    Case(418, "noop.test/"),
    Case(302, "moved.test/old/a?b"),
    Case(307, "moved.test/old/a", method="POST", body=b""),
    Case(200, "moved.test/new/a"),
    Case(302, "plain.test/a?b=c"),
    Case(200, "strip.test/two/a?b=c"),
    Case(200, "strip.test/one"),
    Case(200, "strip.test/three"),
    Case(200, "add.test/a%2Fb?c"),
    Case(200, "fixed.test/a?b"),
    Case(200, "version.test/v1/a?b"),
    Case(200, "version.test/v3/a"),
    Case(200, "paths.test/one/a"),
    Case(200, "rate.test/"),
    Case(200, "rate.test/"),
    Case(429, "rate.test/"),
    Case(200, "rate.test/", source="127.0.0.2"),
    Case(200, "small.test/", method="POST", body=b"0123456789"),
    Case(413, "small.test/", method="POST", body=b"0123456789a"),
    Case(200, "gzip.test/", {"Accept-Encoding": "gzip"}),
    Case(200, "gzip.test/"),
    Case(401, "outer.test/"),
    Case(401, "inner.test/"),
    Case(200, "inner.test/", login("apr:test")),
    Case(200, "sticky.test/"),
    Case(200, "sticky.test/", {"Cookie": "replica=gone"}),
]
