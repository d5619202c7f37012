"""Mocks of hosted DNS providers: the calls that Quorate makes, with the quirks that have caused faults."""

import json
from dataclasses import dataclass, field
from itertools import count
from typing import Any
from xml.etree import ElementTree

DOMAIN = "example.test"

Reply = tuple[int, Any]


@dataclass(frozen=True)
class Request:
    method: str
    # The segments of the path.
    path: list[str]
    query: dict[str, str]
    body: str

    def json(self) -> Any:
        return json.loads(self.body)


@dataclass(frozen=True)
class Record:
    # Without a trailing dot.
    name: str
    kind: str
    value: str
    proxied: bool = False


class Zone:
    def __init__(self) -> None:
        self.records: dict[int, Record] = {}
        self.ids = count(1)

    def add(self, record: Record) -> int:
        number = next(self.ids)
        self.records[number] = record
        return number

    def select(self, name: str, kind: str) -> dict[int, Record]:
        wanted = (name.removesuffix("."), kind)
        return {number: one for number, one in self.records.copy().items() if (one.name, one.kind) == wanted}

    def values(self, name: str, kind: str) -> list[str]:
        return sorted(one.value for one in self.select(name, kind).values())

    def put(self, name: str, kind: str, values: list[str]) -> None:
        for number in self.select(name, kind):
            del self.records[number]
        for value in values:
            self.add(Record(name.removesuffix("."), kind, value))


def qualified(subdomain: str) -> str:
    return DOMAIN if subdomain in ("", "@") else f"{subdomain}.{DOMAIN}"


@dataclass
class Mock:
    public: Zone = field(default_factory=Zone)
    # A zone of the same name, at the providers that have private ones.
    private: Zone = field(default_factory=Zone)
    requests: int = 0
    is_throttling: bool = False

    def serve(self, request: Request) -> Reply:
        self.requests += 1
        return (429, {"detail": "Request was throttled."}) if self.is_throttling else self.respond(request)

    def respond(self, request: Request) -> Reply:
        raise NotImplementedError


class Cloudflare(Mock):
    """Each record has its own proxy setting."""

    def respond(self, request: Request) -> Reply:
        result: Any
        match request.method, request.path[2:]:
            case "GET", ["zones"]:
                result = [{"id": "zone", "name": DOMAIN}] if request.query["name"] == DOMAIN else []
            case "GET", ["zones", "zone", "dns_records"]:
                found = self.public.select(request.query["name"], request.query["type"])
                result = [
                    {"id": str(number), "type": one.kind, "content": one.value, "proxied": one.proxied}
                    for number, one in found.items()
                ]
            case "POST", ["zones", "zone", "dns_records"]:
                new = request.json()
                if new["content"] in self.public.values(new["name"], new["type"]):
                    return 400, {"success": False, "errors": [{"code": 81058, "message": "identical record"}]}
                result = {"id": str(self.public.add(Record(new["name"], new["type"], new["content"], new["proxied"])))}
            case "DELETE", ["zones", "zone", "dns_records", record_id]:
                del self.public.records[int(record_id)]
                result = {"id": record_id}
            case _:
                return 404, {}
        return 200, {"success": True, "errors": [], "result": result}


class Desec(Mock):
    def respond(self, request: Request) -> Reply:
        match request.method, request.path[2:]:
            case "GET", ["domains", domain] if domain == DOMAIN:
                return 200, {"name": DOMAIN}
            case "GET", ["domains", _, "rrsets", subdomain, kind]:
                return self.record_set(subdomain, kind)
            case "DELETE", ["domains", _, "rrsets", subdomain, kind]:
                self.public.put(qualified(subdomain), kind, [])
                return 204, ""
            case "POST" | "PUT", ["domains", _, "rrsets", *_]:
                new = request.json()
                self.public.put(qualified(new["subname"]), new["type"], new["records"])
                return self.record_set(new["subname"], new["type"])
        return 404, {}

    def record_set(self, subdomain: str, kind: str) -> Reply:
        name = qualified(subdomain)
        values = self.public.values(name, kind)
        names = {"domain": DOMAIN, "subname": subdomain, "name": f"{name}."}
        times = {"created": "2026-01-01T00:00:00Z", "touched": "2026-01-01T00:00:00Z"}
        return (200, {**names, **times, "type": kind, "ttl": 3600, "records": values}) if values else (404, {})


class Google(Mock):
    """The private zone is listed first, and the public one on the next page."""

    def respond(self, request: Request) -> Reply:
        if request.path == ["token"]:
            return 200, {"access_token": "made-up", "token_type": "Bearer", "expires_in": 3600}
        zones = {"private": self.private, "public": self.public}
        match request.method, request.path[4:]:
            case "GET", ["managedZones"]:
                is_last = request.query.get("pageToken") == "page+2="
                visibility = "public" if is_last else "private"
                listed = {"name": visibility, "dnsName": f"{DOMAIN}.", "visibility": visibility}
                return 200, {"managedZones": [listed], **({} if is_last else {"nextPageToken": "page+2="})}
            case "GET", ["managedZones", zone, "rrsets"]:
                name = request.query["name"]
                kind = request.query["type"]
                values = zones[zone].values(name, kind)
                return 200, {"rrsets": [{"name": name, "type": kind, "ttl": 30, "rrdatas": values}] if values else []}
            case "POST", ["managedZones", zone, "changes"]:
                for old in request.json().get("deletions", []):
                    zones[zone].put(old["name"], old["type"], [])
                for new in request.json().get("additions", []):
                    zones[zone].put(new["name"], new["type"], new["rrdatas"])
                return 200, {"status": "done"}
        return 404, {}


class Ovh(Mock):
    """It puts the text of a TXT record in quotes."""

    def respond(self, request: Request) -> Reply:
        match request.method, request.path[4:]:
            case ("GET", []) | ("POST", ["refresh"]):
                return 200, {}
            case "GET", ["record"]:
                return 200, list(self.public.select(qualified(request.query["subDomain"]), request.query["fieldType"]))
            case "POST", ["record"]:
                new = request.json()
                is_bare_text = new["fieldType"] == "TXT" and not new["target"].startswith('"')
                value = f'"{new["target"]}"' if is_bare_text else new["target"]
                return 200, {"id": self.public.add(Record(qualified(new["subDomain"]), new["fieldType"], value))}
            case "GET", ["record", number] if int(number) in self.public.records:
                record = self.public.records[int(number)]
                return 200, {"id": int(number), "fieldType": record.kind, "target": record.value}
            case "DELETE", ["record", number] if int(number) in self.public.records:
                del self.public.records[int(number)]
                return 200, None
        return 404, {}


def xml(tag: str, *content: str) -> str:
    return f"<{tag}>{''.join(content)}</{tag}>"


class Route53(Mock):
    """The private zone is listed first, and the public one on the next page."""

    def respond(self, request: Request) -> Reply:
        zones = {"ZPRIVATE": self.private, "ZPUBLIC": self.public}
        match request.method, request.path[1:]:
            case "GET", ["hostedzonesbyname"]:
                return 200, self.zone_page(is_last=request.query.get("hostedzoneid") == "ZPUBLIC")
            case "GET", ["hostedzone", zone, "rrset"]:
                return 200, self.record_page(zones[zone], request.query["name"], request.query["type"])
            case "POST", ["hostedzone", zone, "rrset"]:
                for change in ElementTree.fromstring(request.body).iterfind(".//{*}Change"):
                    values = [value.text or "" for value in change.iterfind(".//{*}Value")]
                    kept = [] if change.findtext("{*}Action") == "DELETE" else values
                    zones[zone].put(change.findtext(".//{*}Name", ""), change.findtext(".//{*}Type", ""), kept)
                return 200, xml("ChangeResourceRecordSetsResponse", xml("ChangeInfo", xml("Status", "PENDING")))
        return 404, ""

    def zone_page(self, is_last: bool) -> str:
        zone = xml(
            "HostedZone",
            xml("Id", "/hostedzone/ZPUBLIC" if is_last else "/hostedzone/ZPRIVATE"),
            xml("Name", f"{DOMAIN}."),
            xml("CallerReference", "mock"),
            xml("Config", xml("PrivateZone", json.dumps(not is_last))),
        )
        following = [] if is_last else [xml("NextDNSName", f"{DOMAIN}."), xml("NextHostedZoneId", "ZPUBLIC")]
        paging = [xml("IsTruncated", json.dumps(not is_last)), *following, xml("MaxItems", "1")]
        return xml("ListHostedZonesByNameResponse", xml("HostedZones", zone), *paging)

    def record_page(self, zone: Zone, name: str, kind: str) -> str:
        records = [xml("ResourceRecord", xml("Value", value)) for value in zone.values(name, kind)]
        fields = [xml("Name", name), xml("Type", kind), xml("TTL", "30"), xml("ResourceRecords", *records)]
        found = xml("ResourceRecordSets", xml("ResourceRecordSet", *fields) if records else "")
        return xml("ListResourceRecordSetsResponse", found, xml("IsTruncated", "false"), xml("MaxItems", "300"))
