//! The gateway's certificates.

use quorate_base::Timestamp;
use quorate_wire::api::HostCertificate;
use quorate_wire::common::moment;

use super::table::{Align, Cell, Column, Keep, Layout, column, draw};
use super::words::{age, job_name, or_none, printable};

const COLUMNS: &[Column<HostCertificate>] = &[
    column("host", "HOST", Align::Left, Keep::Always, |one, _| host(one).into()),
    column("job", "JOB", Align::Left, Keep::Until(2), |one, _| job_name(&one.namespace, &one.job).into()),
    column("source", "SOURCE", Align::Left, Keep::Until(1), |one, _| match one.secret.as_str() {
        "" => "acme".into(),
        name => format!("secret {name}").into(),
    }),
    column("state", "STATE", Align::Left, Keep::Always, |one, _| one.state.as_str().into()),
    column("expires", "EXPIRES IN", Align::Right, Keep::Always, |one, now| {
        left(one.expire_time.as_ref(), now)
    }),
    column("order", "NEXT ORDER", Align::Right, Keep::Until(3), |one, now| {
        left(one.renew_time.as_ref(), now)
    }),
];

/// The table, and below it each problem in full.
pub(crate) fn certificates(
    all: &[HostCertificate],
    layout: &Layout,
    now: Timestamp,
) -> Result<String, String> {
    if all.is_empty() {
        return Ok("no route uses TLS".to_owned());
    }
    let problems = all.iter().filter(|one| !one.message.is_empty());
    let mut parts = vec![draw(COLUMNS, all, layout, now)?];
    parts.extend(problems.map(|one| format!("{}: {}", host(one), printable(&one.message))));
    Ok(parts.join("\n\n"))
}

fn host(certificate: &HostCertificate) -> &str {
    if certificate.host.is_empty() { "*" } else { &certificate.host }
}

fn left(until: Option<&pbjson_types::Timestamp>, now: Timestamp) -> Cell {
    or_none(&until.map(|until| age(moment(until).since(now))).unwrap_or_default()).into()
}
