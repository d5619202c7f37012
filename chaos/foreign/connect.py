"""Checks with connect-python on its default settings: binary protobuf, compressed with gzip."""

from connectrpc.code import Code
from connectrpc.errors import ConnectError
from google.rpc.error_details_pb2 import ErrorInfo
from quorate.api.v1 import job_pb2, watch_pb2
from quorate.api.v1.job_connect import JobServiceClientSync
from quorate.api.v1.watch_connect import WatchServiceClientSync

from api import get, spec
from harness import claim, same

JOB = "connect"
TIMEOUT_MS = 20_000


def reasons(error: ConnectError) -> list[str]:
    """The reasons in the error's ErrorInfo details."""
    info = ErrorInfo()
    return [info.reason for detail in error.details if detail.Unpack(info)]


def check_unary(jobs: JobServiceClientSync) -> None:
    with claim("connect-python: a job is created and read back"):
        applied = jobs.apply_job(job_pb2.ApplyJobRequest(spec=spec(JOB, 2)))
        same(applied.created, True, "created")
        job = jobs.get_job(get(JOB)).job
        same((job.etag, job.spec.service.replicas), (applied.job.etag, 2), "the job")
    with claim("connect-python: an error has its code and reason"):
        try:
            jobs.get_job(get("missing"))
        except ConnectError as error:
            same((error.code, reasons(error)), (Code.NOT_FOUND, ["JOB_NOT_FOUND"]), "the error")
        else:
            raise AssertionError("a missing job was found")


def check_stream(jobs: JobServiceClientSync, watches: WatchServiceClientSync) -> None:
    with claim("connect-python: a watch streams the job, then a later change"):
        request = watch_pb2.WatchRequest(kinds=[watch_pb2.OBJECT_KIND_JOB], job=JOB)
        stream = watches.watch(request, timeout_ms=TIMEOUT_MS)
        changes = (change for message in stream for change in message.changes)
        first = next(changes)
        same((first.kind, first.job.name), (watch_pb2.CHANGE_KIND_PRESENT, JOB), "the first change")
        jobs.scale_job(job_pb2.ScaleJobRequest(name=JOB, replicas=1))
        scaled = next(change for change in changes if change.job.counts.desired == 1)
        same(scaled.kind, watch_pb2.CHANGE_KIND_UPDATED, "the kind of change")
    with claim("connect-python: an invalid watch ends with its error"):
        try:
            next(watches.watch(watch_pb2.WatchRequest(selector="=="), timeout_ms=TIMEOUT_MS))
        except ConnectError as error:
            same(error.code, Code.INVALID_ARGUMENT, "the code")
        else:
            raise AssertionError("an invalid selector was accepted")


def check(address: str) -> None:
    """Runs every check against the manager at `address`."""
    url = f"http://{address}"
    with JobServiceClientSync(url) as jobs, WatchServiceClientSync(url) as watches:
        check_unary(jobs)
        check_stream(jobs, watches)
