"""Submits a batch job exactly once, even if the leader fails meanwhile. See docs/guides/programs.md.

QUORATE_TLS_CA names the cluster's CA file, and QUORATE_TOKEN holds an access token. Without a CA file, the connection
is plaintext and no token is sent.
"""

import argparse
import os
import sys
import time
import uuid
from pathlib import Path

import grpc
from quorate.api.v1 import job_pb2, job_pb2_grpc

# After these errors the write may or may not have happened. A proxy reports a broken connection as any of them.
RETRYABLE = {"UNAVAILABLE", "DEADLINE_EXCEEDED", "CANCELLED", "INTERNAL"}
RETRY_SECONDS = 60
PAUSE_SECONDS = 0.5


def open_channel(address: str) -> grpc.Channel:
    options = [
        ("grpc.service_config", Path(__file__).with_name("service_config.json").read_text()),
        # Every manager's certificate has this name, so it need not name the load balancer.
        ("grpc.default_authority", "manager.quorate.internal"),
    ]
    ca_file = os.environ.get("QUORATE_TLS_CA")
    if not ca_file:
        return grpc.insecure_channel(address, options)
    credentials = grpc.ssl_channel_credentials(Path(ca_file).read_bytes())
    if token := os.environ.get("QUORATE_TOKEN", "").strip():
        credentials = grpc.composite_channel_credentials(credentials, grpc.access_token_call_credentials(token))
    return grpc.secure_channel(address, credentials, options)


def submit(channel: grpc.Channel, spec: job_pb2.JobSpec) -> job_pb2.ApplyJobResponse:
    # Every attempt has the same request ID. The etag "0" refuses to replace an existing job.
    request = job_pb2.ApplyJobRequest(spec=spec, etag="0", request_id=str(uuid.uuid4()))
    deadline = time.monotonic() + RETRY_SECONDS
    while True:
        try:
            return job_pb2_grpc.JobServiceStub(channel).ApplyJob(request)
        except grpc.RpcError as error:
            if error.code().name not in RETRYABLE or time.monotonic() > deadline:
                raise
            print(f"retrying after {error.code().name}", file=sys.stderr)
            time.sleep(PAUSE_SECONDS)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("address", help="HOST:PORT of the load balancer")
    parser.add_argument("name", help="name of the job")
    parser.add_argument("image", help="container image")
    parser.add_argument("command", nargs=argparse.REMAINDER, help="command and arguments [default: the image's]")
    args = parser.parse_args()

    container = {"image": args.image, "command": args.command}
    spec = job_pb2.JobSpec(name=args.name, batch={"completions": 1}, containers={"main": container})
    with open_channel(args.address) as channel:
        try:
            response = submit(channel, spec)
        except grpc.RpcError as error:
            sys.exit(f"{error.code().name}: {error.details()}")
    print(f"created {response.job.name}")


if __name__ == "__main__":
    main()
