"""Pushes to a real Gitea deploy stacks. Each scene has its own repository and source, and runs even if others fail."""

import argparse
import shlex
import signal
import time
import traceback
from collections.abc import Callable
from contextlib import closing, suppress

from e2e.harness.checks import exit_on_failure, expect
from e2e.sources import bad_commits, connections, deploys, encryption
from e2e.sources.app import App
from e2e.sources.forge import OWNER
from e2e.sources.lab import CLUSTER_CA, Lab, running_lab

SCENES: dict[str, Callable[[App], None]] = {
    "push-to-deploy": deploys.push_to_deploy,
    "unhealthy": bad_commits.unhealthy,
    "dropped-service": bad_commits.dropped_service,
    "wrong-signature": connections.wrong_signature,
    "wrong-token": connections.wrong_token,
    "wrong-host-key": connections.wrong_host_key,
    "wrong-age-key": encryption.wrong_age_key,
    "ssh": connections.ssh,
    "hanging-forge": connections.hanging_forge,
    "registry-outage": connections.registry_outage,
    "canary": deploys.canary,
    "force-push": deploys.force_push,
    "outside-link": bad_commits.outside_link,
    "too-many-files": bad_commits.too_many_files,
    "permissions": bad_commits.permissions,
    "removals": deploys.removals,
    "rollback": deploys.rollback,
    "drift": deploys.drift,
    "shared-image": deploys.shared_image,
    "late-network": deploys.late_network,
    "removed-file": deploys.removed_file,
    "idle-polls": deploys.idle_polls,
    "plaintext": encryption.plaintext,
    "local-up": encryption.local_up,
}


def passes(lab: Lab, name: str) -> bool:
    print(f"── {name}", flush=True)
    start = time.monotonic()
    report = lab.cluster.home / f"{name}.report"
    try:
        with closing(App(lab, name)) as app:
            try:
                SCENES[name](app)
            finally:
                report.write_text(app.report())
            encryption.expect_no_plaintext(app, report.read_text())
    except Exception:  # noqa: BLE001
        print(f"{traceback.format_exc()}✗ {name} failed; its source and run logs are in {report}", flush=True)
        return False
    print(f"{name} passed in {time.monotonic() - start:.0f} s", flush=True)
    return True


def keep_running(lab: Lab) -> None:
    cluster = lab.cluster
    with closing(App(lab, "shop")) as app, suppress(KeyboardInterrupt):
        app.push("v1")
        path = shlex.quote(f"{cluster.quorate.parent}:{cluster.env['PATH']}")
        print(f"""\
# In another shell:
export HOME={cluster.home} PATH={path}
unset XDG_CONFIG_HOME GIT_SSL_CAINFO
cd {app.repository.directory}    # publish with: git push origin main
quorate source add shop {app.repository.url} {lab.login()}
curl http://127.0.0.1:{app.port}/version
# Gitea: {lab.forge.url}, user {OWNER}, password {lab.forge.password}
# SSH: {app.repository.ssh_url}, host key {lab.forge.host_key}
# API and web UI: https://{cluster.address("m1")}, with the root {cluster.home / CLUSTER_CA}
# Ctrl-C removes everything.""")
        signal.pause()


def main() -> None:
    parser = argparse.ArgumentParser(prog="chaos/drill.sh sources", description=__doc__)
    parser.add_argument("scene", nargs="*", help=f"{', '.join(SCENES)} (default: all)")
    parser.add_argument("--keep", action="store_true", help="run only the named scenes, then stay up for manual use")
    args = parser.parse_args()
    if unknown := [name for name in args.scene if name not in SCENES]:
        parser.error(f"unknown scene {unknown[0]!r}; use any of: {', '.join(SCENES)}")
    runs_all = not args.scene and not args.keep
    names = [name for name in SCENES if runs_all or name in args.scene]
    with exit_on_failure(), running_lab() as lab:
        failed = [name for name in names if not passes(lab, name)]
        if args.keep:
            keep_running(lab)
        expect(not failed, f"failed scenes: {' '.join(failed)}")


if __name__ == "__main__":
    main()
