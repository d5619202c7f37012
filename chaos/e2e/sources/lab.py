"""Three managers with mutual TLS, a Docker agent, a forge and a receiver of alerts, all on loopback."""

import hmac
import signal
import ssl
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from http.client import HTTPSConnection

from e2e.harness.local_cluster import LocalCluster, local_cluster
from e2e.notifications.receiver import Receiver
from e2e.sources.forge import OWNER, Forge, running_forge

CLUSTER_CA = "m1/tls/ca.pem"
WEBHOOK_BODY = b'{"ref": "refs/heads/main"}'


def signed_by(forge: str, secret: str) -> dict[str, str]:
    """The headers with which that forge would send WEBHOOK_BODY."""
    signature = hmac.new(secret.encode(), WEBHOOK_BODY, "sha256").hexdigest()
    return {
        "gitea": {"X-Gitea-Event": "push", "X-Gitea-Signature": signature},
        "github": {"X-GitHub-Event": "push", "X-Hub-Signature-256": f"sha256={signature}"},
        "gitlab": {"X-Gitlab-Event": "Push Hook", "X-Gitlab-Token": secret},
    }[forge]


@dataclass
class Lab:
    cluster: LocalCluster
    forge: Forge
    alerts: Receiver
    # The values that no log may hold.
    secrets: set[str] = field(default_factory=set)

    def login(self, token_file: str = "forge.token") -> str:
        """The flags with which a source reads the forge over HTTPS."""
        return f"--git-ca {self.forge.ca} --git-user {OWNER} --git-token-file {self.cluster.home / token_file}"

    def send_webhook(self, manager: str, source: str, headers: dict[str, str]) -> int:
        context = ssl.create_default_context(cafile=self.cluster.home / CLUSTER_CA)
        with closing(HTTPSConnection(self.cluster.address(manager), timeout=30, context=context)) as connection:
            path = f"/hooks/sources/default/{source}"
            connection.request("POST", path, WEBHOOK_BODY, {"Content-Type": "application/json", **headers})
            return connection.getresponse().status

    def log_index(self) -> int:
        return int(self.cluster.json("job ls")["meta"]["appliedRevision"])


@contextmanager
def running_lab() -> Iterator[Lab]:
    # Unwind on SIGTERM, so that the cluster is removed.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with local_cluster(3, {"nodes.lease": "30s"}) as cluster:
        cluster.env["SOPS_DISABLE_VERSION_CHECK"] = "1"
        cluster.run("network configure --mode bridge")
        # A second agent would compete for the published ports.
        cluster.add_agent("n1", runtime="docker")
        alerts = Receiver()
        cluster.run(f"notify set ops {alerts.url} --group-wait 1s")
        https_port = cluster.port("forge", "https")
        ssh_port = cluster.port("forge", "ssh")
        with running_forge(cluster.home / "gitea.txt", https_port, ssh_port, cluster.home / CLUSTER_CA) as forge:
            (cluster.home / "forge.token").write_text(f"{forge.token}\n")
            yield Lab(cluster, forge, alerts, {forge.token, "AGE-SECRET-KEY-1"})
