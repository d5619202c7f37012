//! Notification targets and open alerts.

use quorate_base::Timestamp;
use quorate_wire::api::{Alert, GetNotificationsResponse, NotificationSettings, NotificationTarget};

use super::table::{Align, Column, Keep, Layout, column, draw};
use super::words::{ago, or_none, printable};

const NO_TARGET: &str = "no notification targets, so no alerts are sent; add one with quorate notify set";

const TARGETS: &[Column<NotificationTarget>] = &[
    column("name", "NAME", Align::Left, Keep::Always, |one, _| one.name.as_str().into()),
    column("origin", "SERVER", Align::Left, Keep::Until(3), |one, _| one.origin.as_str().into()),
    column("format", "FORMAT", Align::Left, Keep::Until(1), |one, _| settings(one).format.into()),
    column("filter", "ALERTS", Align::Left, Keep::Until(2), |one, _| filter(&settings(one)).into()),
    column("state", "STATE", Align::Left, Keep::Always, |one, _| state(one).into()),
    column("pending", "PENDING", Align::Right, Keep::Always, |one, _| one.pending.to_string().into()),
    column("delivered", "LAST SENT", Align::Right, Keep::Until(4), |one, now| {
        ago(one.delivery_time.as_ref(), now)
    }),
];

const ALERTS: &[Column<Alert>] = &[
    column("kind", "KIND", Align::Left, Keep::Always, |one, _| one.kind.as_str().into()),
    column("namespace", "NAMESPACE", Align::Left, Keep::Always, |one, _| or_none(&one.namespace).into()),
    column("subject", "SUBJECT", Align::Left, Keep::Always, |one, _| one.subject.as_str().into()),
    column("age", "AGE", Align::Right, Keep::Always, |one, now| ago(one.start_time.as_ref(), now)),
    column("message", "MESSAGE", Align::Left, Keep::Always, |one, _| printable(&one.message).into()),
];

/// The table, and below it each failure in full.
pub(crate) fn targets(all: &[NotificationTarget], layout: &Layout, now: Timestamp) -> Result<String, String> {
    if all.is_empty() {
        return Ok(NO_TARGET.to_owned());
    }
    let mut parts = vec![draw(TARGETS, all, layout, now)?];
    for one in all {
        if one.failures > 0 {
            parts.push(format!(
                "{}: {} (failed attempts: {})",
                one.name,
                printable(&one.error),
                one.failures
            ));
        }
        if one.refused > 0 {
            parts.push(format!(
                "{}: events that it refused, and got only in a shorter form: {}",
                one.name, one.refused
            ));
        }
        if one.dropped > 0 {
            parts.push(format!(
                "{}: {} events were discarded, because too many were waiting",
                one.name, one.dropped
            ));
        }
    }
    Ok(parts.join("\n\n"))
}

pub(crate) fn alerts(
    found: &GetNotificationsResponse,
    layout: &Layout,
    now: Timestamp,
) -> Result<String, String> {
    let mut lines = Vec::new();
    if found.alerts.is_empty() {
        lines.push("no open alerts; quorate notify history lists past ones".to_owned());
    } else {
        lines.push(draw(ALERTS, &found.alerts, layout, now)?);
    }
    if found.omitted_alerts > 0 {
        lines.push(format!("and {} more", found.omitted_alerts));
    }
    if found.targets.is_empty() {
        lines.push(NO_TARGET.to_owned());
    }
    Ok(lines.join("\n"))
}

fn settings(target: &NotificationTarget) -> NotificationSettings {
    target.settings.clone().unwrap_or_default()
}

fn filter(settings: &NotificationSettings) -> String {
    let kinds = if settings.kinds.is_empty() { "all".to_owned() } else { settings.kinds.join(",") };
    if settings.namespaces.is_empty() {
        kinds
    } else {
        format!("{kinds} in {}", settings.namespaces.join(","))
    }
}

fn state(target: &NotificationTarget) -> &'static str {
    match (target.failures, target.delivery_time) {
        (1.., _) => "failing",
        (0, Some(_)) => "ok",
        (0, None) => "no alerts yet",
    }
}
