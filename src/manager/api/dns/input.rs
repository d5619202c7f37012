//! Validates a request to set a zone, and merges it with the stored settings.

use std::collections::BTreeSet;

use quorate_dns::Provider;
use quorate_model::{Invalid, Name, options::format::canonical};
use quorate_state::{dns, pb::DnsZone};
use quorate_wire::{api::SetDnsZoneRequest, common::Format};

const MAX_CREDENTIALS_BYTES: usize = 16 << 10;
const MAX_TTL_SECONDS: u32 = 86_400;
const MAX_FIXED_ADDRESSES: usize = 16;
/// Of namespaces or hosts.
const MAX_ENTRIES: usize = 256;

#[derive(Debug)]
pub(super) struct Input {
    /// New credentials are not in it yet.
    pub(super) zone: DnsZone,
    pub(super) take_over: Vec<String>,
}

pub(super) fn domain(path: &str, text: &str) -> Result<String, Invalid> {
    let name = canonical(Format::RouteHost, text).ok().filter(|name| !name.is_empty() && !name.contains('*'));
    name.ok_or_else(|| Invalid::new(path, "must be a domain in ASCII, such as example.com"))
}

/// Whether a request does nothing but take something from the cluster.
pub(super) fn only_withdraws(request: &SetDnsZoneRequest) -> bool {
    let ends_records = request.records.trim().eq_ignore_ascii_case("none");
    let withdraws = ends_records || !request.revoke.is_empty() || !request.exclude.is_empty();
    let keeps_access = request.credentials.is_empty() && request.parent_zone.is_empty();
    let adds_nothing = request.grant.is_empty() && request.take_over.is_empty();
    let keeps_records = request.ttl_seconds == 0 && (ends_records || request.records.is_empty());
    withdraws && keeps_access && adds_nothing && keeps_records
}

pub(super) fn accept(
    name: &str,
    request: &SetDnsZoneRequest,
    old: Option<&DnsZone>,
) -> Result<Input, Invalid> {
    let new = || DnsZone { name: name.to_owned(), origin: name.to_owned(), ..DnsZone::default() };
    let mut zone = old.cloned().unwrap_or_else(new);
    set_provider(&mut zone, request)?;
    set_records(&mut zone, &request.records).map_err(|why| Invalid::new("records", why))?;
    match request.ttl_seconds {
        0 => {}
        1..=MAX_TTL_SECONDS => zone.ttl_seconds = request.ttl_seconds,
        _ => return Err(Invalid::new("ttl_seconds", "must be at most a day")),
    }
    if !request.parent_zone.is_empty() {
        zone.origin = domain("parent_zone", &request.parent_zone)?;
        if !dns::is_within(name, &zone.origin) {
            return Err(Invalid::new("parent_zone", format!("{name} is not within {}", zone.origin)));
        }
    }
    if old.is_none() && request.grant.is_empty() {
        return Err(Invalid::new("grant", "a new zone needs a namespace that may use it, such as default"));
    }
    let granted = namespaces("grant", &request.grant)?;
    edit("grant", &mut zone.namespaces, granted, &namespaces("revoke", &request.revoke)?)?;
    let take_over = hosts("take_over", &request.take_over, name)?;
    edit("exclude", &mut zone.excluded_hosts, hosts("exclude", &request.exclude, name)?, &take_over)?;
    Ok(Input { zone, take_over: take_over.into_iter().collect() })
}

fn set_provider(zone: &mut DnsZone, request: &SetDnsZoneRequest) -> Result<(), Invalid> {
    let name = if request.provider.is_empty() { &zone.provider } else { &request.provider };
    let provider = Provider::named(name).map_err(|error| Invalid::new("provider", error.to_string()))?;
    if request.credentials.len() > MAX_CREDENTIALS_BYTES {
        return Err(Invalid::new("credentials", "must be at most 16 KiB"));
    }
    if provider.name != zone.provider {
        if request.credentials.is_empty() {
            return Err(Invalid::new("credentials", "are required for a new zone or provider"));
        }
        zone.provider = provider.name.to_owned();
        zone.ttl_seconds = provider.default_ttl;
    }
    Ok(())
}

fn set_records(zone: &mut DnsZone, text: &str) -> Result<(), String> {
    let text = text.trim().to_ascii_lowercase();
    let addresses = match text.as_str() {
        "" => return Ok(()),
        "gateways" | "none" => BTreeSet::new(),
        list => dns::parse_addresses(list)
            .map_err(|_| "must be gateways, none, or IP addresses separated by commas")?,
    };
    if addresses.len() > MAX_FIXED_ADDRESSES {
        return Err(format!("too many addresses: at most {MAX_FIXED_ADDRESSES}"));
    }
    zone.certificates_only = text == "none";
    zone.fixed_addresses = addresses.iter().map(ToString::to_string).collect();
    Ok(())
}

fn namespaces(path: &str, texts: &[String]) -> Result<BTreeSet<String>, Invalid> {
    texts.iter().map(|text| Name::parse(path, text.trim()).map(|name| name.to_string())).collect()
}

fn hosts(path: &str, texts: &[String], zone: &str) -> Result<BTreeSet<String>, Invalid> {
    let parse = |text: &String| {
        let host = canonical(Format::RouteHost, text).ok().filter(|host| dns::is_within(host, zone));
        host.ok_or_else(|| Invalid::new(path, format!("must be hosts in the zone, such as shop.{zone}")))
    };
    texts.iter().map(parse).collect()
}

fn edit(
    path: &str,
    list: &mut Vec<String>,
    mut added: BTreeSet<String>,
    removed: &BTreeSet<String>,
) -> Result<(), Invalid> {
    if let Some(both) = added.intersection(removed).next() {
        return Err(Invalid::new(
            path,
            format!("the request also asks for the opposite for {both}: choose one"),
        ));
    }
    added.extend(list.drain(..).filter(|old| !removed.contains(old)));
    if added.len() > MAX_ENTRIES {
        return Err(Invalid::new(path, format!("too many entries: {}, at most {MAX_ENTRIES}", added.len())));
    }
    list.extend(added);
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn set(old: Option<&DnsZone>, request: Value) -> Result<DnsZone, Invalid> {
        let name = domain("name", " Example.Test. ")?;
        accept(&name, &serde_json::from_value(request).unwrap(), old).map(|input| input.zone)
    }

    fn stored() -> DnsZone {
        let request = json!({"provider": "Cloudflare", "credentials": "x", "grant": ["b", " a"], "exclude": ["W.example.test."]});
        set(None, request).unwrap()
    }

    #[test]
    fn a_change_keeps_what_it_does_not_name() {
        let old = stored();
        assert_eq!(old.excluded_hosts, ["w.example.test"]);
        let new = set(Some(&old), json!({"grant": ["c"], "revoke": ["a"], "takeOver": ["w.example.test"]}))
            .unwrap();
        assert_eq!(
            new,
            DnsZone { namespaces: vec!["b".into(), "c".into()], excluded_hosts: Vec::new(), ..old }
        );
    }

    #[test]
    fn bad_settings_name_their_field() {
        for (request, field) in [
            (json!({"provider": "bind"}), "provider"),
            (json!({"provider": "route53"}), "credentials"),
            (json!({"records": "0.0.0.0"}), "records"),
            (json!({"records": ","}), "records"),
            (json!({"ttlSeconds": 86_401}), "ttl_seconds"),
            (json!({"parentZone": "ample.test"}), "parent_zone"),
            (json!({"grant": ["a"], "revoke": ["a"]}), "grant"),
            (json!({"exclude": ["other.test"]}), "exclude"),
        ] {
            assert_eq!(set(Some(&stored()), request).unwrap_err().path, field);
        }
    }
}
