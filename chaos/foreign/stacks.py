"""Operates a stack with one call for each operation."""

from google.protobuf.duration_pb2 import Duration
from quorate.api.v1 import stack_operation_pb2 as operations
from quorate.api.v1 import stack_pb2, stack_pb2_grpc, stack_status_pb2, task_pb2

from api import Manager, get, refused, spec, until
from harness import claim, same

STACK = "shop"
WAIT = Duration(seconds=60)
TIMEOUT = 90


class Stack:
    """The jobs `shop-db` and `shop-web`."""

    def __init__(self, manager: Manager) -> None:
        self.manager = manager
        self.calls = stack_pb2_grpc.StackServiceStub(manager.channel)

    def deploy(self, replicas: int) -> None:
        wanted = stack_pb2.StackSpec(name=STACK, jobs=[spec("shop-db"), spec("shop-web", replicas)])
        self.calls.ApplyStack(stack_pb2.ApplyStackRequest(spec=wanted), timeout=TIMEOUT)
        self.wait_until_healthy()

    def health(self) -> int:
        return int(self.calls.GetStack(stack_status_pb2.GetStackRequest(name=STACK), timeout=TIMEOUT).stack.health)

    def wait_until_healthy(self) -> None:
        until("a healthy stack", TIMEOUT, lambda: self.health() == stack_status_pb2.STACK_HEALTH_HEALTHY)

    def running_tasks(self) -> int:
        requests = [task_pb2.ListTasksRequest(namespace="default", job=job) for job in ("shop-db", "shop-web")]
        tasks = [task for request in requests for task in self.manager.tasks.ListTasks(request, timeout=TIMEOUT).tasks]
        return sum(task.state == task_pb2.TASK_STATE_RUNNING for task in tasks)


def expect_success(operation: operations.StackOperation) -> None:
    same(operation.state, operations.STACK_OPERATION_STATE_SUCCEEDED, f"the state of {operation}")


def check(manager: Manager) -> None:
    stack = Stack(manager)
    calls = stack.calls
    with claim("a stack is deployed and updated"):
        stack.deploy(1)
        stack.deploy(3)
        same(stack.running_tasks(), 4, "the number of running tasks")
    with claim("one call stops a stack"):
        expect_success(calls.StopStack(operations.StopStackRequest(name=STACK, wait=WAIT), timeout=TIMEOUT).operation)
        same(stack.running_tasks(), 0, "the number of running tasks")
        same(stack.health(), stack_status_pb2.STACK_HEALTH_STOPPED, "the health")
    with claim("one call starts a stack"):
        expect_success(calls.StartStack(operations.StartStackRequest(name=STACK, wait=WAIT), timeout=TIMEOUT).operation)
        same(stack.running_tasks(), 4, "the number of running tasks")
    with claim("one call rolls a stack back"):
        rolled_back = calls.RollbackStack(stack_pb2.RollbackStackRequest(name=STACK), timeout=TIMEOUT)
        same(rolled_back.restored, 1, "the restored revision")
        stack.wait_until_healthy()
        same(stack.running_tasks(), 2, "the number of running tasks")
    with claim("one call removes a stack"):
        removed = calls.RemoveStack(operations.RemoveStackRequest(name=STACK, wait=WAIT), timeout=TIMEOUT)
        expect_success(removed.operation)
        same(refused(stack.health).reason, "RESOURCE_NOT_FOUND", "the reason")
        same(refused(lambda: manager.jobs.GetJob(get("shop-db"))).reason, "JOB_NOT_FOUND", "the reason")
