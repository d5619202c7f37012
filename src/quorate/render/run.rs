//! Periodic and parameterized jobs, and their runs.

use quorate_base::Timestamp;
use quorate_model::JobOptions;
use quorate_model::batch::is_template;
use quorate_wire::api::{Job, JobStatus, ListRunsResponse, Run, TemplateStatus};
use quorate_wire::common::moment;

use super::style::Tint;
use super::table::{Align, Cell, Column, Keep, Layout, column, draw};
use super::words::{NONE, ago, job_name, or_none, printable, word};

pub(crate) const COLUMNS: &[Column<Run>] = &[
    column("name", "RUN", Align::Left, Keep::Always, |run, _| job_name(&run.namespace, &run.name).into()),
    column("number", "NUMBER", Align::Right, Keep::Wide, |run, _| Cell::number(run.number)),
    column("status", "STATUS", Align::Left, Keep::Always, |run, _| {
        let tint = if run.status() == JobStatus::Failed { Tint::Bad } else { Tint::None };
        Cell::from(word(run.status().as_str_name(), "JOB_STATUS")).tint(tint)
    }),
    column("trigger", "TRIGGER", Align::Left, Keep::Until(3), |run, _| {
        Cell::from(if run.scheduled { "schedule" } else { "manual" })
    }),
    column("time", "TIME", Align::Left, Keep::Until(1), |run, _| time(run.time.as_ref()).into()),
    column("duration", "DURATION", Align::Right, Keep::Until(2), |run, now| {
        ago(run.create_time.as_ref(), run.end_time.as_ref().map_or(now, moment))
    }),
    column("succeeded", "SUCCEEDED", Align::Right, Keep::Wide, |run, _| Cell::number(run.succeeded)),
    column("failed", "FAILED", Align::Right, Keep::Wide, |run, _| Cell::number(run.failed)),
    column("parameters", "PARAMETERS", Align::Left, Keep::Shorten(12), |run, _| {
        let pairs: Vec<_> = run.parameters.iter().map(|(name, value)| format!("{name}={value}")).collect();
        or_none(&printable(&pairs.join(" "))).into()
    }),
    column("reason", "REASON", Align::Left, Keep::Shorten(12), |run, _| or_none(&run.failure_reason).into()),
];

/// RFC 3339 in UTC, to the second.
fn time(at: Option<&pbjson_types::Timestamp>) -> String {
    at.map_or_else(|| NONE.to_owned(), |at| format!("{:.19}Z", moment(at).to_string().as_str()))
}

pub(crate) fn table(response: &ListRunsResponse, layout: &Layout, now: Timestamp) -> Result<String, String> {
    let text = draw(COLUMNS, &response.runs, layout, now)?;
    let mut out = if response.runs.is_empty() { "no runs".to_owned() } else { text };
    if let Some(template) = response.template.as_ref().filter(|_| layout.headings) {
        let paused = if template.paused { ", paused" } else { "" };
        out += &format!("\n\n{}{paused}{}{}", started(template), next(template), problems(template));
    }
    Ok(out)
}

fn started(template: &TemplateStatus) -> String {
    format!("{} {} started", template.started, if template.started == 1 { "run" } else { "runs" })
}

/// `, next run at TIME`, or nothing.
pub(crate) fn next(template: &TemplateStatus) -> String {
    template.next_time.as_ref().map(|at| format!(", next run at {}", time(Some(at)))).unwrap_or_default()
}

/// Lines about ticks that did not run, each preceded by a newline.
fn problems(template: &TemplateStatus) -> String {
    let mut out = String::new();
    if template.skipped > 0 {
        let at = time(template.last_skip_time.as_ref());
        let why = printable(&template.last_skip_reason);
        out += &format!("\n{} skipped, most recently {at}: {why}", template.skipped);
    }
    if !template.error.is_empty() {
        out += &format!("\nthe schedule cannot run: {}", template.error);
    }
    out
}

pub(super) fn template_options(job: &Job) -> Option<&JobOptions> {
    job.spec.as_ref()?.job_options.as_ref().filter(|options| is_template(options))
}

/// What a template shows in place of task counts.
pub(super) fn summary(job: &Job) -> Option<String> {
    let kind = if template_options(job)?.periodic.is_some() { "periodic" } else { "parameterized" };
    let next = job.template.as_ref().and_then(|template| template.next_time.as_ref());
    Some(next.map_or_else(|| kind.to_owned(), |at| format!("next run {}", time(Some(at)))))
}

/// The lines of `job status` that only batches have, each preceded by a newline.
pub(super) fn details(job: &Job) -> String {
    let mut out = String::new();
    if !job.run_of.is_empty() {
        out += &format!("\nrun of {}", job_name(&job.namespace, &job.run_of));
    }
    if !job.failure_reason.is_empty() {
        out += &format!("\n{}", job.failure_reason);
    }
    let Some((options, template)) = template_options(job).zip(job.template.as_deref()) else { return out };
    if let Some(periodic) = &options.periodic {
        let zone = if periodic.time_zone.is_empty() { "UTC" } else { &periodic.time_zone };
        out += &format!("\nschedule {}", printable(&format!("{} ({zone})", periodic.cron.join("; "))));
    }
    for parameter in &options.parameters {
        let rule = if parameter.required {
            "required".to_owned()
        } else {
            format!("default {:?}", parameter.default)
        };
        out += &format!("\nparameter {} ({rule})", parameter.name);
    }
    if let Some(payload) = options.payload {
        out += if payload.required() { "\npayload (required)" } else { "\npayload (optional)" };
    }
    let name = job_name(&job.namespace, &job.name);
    format!("{out}\n{}: see quorate job runs {name}{}", started(template), problems(template))
}
