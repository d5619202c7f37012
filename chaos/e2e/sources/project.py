"""The files of the drill's application, which shows over HTTP what it was deployed with."""

IMAGE = "quorate-test/busybox:1"

WEB = """\
volumes:
  data:
services:
  web:
    {image}
    command: [httpd, -f, -p, "8080", -h, /site]
    stop_signal: SIGKILL
    ports: [{{target: 8080, published: "{port}", mode: ingress}}]
    volumes: [{volumes}]
    deploy: {{replicas: {replicas}, update_config: {{monitor: 1s}}}}
    healthcheck: {{test: [CMD, wget, -qO-, "http://127.0.0.1:8080/version"], interval: 1s, retries: 10}}
"""

# Continues WEB.
WITH_SECRETS = """\
    env_file: secrets.env
    environment: {SALT: "${SALT}"}
    secrets: [api-key]
secrets:
  api-key: {file: ./api-key.txt}
"""

WORKER = """\
  {name}:
    image: {image}
    pull_policy: never
    command: [sleep, "3600"]
    stop_signal: SIGKILL
    deploy: {{update_config: {{monitor: 1s}}}}
    healthcheck: {{test: [CMD, "{check}"], interval: 1s, retries: 2}}
"""

PAGES = {
    "built": "cat /built",
    "secrets": 'echo "$PASSWORD $SALT $(cat /run/secrets/api-key)"',
    # The start time of the first process, which differs in a replaced or restarted container.
    "instance": "cut -d ' ' -f 22 /proc/1/stat",
    "replica": 'echo "$(hostname)/$(cut -d " " -f 22 /proc/1/stat) $(cat /built) $(cat /site/version) $PASSWORD"',
    "note": '[ -z "$QUERY_STRING" ] || echo "$QUERY_STRING" >/data/note; cat /data/note',
}


def worker(name: str = "worker", *, is_healthy: bool = True) -> str:
    return WORKER.format(name=name, image=IMAGE, check="true" if is_healthy else "false")


def files(port: int, version: str, tail: str, *, is_built: bool, replicas: int = 1) -> dict[str, str]:
    """`tail` is appended to the Compose file, which ends inside the service `web`."""
    image = "build: ./app" if is_built else f"image: {IMAGE}\n    pull_policy: never"
    # A volume would keep all replicas on one node.
    volumes = '"./site:/site:ro"' + (', "data:/data"' if replicas == 1 else "")
    header = "#!/bin/sh\nprintf 'Content-Type: text/plain\\r\\n\\r\\n'\n"
    return {
        "compose.yaml": WEB.format(port=port, image=image, volumes=volumes, replicas=replicas) + tail,
        "app/Dockerfile": f"FROM {IMAGE}\nCOPY built /built\nLABEL {image_label(port)}\n",
        "app/built": version,
        "site/version": version,
        **{f"site/cgi-bin/{name}": f"{header}{script}\n" for name, script in PAGES.items()},
    }


def image_label(port: int) -> str:
    """Marks the images of one application, so that they can be removed."""
    return f"quorate-test.sources={port}"


def secret_files(password: str, salt: str, api_key: str) -> dict[str, str]:
    """The plaintext of the files that WITH_SECRETS needs."""
    return {"secrets.env": f"PASSWORD={password}\n", ".env": f"SALT={salt}\n", "api-key.txt": api_key}
