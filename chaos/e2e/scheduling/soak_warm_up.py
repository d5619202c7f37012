"""Fills the managers' bounded buffers, which the soak's own load would take hours to fill."""

import http.client
import json
import ssl
import uuid
from contextlib import ExitStack, closing

from e2e.harness.local_cluster import LocalCluster

# The capacity of the audit log and of the request records.
RECORDS = 100_000
# The log entries that are kept behind a snapshot.
KEPT_ENTRIES = 5_000
SNAPSHOT_EVERY = 1_000
IDLE_JOB = {"name": "idle", "service": {}, "containers": {"app": {"runtime": "RUNTIME_PROCESS", "command": ["true"]}}}


def write(cluster: LocalCluster, token: str, count: int, clients: int) -> None:
    """Applies an unchanged job, which adds an audit event and a request record each time."""
    context = ssl.create_default_context(cafile=cluster.home / "m1/tls/ca.pem")
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
    address, failures = cluster.address(cluster.leader()), 0
    with ExitStack() as stack:
        connections = [
            stack.enter_context(closing(http.client.HTTPSConnection(address, context=context, timeout=60)))
            for _ in range(clients)
        ]
        while count > 0:
            for connection in connections:
                body = json.dumps({"spec": IDLE_JOB, "requestId": uuid.uuid4().hex})
                connection.request("POST", "/api/quorate.api.v1.JobService/ApplyJob", body, headers)
            for connection in connections:
                response = connection.getresponse()
                text = response.read()
                count -= response.status == 200
                failures += response.status != 200
                assert failures < 1_000, f"writes keep failing: {text!r}"


def fill_watch_history(cluster: LocalCluster) -> None:
    """Runs simulated tasks on a temporary node until m1 has evicted changes."""
    cluster.add_agent("warm-up", runtime="fake")
    revision = cluster.json("job ls")["meta"]["appliedRevision"]
    for _ in range(60):
        cluster.submit("filler", runtime="fake", image="filler:1", imagePull="never", replicas=500)
        cluster.run("stop filler --purge --yes")
        done = cluster.attempt(
            f"events --since {revision} --kind manager --balanced -m {cluster.address('m1')} -o json"
        )
        if "REVISION_COMPACTED" in done.stdout + done.stderr:
            break
        assert done.returncode == 0, done.stderr
    else:
        raise AssertionError("the watch history never reached its bound")
    cluster.kill("warm-up")
    cluster.run("node rm warm-up --force --yes")


def warm_up(cluster: LocalCluster) -> None:
    token = cluster.run("auth token create warm-up --policy admin")
    fill_watch_history(cluster)
    single = KEPT_ENTRIES + 2 * SNAPSHOT_EVERY
    write(cluster, token, RECORDS - single, clients=32)
    # Single writes displace the large entries. Otherwise the log would shrink during the run and mask a leak.
    write(cluster, token, single, clients=1)
    assert not cluster.json("audit --target filler").get("events"), "the audit log has not reached its bound"
