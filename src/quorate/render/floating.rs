//! Floating addresses.

use quorate_base::Timestamp;
use quorate_wire::api::FloatingAddressStatus;

use super::table::{Align, Column, Keep, Layout, column, draw};
use super::words::{or_none, printable};

const COLUMNS: &[Column<FloatingAddressStatus>] = &[
    column("address", "ADDRESS", Align::Left, Keep::Always, |one, _| one.address.as_str().into()),
    column("holder", "HOLDER", Align::Left, Keep::Always, |one, _| or_none(&one.holder).into()),
    column("standby", "STANDBY", Align::Left, Keep::Shorten(20), |one, _| {
        or_none(&one.standbys.join(", ")).into()
    }),
    column("kind", "KIND", Align::Left, Keep::Until(1), |one, _| {
        (if one.provider { "provider" } else { "subnet" }).into()
    }),
    column("api", "API", Align::Left, Keep::Until(2), |one, _| {
        (if one.no_api { "no" } else { "yes" }).into()
    }),
];

/// The table, and below it each problem in full.
pub(crate) fn table(
    all: &[FloatingAddressStatus],
    layout: &Layout,
    now: Timestamp,
) -> Result<String, String> {
    if all.is_empty() {
        return Ok("there are no floating addresses".to_owned());
    }
    let mut parts = vec![draw(COLUMNS, all, layout, now)?];
    for one in all {
        let notes = [&one.problem].into_iter().chain(&one.warnings).filter(|note| !note.is_empty());
        parts.extend(notes.map(|note| format!("{}: {}", one.address, printable(note))));
    }
    Ok(parts.join("\n\n"))
}

/// Where a new address is, and what limits its failover.
pub(crate) fn added(status: &FloatingAddressStatus) -> String {
    let served =
        if status.no_api { "routes and published ports" } else { "routes, published ports and the API" };
    let mut lines = vec![format!("{} is on node {}, and serves {served}", status.address, status.holder)];
    lines.push(if status.standbys.is_empty() {
        "warning: no other node can take it over".to_owned()
    } else {
        format!("standing by: {}", status.standbys.join(", "))
    });
    lines.extend(status.warnings.iter().map(|warning| format!("warning: {}", printable(warning))));
    lines.join("\n")
}
