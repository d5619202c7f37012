//! The managers' report on what the loss of each machine would do.

mod losses;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use quorate_base::format_duration;
use quorate_wire::api::{GapSeverity, SurvivalGap, SurvivalReport, SurvivalVerdict};

use super::style::{Style, Tint};
use super::table::Layout;
use super::words::{flow, job_name, printable, span};

/// The most gaps that are listed without `-o wide`.
const MAX_GAPS: usize = 8;
/// The same for the names in one list.
const MAX_NAMES: usize = 3;

/// What a report covers, which decides how its services are named.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    Stack,
    Cluster,
}

impl Scope {
    fn name(self, namespace: &str, job: &str, service: &str) -> String {
        match self {
            Self::Stack => service.to_owned(),
            // Many stacks have a service called db.
            Self::Cluster => job_name(namespace, job),
        }
    }
}

/// The table of losses, the gaps with their remedies, and the summary.
pub(crate) fn report(report: &SurvivalReport, scope: Scope, layout: &Layout) -> Result<String, String> {
    let summary = format!("{} {}", sign(report.verdict(), layout.style), printable(&report.summary));
    let mut parts = vec![losses::table(report, scope, layout)?, gap_list(report, scope, layout), summary];
    parts.retain(|part| !part.is_empty());
    Ok(parts.join("\n\n"))
}

pub(crate) fn sign(verdict: SurvivalVerdict, style: Style) -> String {
    match verdict {
        SurvivalVerdict::Survives => style.good("✔"),
        SurvivalVerdict::Fails => style.tint(Tint::Bad, "✘"),
        SurvivalVerdict::Pending | SurvivalVerdict::Unspecified => style.dim("…"),
    }
}

/// The writes that the promotion of a standby copy can cost, if there is such a copy.
pub(crate) fn possible_loss(report: &SurvivalReport) -> Option<String> {
    let longest = format_duration(report.max_lost_writes.as_ref().map(span).filter(|lost| !lost.is_zero())?);
    let impacts = report.scenarios.iter().flat_map(|scenario| &scenario.impacts);
    let losing = impacts.filter(|impact| impact.data.iter().any(|data| data.lost_writes.is_some()));
    let services: BTreeSet<String> = losing.map(|impact| printable(&impact.service)).collect();
    Some(format!(
        "if a machine dies or is cut off, up to {longest} of writes can be lost in {}",
        list(services, MAX_NAMES)
    ))
}

/// The gaps that have one cause and one remedy.
pub(crate) struct Cause<'a> {
    pub(crate) gap: &'a SurvivalGap,
    services: BTreeSet<String>,
    /// The machines and zones whose loss exposes them.
    exposed_by: BTreeSet<String>,
}

impl Cause<'_> {
    /// The services and what is wrong with them.
    pub(crate) fn problem(&self) -> String {
        printable(&format!("{}: {}", self.subject(MAX_NAMES), self.gap.message))
    }

    fn subject(&self, max_names: usize) -> String {
        if self.services.is_empty() {
            "all services".to_owned()
        } else {
            list(self.services.clone(), max_names)
        }
    }
}

/// What keeps the promise of a stack from holding, worst first. `compose check` has the whole list.
pub(crate) fn obstacles(report: &SurvivalReport) -> Vec<Cause<'_>> {
    let mut causes = causes(report.gaps.iter().filter(|gap| gap.breaks_promise), Scope::Stack);
    causes.truncate(MAX_GAPS);
    causes
}

fn causes<'a>(gaps: impl Iterator<Item = &'a SurvivalGap>, scope: Scope) -> Vec<Cause<'a>> {
    let key = |gap: &'a SurvivalGap| (gap.severity, &gap.message, &gap.remedy);
    let mut causes: Vec<Cause<'a>> = Vec::new();
    for gap in gaps {
        let index = causes.iter().position(|cause| key(cause.gap) == key(gap)).unwrap_or(causes.len());
        if index == causes.len() {
            causes.push(Cause { gap, services: BTreeSet::new(), exposed_by: BTreeSet::new() });
        }
        let cause = &mut causes[index];
        if !gap.job.is_empty() {
            cause.services.insert(scope.name(&gap.namespace, &gap.job, &gap.service));
        }
        cause.exposed_by.extend(gap.machines.iter().cloned());
        cause.exposed_by.extend(gap.zones.iter().map(|zone| format!("zone {zone}")));
    }
    causes
}

fn gap_list(report: &SurvivalReport, scope: Scope, layout: &Layout) -> String {
    let causes = causes(report.gaps.iter(), scope);
    let max_gaps = limit(MAX_GAPS, layout);
    let mut lines: Vec<String> = causes.iter().take(max_gaps).map(|cause| gap_text(cause, layout)).collect();
    if causes.len() > max_gaps {
        lines.push(format!("and {} more; -o wide lists them", causes.len() - max_gaps));
    }
    if report.omitted_gaps > 0 {
        lines.push(format!("and {} more that the report has no room for", report.omitted_gaps));
    }
    lines.join("\n")
}

fn gap_text(cause: &Cause<'_>, layout: &Layout) -> String {
    let label = match cause.gap.severity() {
        GapSeverity::Warning => layout.style.tint(Tint::Warn, "warning:"),
        GapSeverity::Pending => layout.style.tint(Tint::Warn, "pending:"),
        GapSeverity::Fatal | GapSeverity::Unspecified => layout.style.tint(Tint::Bad, "gap:"),
    };
    let max_names = limit(MAX_NAMES, layout);
    let mut subject = cause.subject(max_names);
    if !cause.exposed_by.is_empty() {
        subject.push_str(&format!(" (loss of {})", list(cause.exposed_by.clone(), max_names)));
    }
    let wrapped = |label: &str, text: &str| {
        flow([label].into_iter().chain(printable(text).split(' ')), " ", "    ", layout.width)
    };
    let problem = wrapped(&label, &format!("{subject}: {}", cause.gap.message));
    if cause.gap.remedy.is_empty() {
        return problem;
    }
    format!("{problem}\n{}", wrapped("  remedy:", &cause.gap.remedy))
}

/// `-o wide` lifts every limit.
const fn limit(default: usize, layout: &Layout) -> usize {
    if layout.wide { usize::MAX } else { default }
}

/// `a, b and 7 more`
fn list(names: impl IntoIterator<Item = String>, max: usize) -> String {
    let mut names = names.into_iter();
    let shown = names.by_ref().take(max).collect::<Vec<_>>().join(", ");
    match names.count() {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}
