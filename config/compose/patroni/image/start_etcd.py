"""Starts one of the etcd members that the arguments name. One without data first joins the others."""

import json
import os
import socket
import subprocess
import sys
import time
from contextlib import suppress
from urllib.parse import urlsplit
from urllib.request import urlopen

NAMES = sys.argv[1:]
NAME = socket.gethostname()
PEERS = [name for name in NAMES if name != NAME]
URL = f"http://{NAME}:2380"
# Open only while a member has no data.
EMPTY_PORT = 2381


def join(peer: str) -> list[str]:
    """Takes one step into the peer's cluster. Returns the URLs of its members once it expects this one."""
    with urlopen(f"http://{peer}:2380/members", timeout=3) as response:
        members = {member["peerURLs"][0]: member for member in json.load(response)}
    if URL not in members:
        change = ["add", NAME, f"--peer-urls={URL}"]
    elif members[URL].get("clientURLs"):
        # It has run before. A member that has forgotten its votes and its log needs a new ID.
        change = ["remove", f"{members[URL]['id']:x}"]
    else:
        return list(members)
    subprocess.run(["etcdctl", f"--endpoints={peer}:2379", "member", *change], check=False)
    return []


def is_empty(peer: str) -> bool:
    with suppress(OSError), socket.create_connection((peer, EMPTY_PORT), timeout=3):
        return True
    return False


def find_cluster() -> tuple[str, list[str]]:
    with socket.create_server(("", EMPTY_PORT)) as listener:
        listener.setblocking(False)
        while True:
            for peer in PEERS:
                with suppress(OSError):
                    if urls := join(peer):
                        return "existing", urls
            # A silent peer may have the data, so only an answer from each allows a new cluster.
            if NAMES[0] == NAME and all(is_empty(peer) for peer in PEERS):
                return "new", [URL]
            with suppress(OSError):
                while True:
                    listener.accept()[0].close()
            time.sleep(1)


flags = {
    "name": NAME,
    "data-dir": "/data",
    "listen-peer-urls": "http://0.0.0.0:2380",
    "listen-client-urls": "http://0.0.0.0:2379",
    "initial-advertise-peer-urls": URL,
    "advertise-client-urls": f"http://{NAME}:2379",
    "auto-compaction-retention": "1h",
}
if not os.path.exists("/data/member/wal"):
    print(f"{NAME} has no data, and waits for {' and '.join(PEERS)}", flush=True)
    flags["initial-cluster-state"], member_urls = find_cluster()
    flags["initial-cluster"] = ",".join(f"{urlsplit(url).hostname}={url}" for url in member_urls)
os.execvp("etcd", ["etcd", *(f"--{flag}={value}" for flag, value in flags.items())])
