"""The `dns-hosted` drill: one manager whose HTTPS proxy is a set of mocks of hosted DNS providers."""

import json
import time

from e2e.dns import proxy
from e2e.dns.drill import FOREIGN, add_zone, deploy, record, set_zone, until_state
from e2e.dns.mocks import DOMAIN, Cloudflare, Desec, Google, Mock, Ovh, Record, Route53
from e2e.harness.bed import BED, OUTSIDE, address, kill, self_signed, start, until
from e2e.harness.checks import exit_on_failure, expect, expect_equal, passed
from e2e.harness.cli import quorate, until_healthy

SHOP = f"shop.{DOMAIN}"
BLOG = f"blog.{DOMAIN}"
MARKER = f"_quorate.{SHOP}"
FIRST = "203.0.113.1"
SECOND = "203.0.113.2"
# Longer than the pause between two audits of a host on the operator's own server.
IDLE_SECONDS = 35


def until_published(mock: Mock, wanted: str) -> None:
    hosts = (SHOP, BLOG)
    until(f"the hosts to be at {wanted}", lambda: all(record(host).get("addresses") == [wanted] for host in hosts))
    for host in hosts:
        expect_equal(f"the addresses of {host}", mock.public.values(host, "A"), [wanted])
        expect_equal(f"the state of {host}", record(host)["state"], "published")


def take_over_and_move(provider: str, mock: Mock, credentials: str, proxied: bool = False) -> None:
    """Takes a host from another cluster, and moves it and a new one to another address."""
    mock.public.add(Record(SHOP, "A", FOREIGN, proxied))
    mock.public.add(Record(MARKER, "TXT", '"quorate-cluster=former"'))
    add_zone(DOMAIN, provider, credentials, "--records", FIRST, "--take-over", SHOP)
    until_published(mock, FIRST)
    set_zone("--records", SECOND, zone=DOMAIN)
    until_published(mock, SECOND)
    markers = mock.public.values(MARKER, "TXT")
    expect(len(markers) == 1 and "former" not in markers[0], f"the markers are {markers}")
    expect_equal("the trial record", mock.public.values(f"_acme-challenge.{DOMAIN}", "TXT"), [])
    expect_equal("the private zone", mock.private.records, {})
    behind_proxy = [one.name for one in mock.public.records.values() if one.proxied]
    expect_equal("the proxied records", behind_proxy, [SHOP] if proxied else [])
    passed(f"{provider}: a host is taken over and moved, and nothing is left behind")


def idle_and_throttled(mock: Mock) -> None:
    before = mock.requests
    time.sleep(IDLE_SECONDS)
    expect_equal("the requests of an idle zone", mock.requests - before, 0)
    mock.is_throttling = True
    deploy("late", [f"late.{DOMAIN}"])
    until_state(f"late.{DOMAIN}", "failed")
    mock.is_throttling = False
    until_state(f"late.{DOMAIN}", "published")
    passed("desec: an idle zone sends nothing, and a throttled change is completed later")


def main() -> None:
    cloudflare = Cloudflare()
    desec = Desec()
    google = Google()
    ovh = Ovh()
    route53 = Route53()
    mocks = {
        "api.cloudflare.com": cloudflare,
        "desec.io": desec,
        "dns.googleapis.com": google,
        "oauth2.googleapis.com": google,
        "eu.api.ovh.com": ovh,
        "route53.amazonaws.com": route53,
    }
    self_signed("providers", ",".join(f"DNS:{host}" for host in mocks))
    certificate = BED / "providers.pem"
    key = BED / "providers.key"
    url = proxy.start(OUTSIDE, mocks, certificate, key)
    kill("m1")
    direct = f"127.0.0.1,{address('m1')}"
    start("m1", environment={"HTTPS_PROXY": url, "NO_PROXY": direct, "SSL_CERT_FILE": str(certificate)})
    until_healthy()
    deploy("shop", [SHOP, BLOG])

    service_account = {
        "project_id": "shop",
        "client_email": f"dns@{DOMAIN}",
        "private_key": key.read_text(),
        "token_uri": "https://oauth2.googleapis.com/token",
    }
    ovh_keys = "".join(f"OVH_{name}=made-up\n" for name in ("APPLICATION_KEY", "APPLICATION_SECRET", "CONSUMER_KEY"))
    for provider, mock, credentials in [
        ("cloudflare", cloudflare, "CF_DNS_API_TOKEN=made-up"),
        ("gcloud", google, json.dumps(service_account)),
        ("ovh", ovh, f"OVH_ENDPOINT=ovh-eu\n{ovh_keys}"),
        ("route53", route53, "AWS_ACCESS_KEY_ID=made-up\nAWS_SECRET_ACCESS_KEY=made-up"),
    ]:
        take_over_and_move(provider, mock, credentials, proxied=mock is cloudflare)
        quorate("gateway", "dns", "rm", DOMAIN)
    take_over_and_move("desec", desec, "DESEC_TOKEN=made-up")
    idle_and_throttled(desec)


if __name__ == "__main__":
    with exit_on_failure():
        main()
