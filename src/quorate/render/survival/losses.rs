//! The table of a survival report: a row for each affected service, or for each machine if that would be too long.

use std::cmp::Reverse;
use std::time::Duration;

use quorate_base::{Timestamp, format_duration};
use quorate_wire::api::{
    GapSeverity, LossEffect, LossScenario, ServiceImpact, SurvivalReport, SurvivalVerdict,
};

use super::{MAX_NAMES, Scope, limit, list};
use crate::render::style::Tint;
use crate::render::table::{Align, Cell, Column, Keep, Layout, column, draw};
use crate::render::words::{NONE, printable, span};

/// The most rows without `-o wide`.
const MAX_ROWS: usize = 24;
/// The most services that the row of a whole machine names.
const MAX_SERVICES: usize = 2;

#[derive(Default)]
struct Row {
    lost: String,
    services: String,
    effect: &'static str,
    tint: Tint,
    interruption: String,
    lost_writes: String,
    details: String,
}

const COLUMNS: &[Column<Row>] = &[
    column("lost", "IF THIS DIES", Align::Left, Keep::Always, |row, _| row.lost.as_str().into()),
    column("service", "SERVICE", Align::Left, Keep::Shorten(20), |row, _| row.services.as_str().into()),
    column("effect", "EFFECT", Align::Left, Keep::Always, |row, _| Cell::from(row.effect).tint(row.tint)),
    column("outage", "OUTAGE", Align::Right, Keep::Always, |row, _| row.interruption.as_str().into()),
    column("writes", "WRITES LOST", Align::Left, Keep::Shorten(20), |row, _| row.lost_writes.as_str().into()),
    column("details", "DETAILS", Align::Left, Keep::Shorten(8), |row, _| row.details.as_str().into()),
];

pub(super) fn table(report: &SurvivalReport, scope: Scope, layout: &Layout) -> Result<String, String> {
    let (harmless, mut harmful): (Vec<&LossScenario>, Vec<&LossScenario>) =
        report.scenarios.iter().partition(|scenario| is_harmless(report, scenario));
    let mut rows: Vec<Row> = harmful.iter().flat_map(|scenario| service_rows(scenario, scope)).collect();
    let mut notes = Vec::new();
    if rows.len() > limit(MAX_ROWS, layout) {
        harmful.sort_by_key(|scenario| Reverse(scenario.verdict));
        rows = harmful.iter().take(MAX_ROWS).map(|scenario| machine_row(scenario, scope)).collect();
        if harmful.len() > MAX_ROWS {
            notes.push(format!("and {} more", harmful.len() - MAX_ROWS));
        }
        notes.push("Each row shows the worst effect; -o wide lists every service.".to_owned());
    }
    if report.omitted_scenarios > 0 {
        notes
            .push(format!("The report has no room for {} more machines or zones.", report.omitted_scenarios));
    }
    if !harmless.is_empty() {
        let names = list(harmless.into_iter().map(name), limit(MAX_NAMES, layout));
        notes.push(format!("No running service is affected by the loss of {}.", printable(&names)));
    }
    if !rows.is_empty() {
        notes.insert(0, draw(COLUMNS, &rows, layout, Timestamp::EPOCH)?);
    }
    Ok(notes.join("\n"))
}

/// The verdict cannot tell, because a service that is down already fails every scenario.
fn is_harmless(report: &SurvivalReport, scenario: &LossScenario) -> bool {
    let affects_services = !scenario.impacts.is_empty() || scenario.omitted_impacts > 0;
    let serious = report.gaps.iter().filter(|gap| gap.severity() != GapSeverity::Warning);
    let mut exposing = serious.flat_map(|gap| gap.machines.iter().chain(&gap.zones));
    let may_expose_gap = scenario.verdict() != SurvivalVerdict::Survives
        && (report.omitted_gaps > 0 || exposing.any(|name| *name == scenario.name));
    !may_expose_gap && !scenario.quorum_lost && !affects_services
}

fn name(scenario: &LossScenario) -> String {
    if scenario.kind == "machine" {
        scenario.name.clone()
    } else {
        format!("{} {}", scenario.kind, scenario.name)
    }
}

fn service_rows(scenario: &LossScenario, scope: Scope) -> Vec<Row> {
    let mut rows: Vec<Row> =
        scenario.impacts.iter().map(|impact| service_row(scenario, impact, scope)).collect();
    if scenario.quorum_lost || rows.is_empty() {
        rows.insert(0, cluster_row(scenario));
    }
    if scenario.omitted_impacts > 0 {
        let services = format!("and {} more", scenario.omitted_impacts);
        rows.push(Row { lost: name(scenario), services, ..Row::default() });
    }
    rows
}

/// What a loss does apart from its effects on services.
fn cluster_row(scenario: &LossScenario) -> Row {
    let (effect, tint) = match scenario.verdict() {
        _ if scenario.quorum_lost => ("no quorum", Tint::Bad),
        SurvivalVerdict::Survives => ("survives", Tint::Good),
        _ => ("see below", Tint::Warn),
    };
    Row { lost: name(scenario), services: "(cluster)".to_owned(), effect, tint, ..Row::default() }
}

fn service_row(scenario: &LossScenario, impact: &ServiceImpact, scope: Scope) -> Row {
    let (effect, tint) = match impact.effect() {
        LossEffect::Continues => ("continues", Tint::Good),
        LossEffect::Recovers => ("comes back", Tint::Warn),
        LossEffect::StaysDown => ("stays down", Tint::Bad),
        LossEffect::Unspecified => ("unknown", Tint::None),
    };
    Row {
        lost: name(scenario),
        services: scope.name(&impact.namespace, &impact.job, &impact.service),
        effect,
        tint,
        interruption: interruption(impact).map_or_else(|| NONE.to_owned(), about),
        lost_writes: if impact.loss_message.is_empty() { "none" } else { &impact.loss_message }.to_owned(),
        details: impact.message.clone(),
    }
}

/// The services with the worst effect, their longest interruption, and the greatest loss of any service.
fn machine_row(scenario: &LossScenario, scope: Scope) -> Row {
    let impacts = &scenario.impacts;
    let Some(worst) = impacts.iter().max_by_key(|impact| (impact.effect, interruption(impact))) else {
        return cluster_row(scenario);
    };
    let alike = impacts.iter().filter(|impact| impact.effect == worst.effect);
    let others = impacts.len() - alike.clone().count() + scenario.omitted_impacts as usize;
    let details = [
        scenario.quorum_lost.then(|| "no quorum".to_owned()),
        (others > 0).then(|| format!("also affects {others} more")),
    ];
    let mut row = service_row(scenario, worst, scope);
    row.services = list(alike.map(|one| scope.name(&one.namespace, &one.job, &one.service)), MAX_SERVICES);
    row.details = details.into_iter().flatten().collect::<Vec<_>>().join("; ");
    let losing = impacts.iter().filter(|impact| !impact.loss_message.is_empty());
    if let Some(greatest) = losing.max_by_key(|impact| lost_span(impact)) {
        row.lost_writes.clone_from(&greatest.loss_message);
    }
    row
}

fn interruption(impact: &ServiceImpact) -> Option<Duration> {
    impact.interruption.as_ref().map(span)
}

/// Orders losses of data. Data of which there is no copy comes last.
fn lost_span(impact: &ServiceImpact) -> Option<Duration> {
    let spans = impact.data.iter().map(|data| data.lost_writes.as_ref().or(data.fallback_age.as_ref()));
    spans.map(|lost| lost.map_or(Duration::MAX, span)).max()
}

/// Rounds up, so that the table never promises more than the report.
fn about(time: Duration) -> String {
    let seconds = time.as_secs() + u64::from(time.subsec_nanos() > 0);
    format!("~{}", format_duration(Duration::from_secs(seconds)))
}
