//! DNS zones and records.

use quorate_base::Timestamp;
use quorate_wire::api::{DnsRecord, DnsZone, GetDnsResponse};

use super::table::{Align, Column, Keep, Layout, column, draw};
use super::words::{or_none, printable};

const NO_ZONES: &str = "no DNS zones; an admin adds one with quorate gateway dns set";

const ZONE_COLUMNS: &[Column<DnsZone>] = &[
    column("zone", "ZONE", Align::Left, Keep::Always, |one, _| one.name.as_str().into()),
    column("provider", "PROVIDER", Align::Left, Keep::Until(2), |one, _| one.provider.as_str().into()),
    column("records", "RECORDS", Align::Left, Keep::Always, |one, _| one.records.as_str().into()),
    column("ttl", "TTL", Align::Right, Keep::Until(1), |one, _| format!("{}s", one.ttl_seconds).into()),
    column("namespaces", "NAMESPACES", Align::Left, Keep::Shorten(20), |one, _| {
        or_none(&one.namespaces.join(", ")).into()
    }),
];

const RECORD_COLUMNS: &[Column<DnsRecord>] = &[
    column("host", "HOST", Align::Left, Keep::Always, |one, _| one.host.as_str().into()),
    column("namespace", "NAMESPACE", Align::Left, Keep::Until(1), |one, _| or_none(&one.namespace).into()),
    column("state", "STATE", Align::Left, Keep::Always, |one, _| one.state.as_str().into()),
    column("addresses", "ADDRESSES", Align::Left, Keep::Shorten(20), |one, _| {
        or_none(&one.addresses.join(", ")).into()
    }),
];

pub(crate) fn zones(all: &[DnsZone], layout: &Layout, now: Timestamp) -> Result<String, String> {
    if all.is_empty() { Ok(NO_ZONES.to_owned()) } else { draw(ZONE_COLUMNS, all, layout, now) }
}

/// The table, and below it each problem in full.
pub(crate) fn records(found: &GetDnsResponse, layout: &Layout, now: Timestamp) -> Result<String, String> {
    let mut parts = vec![match found.records.as_slice() {
        [] if found.zones.is_empty() => NO_ZONES.to_owned(),
        [] => "no route has a host in a DNS zone".to_owned(),
        all => draw(RECORD_COLUMNS, all, layout, now)?,
    }];
    let problems = found.records.iter().filter(|one| !one.message.is_empty());
    parts.extend(problems.map(problem));
    parts.extend(found.warnings.iter().map(|warning| format!("warning: {}", printable(warning))));
    Ok(parts.join("\n\n"))
}

fn problem(record: &DnsRecord) -> String {
    let names_host = record.message.starts_with(record.host.as_str());
    let prefix = if names_host { String::new() } else { format!("{}: ", record.host) };
    format!("{prefix}{}", printable(&record.message))
}
