"""Two RabbitMQ brokers in one cluster. A record is a persistent message in each of three queues."""

import json
from base64 import b64encode
from typing import Any

from e2e.harness.checks import expect, expect_equal
from e2e.stacks.checks import request
from e2e.stacks.stack import Edit, Service, Stack

# The published ports of the management API.
BROKERS = {"rabbit1": 18671, "rabbit2": 18672}
HEADERS = {"Authorization": f"Basic {b64encode(b'drill:drill').decode()}", "Content-Type": "application/json"}
# The broker that declares each queue, and its type. A classic queue is stored only on that broker.
QUEUES = {"on-rabbit1": ("rabbit1", "classic"), "on-rabbit2": ("rabbit2", "classic"), "on-both": ("rabbit1", "quorum")}
PERSISTENT = {"delivery_mode": 2}
PEEK = {"count": 100, "ackmode": "ack_requeue_true", "encoding": "auto"}


class RabbitMq(Stack):
    edit = Edit("rabbitmq.conf", tuple(BROKERS), old="first-edition", new="second-edition")
    crashed = ("rabbit1",)
    drained = ("rabbit2",)

    def services(self) -> dict[str, Service]:
        return dict.fromkeys(BROKERS, Service())

    def call(self, broker: str, method: str, path: str, body: object = None) -> Any:
        address = self.project.addresses(BROKERS[broker])[0]
        response = request(address, f"/api/{path}", method, None if body is None else json.dumps(body), HEADERS)
        return response.json() if response.text else None

    def set_up(self) -> None:
        self.check()
        for queue, (broker, kind) in QUEUES.items():
            self.call(broker, "PUT", f"queues/%2F/{queue}", {"durable": True, "arguments": {"x-queue-type": kind}})

    def check(self) -> None:
        all_running = {f"rabbit@{broker}": True for broker in BROKERS}
        for broker in BROKERS:
            nodes = self.call(broker, "GET", "nodes")
            expect_equal(f"the cluster of {broker}", {node["name"]: node["running"] for node in nodes}, all_running)
            expect(not any(node.get("partitions") for node in nodes), f"{broker} reports a partition")

    def settings(self) -> set[str]:
        return {self.call(broker, "GET", "overview")["product_version"] for broker in BROKERS}

    def write(self, record: str) -> None:
        for queue in QUEUES:
            message = {"routing_key": queue, "payload": record, "payload_encoding": "string", "properties": PERSISTENT}
            confirmation = self.call("rabbit2", "POST", "exchanges/%2F/amq.default/publish", message)
            expect(confirmation["routed"], f"the queue {queue} did not take a message")

    def peek(self, broker: str, queue: str) -> list[str]:
        return [message["payload"] for message in self.call(broker, "POST", f"queues/%2F/{queue}/get", PEEK)]

    def read(self) -> dict[str, list[str]]:
        return {f"{queue} through {broker}": self.peek(broker, queue) for broker in BROKERS for queue in QUEUES}
