//! Tokens, policies and audit events.

use quorate_base::Timestamp;
use quorate_wire::api::{AccessToken, AuditEvent, Policy, PolicyRule, WhoAmIResponse};
use quorate_wire::common::moment;

use super::style::{Color, Style};
use super::table::Align::{Left, Right};
use super::table::{Cell, Column, Keep, Layout, column, draw};
use super::words::{age, ago, or_none, printable, word};

pub(crate) const TOKENS: &[Column<AccessToken>] = &[
    column("name", "NAME", Left, Keep::Always, |token, _| token.name.as_str().into()),
    column("id", "ID", Left, Keep::Until(2), |token, _| token.id.as_str().into()),
    column("policies", "POLICIES", Left, Keep::Always, |token, _| token.policies.join(",").into()),
    column("expires", "EXPIRES", Left, Keep::Always, |token, now| {
        expiry(token.expire_time.as_ref(), now).into()
    }),
    column("creator", "CREATED BY", Left, Keep::Until(1), |token, _| token.created_by.as_str().into()),
    column("age", "AGE", Right, Keep::Until(3), |token, now| ago(token.create_time.as_ref(), now)),
];

pub(crate) const POLICIES: &[Column<Policy>] = &[
    column("name", "NAME", Left, Keep::Always, |policy, _| policy.name.as_str().into()),
    column("type", "TYPE", Left, Keep::Always, |policy, _| {
        Cell::from(if policy.built_in { "built-in" } else { "custom" })
    }),
    column("description", "DESCRIPTION", Left, Keep::Shorten(20), |policy, _| {
        or_none(&policy.description).into()
    }),
];

const RULES: &[Column<PolicyRule>] = &[
    column("namespaces", "NAMESPACES", Left, Keep::Always, |rule, _| {
        if rule.namespaces.is_empty() { "*".into() } else { rule.namespaces.join(", ").into() }
    }),
    column("verbs", "VERBS", Left, Keep::Always, |rule, _| rule.verbs.join(", ").into()),
    column("resources", "RESOURCES", Left, Keep::Always, |rule, _| rule.resources.join(", ").into()),
];

pub(crate) const EVENTS: &[Column<AuditEvent>] = &[
    column("seq", "SEQ", Right, Keep::Until(2), |event, _| Cell::number(event.sequence)),
    column("time", "TIME", Left, Keep::Always, |event, _| {
        event.time.as_ref().map(|time| moment(time).to_string()).unwrap_or_default().into()
    }),
    column("user", "USER", Left, Keep::Always, |event, _| event.user.as_str().into()),
    column("credential", "CREDENTIAL", Left, Keep::Wide, |event, _| or_none(&event.credential_id).into()),
    column("source", "SOURCE", Left, Keep::Until(1), |event, _| {
        event.source.rsplit_once(':').map_or(event.source.as_str(), |(host, _)| host).into()
    }),
    column("action", "ACTION", Left, Keep::Always, |event, _| event.action.as_str().into()),
    column("target", "TARGET", Left, Keep::Shorten(16), |event, _| {
        joined(&[&event.namespace, &event.target], "/")
    }),
    column("result", "RESULT", Left, Keep::Always, |event, _| {
        word(event.result().as_str_name(), "AUDIT_RESULT").into()
    }),
    column("revision", "REVISION", Right, Keep::Wide, |event, _| Cell::number(event.revision)),
    column("detail", "DETAIL", Left, Keep::Shorten(16), |event, _| {
        let suppressed =
            (event.suppressed > 0).then(|| format!("{} earlier refusals not recorded", event.suppressed));
        joined(&[&event.detail, &event.message, &suppressed.unwrap_or_default()], "; ")
    }),
];

fn joined(parts: &[&str], separator: &str) -> Cell {
    or_none(&parts.iter().copied().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(separator)).into()
}

pub(crate) fn expiry(at: Option<&pbjson_types::Timestamp>, now: Timestamp) -> String {
    match at.map(moment) {
        None => "never".to_owned(),
        Some(at) if at <= now => "expired".to_owned(),
        Some(at) => format!("in {}", age(at.since(now))),
    }
}

pub(crate) fn caller(me: &WhoAmIResponse, now: Timestamp) -> String {
    if me.credential == "none" {
        return "anonymous: this cluster does not require authentication, so every caller may do everything"
            .to_owned();
    }
    let fields = [
        ("Name", me.name.clone()),
        ("Credential", format!("{} {}", me.credential, me.credential_id)),
        ("Policies", me.policies.join(", ")),
        ("Expires", expiry(me.expire_time.as_ref(), now)),
    ];
    with_rules(&fields, &me.rules)
}

pub(crate) fn policy(policy: &Policy) -> String {
    with_rules(&[("Name", policy.name.clone()), ("Description", policy.description.clone())], &policy.rules)
}

fn with_rules(fields: &[(&str, String)], rules: &[PolicyRule]) -> String {
    let lines: Vec<_> =
        fields.iter().map(|(name, value)| format!("{name:<13}{}", or_none(&printable(value)))).collect();
    let layout = Layout {
        wide: false,
        width: None,
        headings: true,
        columns: Vec::new(),
        style: Style::new(Color::Never, false),
    };
    format!("{}\n\n{}", lines.join("\n"), draw(RULES, rules, &layout, Timestamp::EPOCH).unwrap_or_default())
}
