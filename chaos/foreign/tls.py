"""A write, a read and a watch with grpcio over TLS: tls.py ADDRESS JOB. Started by tls.sh."""

import os
import sys
import tempfile
from pathlib import Path

import grpc

from harness import same
from main import generate


def check(address: str, job: str) -> None:
    """Runs once the API's modules are generated."""
    from quorate.api.v1 import job_pb2, job_pb2_grpc, watch_pb2, watch_pb2_grpc

    from api import DEADLINE, get, refused, spec

    tls = grpc.ssl_channel_credentials(Path(os.environ["QUORATE_TLS_CA"]).read_bytes())
    token = grpc.access_token_call_credentials(os.environ["QUORATE_TOKEN"])
    with grpc.secure_channel(address, grpc.composite_channel_credentials(tls, token)) as channel:
        jobs = job_pb2_grpc.JobServiceStub(channel)
        request = watch_pb2.WatchRequest(kinds=[watch_pb2.OBJECT_KIND_JOB], job=job)
        stream = watch_pb2_grpc.WatchServiceStub(channel).Watch(request, timeout=3 * DEADLINE)
        next(message for message in stream if message.bookmark)
        applied = jobs.ApplyJob(job_pb2.ApplyJobRequest(spec=spec(job, 0)), timeout=DEADLINE)
        same(applied.created, True, "created")
        same(jobs.GetJob(get(job), timeout=DEADLINE).job.name, job, "the job")
        change = next(change for message in stream for change in message.changes)
        same((change.kind, change.job.name), (watch_pb2.CHANGE_KIND_CREATED, job), "the change")
    with grpc.secure_channel(address, tls) as channel:
        anonymous = job_pb2_grpc.JobServiceStub(channel)
        failure = refused(lambda: anonymous.GetJob(get(job), timeout=DEADLINE))
        same(failure.code, grpc.StatusCode.UNAUTHENTICATED, "the code without a token")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as out:
        generate(Path(__file__).resolve().parents[2], out)
        check(*sys.argv[1:])
    print("passed")
