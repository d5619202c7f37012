"""Every page and action, on a healthy cluster."""

from datetime import UTC, datetime, timedelta

from playwright.sync_api import Route, expect

from e2e.harness.cluster import Cluster
from e2e.ui import scheduling_pages, survival_pages
from e2e.ui.browser import Tab
from e2e.ui.workload import MARKUP, SECRET, deploy_web, populate, write_log

CACHE = "apiVersion: quorate/v1\nname: cache\nruntime: fake\nimage: cache:${TAG:-1}\nreplicas: 2\n"


def login(cluster: Cluster, tab: Tab) -> None:
    tab.page.goto(f"https://{cluster.address('m1')}")
    for token, error in (("pass wörd", "not an access token"), ("qrt_" + "0" * 64, "mistyped, revoked")):
        tab.log_in(token)
        tab.sees(error)
    tab.look("login")
    tab.log_in(f" {cluster.run('auth token create ops --policy admin')} ")
    tab.sees("3 of 3", "tolerates 1 failure")


def empty_and_loading(cluster: Cluster, tab: Tab) -> None:
    tab.sees("No jobs yet")
    tab.look("empty")
    held: list[Route] = []
    tab.page.route("**/ListVolumes", lambda route: held.append(route))
    tab.go("volumes")
    expect(tab.named("Volumes").get_by_label("Loading")).to_be_visible()
    tab.look("loading")
    held[0].continue_()
    tab.page.unroute("**/ListVolumes")
    for path in ("volumes", "stacks", "tasks", "services", "secrets"):
        tab.go(path)
        tab.sees(f"No {path}")
    for path in ("jobs/default/gone", "jobs/x", "nodes/%zz", "nowhere"):
        tab.go(path)
        tab.sees("was not found")


def every_page(cluster: Cluster, tab: Tab) -> None:
    populate(cluster)
    deploy_web(cluster, "1.5")
    for path, *texts in (
        ("", "manifest for mailer:3 not found", "memory", "awaiting promotion"),
        ("topology", "leader", "lag 0", "Zone b", "shop-web[5]", "Waiting for a node"),
        ("stacks", "Compose project", "shop", "running"),
        ("stacks/default/shop", "shop/api:2.1", "shop.test", "Promote"),
        ("stacks/default/shop/addresses", "shop.test", "Endpoints"),
        ("stacks/default/shop/edit", "are not stored"),
        ("jobs", "team/wiki", "4/4 ready"),
        ("jobs/default/shop-web", "Tasks of version 1", "Tasks of version 2"),
        ("jobs/default/shop-web/versions", '"shop/web:1.4"', '"shop/web:1.5"'),
        ("jobs/default/shop-web/events", "started"),
        ("jobs/default/shop-web/spec", "apiVersion: quorate/v1", "replicas: 6"),
        ("jobs/default/logger/usage", "peak"),
        ("tasks", "trainer[0]"),
        ("tasks/default/t0", "logger[0]", "peak", MARKUP),
        ("nodes", "n3", "CPU used", "Disk used", "cores reserved"),
        ("nodes/n1", "zone=a", "peak", "capacity", "Disk used"),
        ("services", "shop.test"),
        ("volumes", "uploads"),
        ("secrets", "db-password"),
        ("incidents", "default/job mailer"),
        ("audit", "CreateSecret"),
    ):
        tab.go(path)
        tab.sees(*texts)
        assert SECRET not in tab.page.content()
        tab.look(path.replace("/", "-") or "overview")


def six_entries_lead_to_every_list(_: Cluster, tab: Tab) -> None:
    entries = tab.named("Main").get_by_role("link")
    expect(entries).to_have_count(6)
    reached = set()
    for entry in entries.all():
        entry.click()
        expect(entry).to_have_attribute("aria-current", "page")
        reached |= {link.get_attribute("href") for link in (entry, *tab.named("Sections").get_by_role("link").all())}
    lists = "stacks sources services jobs tasks nodes topology survival quotas volumes secrets incidents audit"
    assert reached == {"#/", *(f"#/{path}" for path in lists.split())}, reached


def texts_are_merged_and_shortened(_: Cluster, tab: Tab) -> None:
    def call(module: str, function: str, *args: object) -> object:
        script = "async ([module, name, args]) => (await import(`./lib/${module}.js`))[name](...args)"
        return tab.page.evaluate(script, [module, function, list(args)])

    for base, mine, theirs, text, has_overlap in (
        ("a\nb\n", "A\nb\n", "a\nB\n", "A\nB\n", False),
        ("a\nb\n", "A\nb\n", "A\nb\n", "A\nb\n", False),
        ("a\nb\nc\n", "A\nb\nc\n", "x\nb\nC\n", "A\nb\nC\n", True),
        ("a\n", "a\nmine\n", "a\ntheirs\n", "a\ntheirs\nmine\n", False),
        ("a\nb\n", "a\nB", "a\nb\nc\n", "a\nB\nc\n", False),
        ("a\nb\nc\n", "a\nc\n", "a\nB\nc\n", "a\nc\n", True),
    ):
        assert call("line-diff", "merge", base, mine, theirs) == {"text": text, "hasOverlap": has_overlap}, text
    value = "ENC[AES256_GCM,data:AAAA,iv:BBBB,tag:0123456789abcdef==,type:str]"
    for text, short in (
        (f"key: {value}\nsops:\n    mac: {value}\n    version: 3.9.0\n", "key: ENC[01234567…]\n"),
        (f"KEY={value}\nsops_mac={value}\n", "KEY=ENC[01234567…]\n"),
        ("sops:\n  image: sops:3\n", "sops:\n  image: sops:3\n"),
    ):
        assert call("sops", "withoutSopsMetadata", text) == short, text
    assert call("format", "roundDelays", "restarting in 51s200ms") == "restarting in 51s"


def site_without_certificate(cluster: Cluster, tab: Tab) -> None:
    route = {"host": "blog.test", "path": "/feed", "exactPath": True, "tls": {"acme": True}}
    cluster.run(f"network configure --https-port {cluster.port('gateway', 'https')}")
    cluster.submit("blog", image="blog:1", ports={"http": 8080}, routes=[route])
    for path in ("", "jobs/default/blog", "services"):
        tab.go(path)
        tab.sees("host blog.test", "ACME is off")
        tab.look(f"no-certificate-{path.split('/')[0] or 'overview'}")
    tab.sees("/feed (exact)", "down", "quorate gateway acme", within="Routes")
    cluster.run("stop blog --purge --yes")


def protected_volumes(cluster: Cluster, tab: Tab) -> None:
    """These nodes have no engine, and so no backups or copies. The response is therefore replaced."""
    earlier = (datetime.now(UTC) - timedelta(minutes=5)).isoformat()
    ready = {"namespace": "default", "state": "VOLUME_STATE_READY", "node": "n1", "jobs": ["shop-api"]}
    move = {"kind": "VOLUME_TRANSFER_KIND_MOVE", "phase": "VOLUME_TRANSFER_PHASE_COPYING", "node": "n3"}
    error = "restic backup failed on s3:https://s3.example.com/backups/shop: Access Denied; check the credentials"
    volumes = [
        ready | {"name": "orders", "backup": {"backupTime": earlier}, "standby": {"node": "n2", "copyTime": earlier}},
        ready | {"name": "photos", "transfer": move | {"copiedBytes": str(1 << 29), "totalBytes": str(1 << 31)}},
        ready | {"name": "search", "backup": {"backupTime": earlier, "error": error}, "standby": {"node": "n2"}},
        ready | {"name": "orders.kept", "copy": {"role": "COPY_ROLE_KEPT", "volume": "orders"}},
    ]
    tab.page.route("**/ListVolumes", lambda route: route.fulfill(json={"volumes": volumes}))
    tab.go("volumes")
    tab.sees("n2 5m ago", "move to n3: copying", "5m ago now failing", error, "incomplete", "kept copy of orders")
    tab.look("protected-volumes")
    tab.page.unroute("**/ListVolumes")


def markup_stays_text(cluster: Cluster, tab: Tab) -> None:
    tab.go("jobs/default/logger")
    tab.sees(f"note={MARKUP}")
    tab.go("jobs/default/logger/logs")
    tab.sees(MARKUP, within="Output")
    write_log(cluster, "\x1b[31mgrüße\x1b[0m </samp><script>alert(1)</script> " + "x" * 300)
    tab.sees(MARKUP, "grüße </samp><script>alert(1)</script>", within="Output")
    expect(tab.page.locator("main :is(img, b, script)")).to_have_count(0)
    tab.look("logs")


def scale_by_keyboard(cluster: Cluster, tab: Tab) -> None:
    keyboard = tab.page.keyboard

    def activate(text: str) -> None:
        for _ in range(15):
            keyboard.press("Tab")
            if tab.page.evaluate("() => document.activeElement.textContent") == text:
                keyboard.press("Enter")
                return
        raise AssertionError(f"Tab does not reach {text}")

    keyboard.type("gj")
    tab.sees("team/wiki")
    keyboard.type("/api")
    expect(tab.page.locator("tbody tr")).to_have_count(1)
    activate("shop-api")
    tab.sees("Job in namespace")
    activate("Scale")
    expect(tab.named("Replicas")).to_be_focused()
    keyboard.press("Escape")
    expect(tab.page.locator("dialog")).to_have_count(0)
    keyboard.press("Enter")
    expect(tab.named("Replicas")).to_be_focused()
    keyboard.type("5")
    tab.sees("quorate scale default/shop-api=5", within="Scale shop-api")
    keyboard.press("Enter")
    tab.sees("5/5 ready")


def actions(cluster: Cluster, tab: Tab) -> None:
    tab.go("jobs/default/shop-web")
    tab.act("Promote", "deployment promote default/shop-web@2")
    tab.sees("successful", within="Deployment")
    tab.go("nodes/n3")
    tab.act("Drain", "node drain n3 --deadline 1h", "shop-web[")
    tab.sees("drained", "0 B of")
    for name, status in (("Undrain", "ready"), ("Cordon", "cordoned"), ("Uncordon", "ready")):
        tab.act(name, f"node {name.lower()} n3")
        expect(tab.page.locator(".heading")).to_contain_text(status)
    cluster.submit("wiki", "-d", namespace="team", image="wiki:3", update={"minHealthy": "2m"})
    tab.go("jobs/team/wiki/versions")
    tab.act("Pause", "deployment pause team/wiki@2")
    tab.act("Resume", "deployment resume team/wiki@2")
    tab.act("Revert", "job revert team/wiki 1", "wiki:2")
    tab.sees("Version 3", within="Deployment")
    tab.act("Restart", "job restart team/wiki")
    tab.sees("Version 4", within="Deployment")
    task = cluster.json("ps shop-api")["tasks"][0]["id"]
    tab.go(f"tasks/default/{task}")
    tab.sees(f"Task {task}")
    tab.act("Stop", f"task stop {task}")
    tab.sees("shutdown")
    tab.go("jobs/default/mailer")
    tab.button("Stop").click()
    tab.named("Type mailer to confirm").fill("mailer")
    tab.page.keyboard.press("Enter")
    expect(tab.page.locator(".heading")).to_contain_text("stopped")


def a_lost_response_is_retried_and_a_concurrent_edit_is_refused(cluster: Cluster, tab: Tab) -> None:
    tab.go("jobs/default/trainer")
    tab.sees("trainer[0]")
    version = cluster.json("job inspect trainer")["job"]["version"]
    tab.page.evaluate("""() => {
      const real = fetch;
      window.fetch = async (url, options) => {
        const response = await real(url, options);
        if (!url.endsWith("RestartJob")) return response;
        window.fetch = real;
        throw new TypeError("connection lost");
      };
    }""")
    tab.act("Restart", "job restart default/trainer")
    assert cluster.json("job inspect trainer")["job"]["version"] == version + 1
    tab.button("Scale").click()
    tab.named("Replicas").fill("3")
    cluster.run("scale trainer=2 -d")
    tab.sees("0/2 ready")
    tab.button("Scale").click()
    tab.sees("changed in the meantime", within="Scale trainer")
    tab.button("Cancel").click()


def invalid_files(cluster: Cluster, tab: Tab) -> None:
    tab.go("submit")
    editor, typo = tab.named("File content"), CACHE.replace("replicas", "replcas")
    cycle = f"{CACHE}dependsOn: [other]\n---\n{CACHE.replace('cache', 'other')}dependsOn: [cache]\n"
    for text, error in (
        ("name: web\nservices:\n  web: {build: .}\n", "quorate compose up"),
        (cycle, "dependency cycle: cache → other → cache"),
        (f"{CACHE}networks: [missing]\n", "missing"),
        (typo, "job.yaml:5:1"),
    ):
        editor.fill(text)
        tab.button("Plan").click()
        tab.sees(error, within="Errors")
        expect(editor).to_have_value(text)
    (cluster.home / "job.yaml").write_text(typo)
    shown, printed = tab.named("Errors").locator("pre").inner_text(), cluster.attempt("plan job.yaml").stderr
    assert all(line.strip() in printed for line in shown.splitlines()), (shown, printed)
    tab.button("Go to line 5").click()
    assert editor.evaluate("area => area.value.slice(area.selectionStart, area.selectionEnd)") == "replcas: 2"
    tab.look("submit-errors")
    for content, error in ((b"#" * (2 << 20), "larger than 1 MiB"), (b"name: caf\xe9\n", "save it as UTF-8")):
        tab.named("Open…").set_input_files({"name": "bad.yaml", "mimeType": "text/plain", "buffer": content})
        tab.sees(error)
    tab.page.reload()
    expect(editor).to_have_value(typo)


def plan_and_apply(cluster: Cluster, tab: Tab) -> None:
    from_windows = CACHE.replace("\n", "\r\n").encode("utf-16")
    tab.named("Open…").set_input_files({"name": "my cache.yaml", "mimeType": "text/plain", "buffer": from_windows})
    expect(tab.named("File content")).to_have_value(CACHE)
    tab.button("Plan").click()
    tab.sees("2 tasks to create")
    tab.page.get_by_label("Variables").fill("TAG=7")
    expect(tab.button("Apply")).to_have_count(0)
    tab.button("Plan").click()
    tab.sees("quorate run 'my cache.yaml' --var TAG=7")
    cluster.submit("cache", image="cache:6")
    tab.button("Apply").click()
    tab.sees("changed since the plan")
    tab.button("Plan").click()
    tab.sees('"cache:6"', "1 task to replace")
    tab.look("submit-plan")
    tab.button("Apply").click()
    tab.sees("Job in namespace", "cache:7", "2/2 ready")


def confined_reader(cluster: Cluster, tab: Tab) -> None:
    tab.button("Log out").click()
    tab.log_in(cluster.run("auth token create guest --policy reader:team"))
    tab.go("jobs")
    tab.sees("team/wiki")
    expect(tab.page.locator("tbody tr")).to_have_count(1)
    tab.go("jobs/team/wiki")
    expect(tab.button("Scale")).to_be_disabled()
    tab.go("audit")
    tab.sees("Access denied")
    tab.look("denied")
    cluster.run("auth token revoke guest")
    tab.sees("Log in to Quorate", "revoked")


STEPS = (
    login,
    empty_and_loading,
    every_page,
    six_entries_lead_to_every_list,
    texts_are_merged_and_shortened,
    site_without_certificate,
    protected_volumes,
    markup_stays_text,
    scale_by_keyboard,
    actions,
    a_lost_response_is_retried_and_a_concurrent_edit_is_refused,
    invalid_files,
    plan_and_apply,
    *survival_pages.STEPS,
    *scheduling_pages.STEPS,
    confined_reader,
)
