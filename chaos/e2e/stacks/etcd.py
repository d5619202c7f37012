"""Three etcd members. A record is a key."""

import json

from e2e.harness.checks import expect_equal
from e2e.stacks.engine import Container
from e2e.stacks.stack import Edit, Service, Stack

MEMBERS = ("etcd1", "etcd2", "etcd3")
PREFIX = "records/"
QUOTA_METRIC = "etcd_server_quota_backend_bytes "


class Etcd(Stack):
    edit = Edit("settings.env", MEMBERS, old="100000000", new="200000000")
    crashed = ("etcd1",)
    drained = ("etcd2",)

    def services(self) -> dict[str, Service]:
        return dict.fromkeys(MEMBERS, Service())

    def check(self) -> None:
        # This reaches every member by the name that it advertises.
        command = ["etcdctl", "endpoint", "status", "--cluster", "--write-out=json"]
        statuses = [one["Status"] for one in json.loads(self.project.execute(self.project.first("etcd1"), *command))]
        leaders = {status.get("leader") for status in statuses}
        members = {status["header"]["member_id"] for status in statuses}
        expect_equal("the number of members", len(members), len(MEMBERS))
        expect_equal("the number of leaders", len(leaders), 1)
        expect_equal("leaders that are no members", leaders - members, set())

    def quota(self, member: Container) -> str:
        metrics = self.project.execute(member, "wget", "-qO-", "http://127.0.0.1:2379/metrics").splitlines()
        value = next(line.removeprefix(QUOTA_METRIC) for line in metrics if line.startswith(QUOTA_METRIC))
        return f"{float(value):.0f}"

    def settings(self) -> set[str]:
        return {self.quota(member) for member in self.project.containers()}

    def write(self, record: str) -> None:
        self.project.execute(self.project.first("etcd3"), "etcdctl", "put", PREFIX + record, record)

    def read(self) -> dict[str, list[str]]:
        # A serializable read is answered from the member's own copy.
        command = ["etcdctl", "get", "--prefix", PREFIX, "--print-value-only", "--consistency=s"]
        return {str(member): self.project.execute(member, *command).split() for member in self.project.containers()}
