//! The history of incidents.

use quorate_base::Timestamp;
use quorate_wire::api::{Alert, Incident};
use quorate_wire::common::moment;

use super::table::{Align, Column, Keep, Layout, column, draw};
use super::words::{age, printable};

/// An incident, or one of its effects.
struct Row {
    alert: Alert,
    /// `None` for an effect.
    lasted: Option<String>,
}

const COLUMNS: &[Column<Row>] = &[
    column("start", "START", Align::Left, Keep::Always, |row, _| start(row).into()),
    column("lasted", "LASTED", Align::Right, Keep::Always, |row, _| {
        row.lasted.clone().unwrap_or_default().into()
    }),
    column("kind", "KIND", Align::Left, Keep::Always, |row, _| row.alert.kind.as_str().into()),
    column("subject", "SUBJECT", Align::Left, Keep::Always, |row, _| subject(&row.alert).into()),
    column("message", "MESSAGE", Align::Left, Keep::Always, |row, _| printable(&row.alert.message).into()),
];

/// Each incident, followed by its effects.
pub(crate) fn table(incidents: &[Incident], layout: &Layout, now: Timestamp) -> Result<String, String> {
    if incidents.is_empty() {
        return Ok("no incidents".to_owned());
    }
    let rows: Vec<Row> = incidents.iter().flat_map(rows).collect();
    draw(COLUMNS, &rows, layout, now)
}

fn rows(incident: &Incident) -> Vec<Row> {
    let alert = incident.alert.clone().unwrap_or_default();
    let lasted = match alert.start_time.as_ref().zip(incident.end_time.as_ref()) {
        Some((start, end)) => age(moment(end).since(moment(start))),
        None => "open".to_owned(),
    };
    let mut rows = vec![Row { alert, lasted: Some(lasted) }];
    rows.extend(incident.effects.iter().map(|effect| Row { alert: effect.clone(), lasted: None }));
    if incident.omitted_effects > 0 {
        let message = format!("and {} more", incident.omitted_effects);
        rows.push(Row { alert: Alert { message, ..Alert::default() }, lasted: None });
    }
    rows
}

fn start(row: &Row) -> String {
    match (&row.lasted, &row.alert.start_time) {
        (Some(_), Some(time)) => moment(time).to_string(),
        _ => "  effect".to_owned(),
    }
}

fn subject(alert: &Alert) -> String {
    let name = if alert.namespace.is_empty() {
        alert.subject.clone()
    } else {
        format!("{}/{}", alert.namespace, alert.subject)
    };
    printable(&name)
}
