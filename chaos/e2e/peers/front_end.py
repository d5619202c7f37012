"""keepalived and HAProxy on every host, for the systems that have no floating address or gateway of their own."""

from functools import partial

from e2e.entry.site import holders
from e2e.harness.bed import BED, HOSTS, address, spawn
from e2e.harness.wait import Wait
from e2e.peers.endpoints import FAILURES
from e2e.peers.serving import fetch
from e2e.peers.systems import FLOATING, PORT, Orchestrator, eventually

# Tuned for a LAN: a connection that a replica does not accept soon goes to the next one.
HAPROXY = """
global
    maxconn 1000
defaults
    mode http
    timeout connect 250ms
    timeout check 1s
    timeout client 30s
    timeout server 30s
    retries 3
    retry-on all-retryable-errors
    option redispatch 1
listen site
    bind :80
    balance roundrobin
    option httpchk GET /
    default-server check inter 500ms fall 2 rise 2
{servers}
"""
# Tuned for a LAN too: the default interval is 1 s. The priorities, which set VRRP's skew time, are Quorate's.
KEEPALIVED = """
global_defs {{
    vrrp_version 3
    vrrp_priority -20
    max_auto_priority -1
}}
vrrp_instance site {{
    state BACKUP
    nopreempt
    interface eth0
    virtual_router_id 51
    priority {priority}
    advert_int 0.25
    garp_master_delay 1
    virtual_ipaddress {{
        {floating}
    }}
}}
"""
PRIORITIES = (249, 248, 240)

retry = Wait(90, tolerated=FAILURES).retry


def start_front_end(system: Orchestrator) -> None:
    """Balances over the replicas on the hosts' port PORT. The leader gets the address."""
    for host in HOSTS:
        retry(partial(fetch, address(host), PORT))
    servers = "\n".join(f"    server {host} {address(host)}:{PORT}" for host in HOSTS)
    (BED / "haproxy.cfg").write_text(HAPROXY.format(servers=servers))
    system.ready()
    followers = [host for host in HOSTS if host != system.leader]
    for host, priority in zip([system.leader, *followers], PRIORITIES, strict=True):
        spawn(host, f"{host}-haproxy", "/usr/sbin/haproxy", "-db", "-f", BED / "haproxy.cfg")
        retry(partial(fetch, address(host), 80))
        config = BED / f"{host}-keepalived.conf"
        config.write_text(KEEPALIVED.format(priority=priority, floating=FLOATING))
        options = ["--vrrp", "--dont-fork", "--log-console", "--no-syslog", f"--use-file={config}"]
        spawn(host, f"{host}-keepalived", "/usr/sbin/keepalived", *options)
        eventually("the leader to hold the address", lambda: holders(FLOATING) == [system.leader])
