"""The life of a project. After every step the application must be whole and have all earlier records."""

import time
from collections import Counter
from collections.abc import Callable
from functools import partial

from e2e.harness.checks import Failure, expect, expect_equal
from e2e.stacks.checks import eventually
from e2e.stacks.engine import Container
from e2e.stacks.project import Project
from e2e.stacks.stack import Stack


class Life:
    def __init__(self, project: Project, stack: Stack) -> None:
        self.project = project
        self.stack = stack
        self.services = stack.services()
        self.replicas = {name: service.replicas for name, service in self.services.items()}
        self.setting = stack.edit.old
        self.records: list[str] = []

    def run(self) -> None:
        self.step("first-up", self.first_up)
        self.step("edit", self.edit)
        for name, crash in self.stack.crashes():
            self.step(name, crash)
        self.step("update", self.update)
        if scaling := self.stack.scaling:
            for count in scaling.counts:
                self.step(f"scale-to-{count}", partial(self.scale, scaling.service, count))
        if self.project.can_drain:
            for service in self.stack.drained:
                self.step(f"drain-{service}", partial(self.drain, service))
        self.step("down-up", self.down_and_up)

    def step(self, name: str, action: Callable[[], None]) -> None:
        started = time.monotonic()
        try:
            action()
            self.check_and_write(name)
        except Failure as failure:
            raise Failure(f"{name}: {failure}") from failure
        print(f"  ✓ {name} ({time.monotonic() - started:.0f} s)", flush=True)

    def check_and_write(self, record: str) -> None:
        eventually(self.check_application)
        eventually(self.check_records)
        self.stack.write(record)
        self.records.append(record)
        eventually(self.check_records)

    def check_application(self) -> None:
        running = Counter(container.service for container in self.project.containers())
        expect_equal("the running replicas", dict(running), self.replicas)
        self.stack.check()
        expect_equal(f"the value from {self.stack.edit.file}", self.stack.settings(), {self.setting})

    def check_records(self) -> None:
        for place, records in self.stack.read().items():
            expect_equal(f"the records in {place}", sorted(records), sorted(self.records))

    def expect_undisturbed(self, containers: list[Container]) -> None:
        running = self.project.containers()
        stopped = [str(container) for container in containers if container not in running]
        expect(not stopped, f"{', '.join(stopped)} should have kept running")

    def first_up(self) -> None:
        self.project.up()
        eventually(self.stack.set_up)

    def edit(self) -> None:
        edit = self.stack.edit
        others = [one for one in self.project.containers() if one.service not in edit.services]
        file = self.project.directory / edit.file
        file.write_text(file.read_text().replace(edit.old, edit.new))
        self.setting = edit.new
        self.project.apply_edit(edit.services)
        self.expect_undisturbed(others)

    def update(self) -> None:
        others = [one for one in self.project.containers() if not self.services[one.service].is_updated]
        self.project.set_variable("REVISION", "2")
        self.project.up()
        self.expect_undisturbed(others)
        for container in self.project.containers():
            if self.services[container.service].is_updated:
                revision = self.project.execute(container, "sh", "-c", "echo $REVISION").strip()
                expect_equal(f"REVISION in {container}", revision, "2")

    def scale(self, service: str, count: int) -> None:
        others = [one for one in self.project.containers() if one.service != service]
        self.project.set_variable("REPLICAS", str(count))
        self.replicas[service] = count
        self.project.up()
        self.expect_undisturbed(others)

    def drain(self, service: str) -> None:
        host = self.project.first(service).host
        with_data = [one for one in self.project.containers() if self.services[one.service].has_data]
        blocked = [one for one in with_data if one.host == host]
        with self.project.drained(host, blocked):
            self.check_and_write(f"draining-{service}")
            remaining = [one for one in self.project.containers() if one.host == host]
            expect_equal(f"the containers on {host}", remaining, blocked)
        self.expect_undisturbed(with_data)

    def down_and_up(self) -> None:
        self.project.down()
        eventually(lambda: expect_equal("the containers after down", self.project.containers(), []))
        self.project.up()
        starts_empty = self.stack.relies_on_image_volume and not self.project.keeps_image_volumes
        if starts_empty:
            eventually(self.stack.set_up)
            for record in self.records:
                self.stack.write(record)
