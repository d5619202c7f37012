"""Uploads an image of this machine's engine to the bed's registry, so that no host has it. Layers stay uncompressed."""

import hashlib
import json
import ssl
import tarfile
import urllib.request

from e2e.harness.bed import BED, TIMEOUT, run
from e2e.harness.checks import Failure
from e2e.images.registry import BRIDGE, CERTIFICATE, PUSH_PORT

REGISTRY = f"{BRIDGE}:{PUSH_PORT}"
OCI = "application/vnd.oci.image"


def send(method: str, url: str, body: bytes, media_type: str = "application/octet-stream") -> str:
    """Returns the response's location."""
    tls = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=CERTIFICATE))
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}), tls)
    request = urllib.request.Request(url, body, {"Content-Type": media_type}, method=method)
    with direct.open(request, timeout=TIMEOUT) as response:
        return str(response.headers["Location"])


def upload(repository: str, blob: bytes, media_type: str) -> dict[str, object]:
    digest = f"sha256:{hashlib.sha256(blob).hexdigest()}"
    location = send("POST", f"{repository}/blobs/uploads/", b"")
    send("PUT", f"{location}&digest={digest}", blob)
    return {"mediaType": media_type, "size": len(blob), "digest": digest}


def read(archive: tarfile.TarFile, name: str) -> bytes:
    file = archive.extractfile(name)
    if not file:
        raise Failure(f"{name} is not a file of the image's archive")
    return file.read()


def publish(image: str) -> None:
    """PREFIX/NAME:TAG becomes REGISTRY/NAME:TAG."""
    name, tag = image.split("/")[1].split(":")
    repository = f"https://{REGISTRY}/v2/{name}"
    file = BED / f"{name}.tar"
    run("docker", "save", "--output", file, image)
    with tarfile.open(file) as archive:
        [parts] = json.loads(read(archive, "manifest.json"))
        config = upload(repository, read(archive, parts["Config"]), f"{OCI}.config.v1+json")
        layers = [upload(repository, read(archive, layer), f"{OCI}.layer.v1.tar") for layer in parts["Layers"]]
    file.unlink()
    media_type = f"{OCI}.manifest.v1+json"
    manifest = {"schemaVersion": 2, "mediaType": media_type, "config": config, "layers": layers}
    send("PUT", f"{repository}/manifests/{tag}", json.dumps(manifest).encode(), media_type)
