"""Runs the shipped dashboard's and alerts' queries in a Prometheus server that scrapes the hosts."""

import json
import re
import subprocess
import urllib.parse
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

from e2e.harness.bed import BED
from e2e.harness.checks import expect
from e2e.harness.paths import ROOT
from e2e.install.hosts import ADDRESSES, home, quorate, run, until

ADDRESS = "127.0.0.1:9090"
ALERTS = ROOT / "config/alerts.yml"
BACKUPS = "/var/backups/quorate"
ABSENT_WHEN_HEALTHY = {"quorate_raft_proposals_failed_total", 'quorate_stack_health{health=~"degraded|down"}'}
# This cluster has no route with TLS. The gateway drill checks these.
PER_HOST = {
    "quorate_gateway_certificate_expiry_timestamp_seconds",
    "quorate_gateway_certificate_lifetime_seconds",
    "quorate_gateway_certificate_failed_orders",
}
# Makes the panels about restarts and pending tasks show something.
TROUBLED_JOBS = """\
{apiVersion: quorate/v1, name: crashes, runtime: process, command: [sleep, "12"]}
---
{apiVersion: quorate/v1, name: waits, runtime: process, command: ["true"], resources: {reserve: {cpu: 999}}}
"""
# The series about volumes exist only for one that has backups or a standby copy.
PROTECTED_PROJECT = """\
name: protected
services:
  notes:
    image: busybox:1
    command: [sh, -c, "echo saved >/data/note && exec sleep 3600"]
    init: true
    volumes: ["data:/data"]
volumes:
  data:
    x-quorate:
      backup: {target: /var/lib/restic, passwordSecret: restic, schedule: "@daily"}
      standby: {every: 30s}
secrets:
  restic: {file: ./restic.password}
"""
PROTECTED_VOLUME = "protected_data"


@contextmanager
def prometheus() -> Iterator[None]:
    targets = [{"targets": [f"{address}:7480" for address in ADDRESSES.values()], "labels": {"role": "manager"}}]
    config = {
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": [str(ALERTS)],
        "scrape_configs": [{"job_name": "quorate", "static_configs": targets}],
    }
    (BED / "prometheus.yml").write_text(json.dumps(config))
    flags = ["--config.file=prometheus.yml", "--storage.tsdb.path=tsdb", f"--web.listen-address={ADDRESS}"]
    with (
        (BED / "prometheus.log").open("wb") as log,
        subprocess.Popen(["prometheus", *flags], cwd=BED, stderr=log) as server,
    ):
        try:
            yield
        finally:
            server.kill()


def values(query: str) -> list[str]:
    url = f"http://{ADDRESS}/api/v1/query?{urllib.parse.urlencode({'query': query})}"
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=10) as response:
        return [one["value"][1] for one in json.load(response)["data"]["result"] if one["value"][1] != "NaN"]


def firing(alert: str) -> bool:
    return bool(values(f'ALERTS{{alertname="{alert}", alertstate="firing"}}'))


def deploy_protected_volume() -> None:
    (home("m1") / "protected.yaml").write_text(PROTECTED_PROJECT)
    (home("m1") / "restic.password").write_text("secret\n")
    run("m1", "quorate compose -f protected.yaml up")
    run("m1", f"quorate volume backup {PROTECTED_VOLUME}")


def check_queries() -> str:
    deploy_protected_volume()
    (home("m1") / "troubled.yaml").write_text(TROUBLED_JOBS)
    run("m1", "quorate run -d troubled.yaml")
    panels = json.loads((ROOT / "config/grafana.json").read_text())["panels"]
    queries = [target["expr"] for panel in panels for target in panel.get("targets", [])]
    rules = re.findall(r"expr: (.*)", ALERTS.read_text())
    selectors = sorted(set(re.findall(r"quorate_\w+(?:\{.*?\})?", " ".join(rules))) - ABSENT_WHEN_HEALTHY - PER_HOST)
    for query in queries + selectors:
        expanded = query.replace("$job", "quorate").replace("$__rate_interval", "2m")
        until(f"data for {query}", partial(values, expanded))
    for rule in rules:
        values(rule)
    return f"{len(queries)} dashboard queries and {len(selectors)} selectors of {len(rules)} alerts return data"


def check_failed_backup() -> str:
    def backups() -> list[str]:
        return run("m1", f"ls {BACKUPS}/*.backup").split()

    expect(not firing("QuorateBackupFailed"), "the backup alert fires without a failure")
    until("two backups", lambda: len(backups()) == 2)
    run("m1", "mount -o remount,size=1m /var/backups")
    fill = "! cat /dev/zero >>/var/backups/filler"
    until("the backup alert", lambda: not run("m1", fill) and firing("QuorateBackupFailed"))
    kept = backups()
    expect(len(kept) == 2, f"a failed backup left {kept}")
    for backup in kept:
        quorate(f"snapshot inspect {backup}")
    expect("No space left" in " ".join(run("m1", "quorate cluster status").split()), "the status hides the cause")
    run("m1", "rm /var/backups/filler")
    until("the alert to clear", lambda: not firing("QuorateBackupFailed") and kept[0] not in backups())
    return "a full disk raises QuorateBackupFailed, and both older backups still verify"
