//! Writes the report of one scope, within a bounded size.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use quorate_base::time::format_duration;
use quorate_model::{Job, JobId, JobSpec, explain::abbreviate, proto::duration, task::cut};
use quorate_state::State;
use quorate_wire::api::{
    CheckedService, DataImpact, GapSeverity, LossEffect, LossScenario, ServiceImpact, SurvivalGap,
    SurvivalReport, SurvivalVerdict,
};

use super::{
    Scope,
    data::Data,
    evaluation::{Evaluation, Scenario},
    gap::{Gap, Kind},
    impact::Impact,
    losses::Loss,
};
use crate::stack::service_name;

const MAX_SERVICES: usize = 1000;
const MAX_SCENARIOS: usize = 100;
/// Shared equally by the scenarios.
const MAX_IMPACTS: usize = 1000;
const MAX_GAPS: usize = 100;
/// The most machines of a gap or a zone.
const MAX_MACHINES: usize = 50;
/// The most entries in a list of one impact.
const MAX_DETAILS: usize = 8;
const MAX_NAME_BYTES: usize = 128;
const MAX_TEXT_BYTES: usize = 400;

#[derive(Clone, Copy)]
struct Listed<'a> {
    job: &'a Job,
    spec: &'a JobSpec,
}

struct Writer<'a> {
    view: &'a State,
    services: BTreeMap<JobId, Listed<'a>>,
    /// Those of one job with the same remedy are merged, and keep the first message.
    gaps: BTreeMap<(Reverse<GapSeverity>, Kind, Option<JobId>, String), SurvivalGap>,
    has_promise: bool,
    max_interruption: Option<Duration>,
    max_lost_writes: Option<Duration>,
}

pub(super) fn render(view: &State, evaluation: &Evaluation, scope: Scope<'_>) -> SurvivalReport {
    let jobs = scope.jobs(view).into_iter().filter(|job| evaluation.standing.contains_key(job));
    let listed: Vec<Listed<'_>> = jobs
        .filter_map(|id| view.job(id))
        .filter_map(|job| Some(Listed { job, spec: job.spec()? }))
        .collect();
    let mut writer = Writer {
        view,
        services: listed.iter().map(|one| (one.job.id, *one)).collect(),
        gaps: BTreeMap::new(),
        has_promise: listed.iter().any(|one| one.spec.survives_node_loss()),
        max_interruption: None,
        max_lost_writes: None,
    };
    let mut standing = SurvivalVerdict::Survives;
    if listed.is_empty() && matches!(scope, Scope::Stack { .. }) {
        standing = writer.add_gap(
            None,
            None,
            &Gap::fatal(Kind::Tasks, "no service is running", "run quorate compose up"),
        );
    }
    for service in &listed {
        for gap in evaluation.standing.get(&service.job.id).into_iter().flatten() {
            standing = standing.max(writer.add_gap(Some(*service), None, gap));
        }
    }
    let in_scope = evaluation.scenarios.iter().filter(|scenario| scope.has_zones() || !scenario.loss.is_zone);
    let mut scenarios: Vec<Judged<'_>> =
        in_scope.map(|scenario| writer.judge(scenario, &listed, standing)).collect();
    let gaps: Vec<SurvivalGap> = std::mem::take(&mut writer.gaps).into_values().collect();
    let promise = gaps.iter().filter(|gap| gap.breaks_promise).map(|gap| verdict_of(gap.severity())).max();
    let promise = if writer.has_promise {
        promise.unwrap_or(SurvivalVerdict::Survives)
    } else {
        SurvivalVerdict::Unspecified
    };
    let verdict = scenarios.iter().map(|one| one.verdict).fold(standing, Ord::max);
    let summary = failure_summary(scope, &gaps).unwrap_or_else(|| writer.success_summary(&gaps, &scenarios));
    let omitted_scenarios = excess(scenarios.len(), MAX_SCENARIOS);
    scenarios.sort_by_key(|one| Reverse((one.verdict, one.impacts.first().map(|(_, impact)| impact.effect))));
    scenarios.truncate(MAX_SCENARIOS);
    scenarios.sort_by_key(|one| (one.loss.is_zone, one.loss.name.clone()));
    SurvivalReport {
        verdict: verdict.into(),
        promise: promise.into(),
        summary,
        services: listed.iter().take(MAX_SERVICES).map(checked_service).collect(),
        scenarios: scenarios.iter().map(|one| writer.scenario(one, MAX_IMPACTS / scenarios.len())).collect(),
        max_interruption: writer.max_interruption.map(|span| duration(round_up(span))),
        max_lost_writes: writer.max_lost_writes.map(|span| duration(round_up(span))),
        omitted_services: excess(listed.len(), MAX_SERVICES),
        omitted_scenarios,
        omitted_gaps: excess(gaps.len(), MAX_GAPS),
        gaps: gaps.into_iter().take(MAX_GAPS).collect(),
    }
}

/// A scenario as far as it concerns the scope.
struct Judged<'a> {
    loss: &'a Loss,
    verdict: SurvivalVerdict,
    /// Worst first.
    impacts: Vec<(&'a Job, &'a Impact)>,
}

impl<'a> Writer<'a> {
    /// Returns the verdict that follows from the gap.
    fn add_gap(&mut self, service: Option<Listed<'_>>, loss: Option<&Loss>, gap: &Gap) -> SurvivalVerdict {
        let is_promised = service.map_or(self.has_promise, |one| one.spec.survives_node_loss());
        let cause = gap.follows.and_then(|job| self.services.get(&job));
        let is_implied = cause.is_some_and(|cause| {
            cause.spec.survives_node_loss() || !(is_promised || cause.spec.is_exempt_from_survival())
        });
        if is_implied || service.is_some_and(|one| one.spec.is_exempt_from_survival()) {
            return SurvivalVerdict::Survives;
        }
        let key = (Reverse(gap.severity), gap.kind, service.map(|one| one.job.id), gap.remedy.clone());
        let merged = self.gaps.entry(key).or_insert_with(|| {
            let named = service.as_ref().map(checked_service).unwrap_or_default();
            SurvivalGap {
                kind: gap.kind.as_str().to_owned(),
                severity: gap.severity.into(),
                namespace: named.namespace,
                job: named.job,
                service: named.service,
                message: cut(&gap.message, MAX_TEXT_BYTES).to_owned(),
                remedy: cut(&gap.remedy, MAX_TEXT_BYTES).to_owned(),
                ..SurvivalGap::default()
            }
        });
        merged.breaks_promise |=
            is_promised && gap.severity > GapSeverity::Warning && loss.is_none_or(|loss| !loss.is_zone);
        if let Some(loss) = loss {
            let names = if loss.is_zone { &mut merged.zones } else { &mut merged.machines };
            if names.len() < MAX_MACHINES && names.last() != Some(&loss.name) {
                names.push(loss.name.clone());
            }
        }
        verdict_of(gap.severity)
    }

    fn judge(
        &mut self,
        scenario: &'a Scenario,
        listed: &[Listed<'a>],
        mut verdict: SurvivalVerdict,
    ) -> Judged<'a> {
        let loss = &scenario.loss;
        let Some(all) = &scenario.impacts else {
            let remedy = "check one stack, or one machine with quorate job plan --without-node".to_owned();
            let gap = Gap { remedy, ..Gap::pending(Kind::Limit, "the simulation reached its limit of work") };
            return Judged {
                loss,
                verdict: verdict.max(self.add_gap(None, Some(loss), &gap)),
                impacts: Vec::new(),
            };
        };
        let mut impacts = Vec::new();
        for service in listed {
            let Some(impact) = all.get(&service.job.id) else { continue };
            for gap in &impact.gaps {
                verdict = verdict.max(self.add_gap(Some(*service), Some(loss), gap));
            }
            if impact.effect == LossEffect::Unspecified {
                continue;
            }
            impacts.push((service.job, impact));
            self.max_lost_writes = self.max_lost_writes.max(stated_loss(impact));
            if impact.effect != LossEffect::StaysDown && !service.spec.is_exempt_from_survival() {
                self.max_interruption = self.max_interruption.max(Some(impact.interruption));
            }
        }
        let is_named =
            impacts.iter().flat_map(|(_, impact)| &impact.gaps).any(|gap| gap.kind == Kind::Quorum);
        if let Some(gap) = loss.quorum_gap.as_ref().filter(|_| !is_named).or(loss.caveat.as_ref()) {
            self.add_gap(None, Some(loss), &gap.clone().tolerated());
        }
        impacts.sort_by_key(|(_, impact)| Reverse((impact.effect, impact.interruption)));
        Judged { loss, verdict, impacts }
    }

    fn scenario(&self, judged: &Judged<'_>, max_impacts: usize) -> LossScenario {
        let loss = judged.loss;
        LossScenario {
            kind: if loss.is_zone { "zone" } else { "machine" }.to_owned(),
            name: loss.name.clone(),
            machines: loss.machines.iter().take(MAX_MACHINES).cloned().collect(),
            verdict: judged.verdict.into(),
            quorum_lost: loss.quorum_gap.is_some(),
            impacts: judged
                .impacts
                .iter()
                .take(max_impacts)
                .map(|(job, impact)| self.impact(job, impact))
                .collect(),
            omitted_impacts: excess(judged.impacts.len(), max_impacts),
        }
    }

    fn impact(&self, job: &Job, impact: &Impact) -> ServiceImpact {
        let comes_back = impact.effect != LossEffect::StaysDown;
        let awaited = impact.waits_for.iter().filter_map(|id| self.view.job(*id));
        ServiceImpact {
            namespace: job.namespace.to_string(),
            job: job.name.to_string(),
            service: service_name(job).to_owned(),
            effect: impact.effect.into(),
            task_effect: impact.task_effect.into(),
            interruption: comes_back.then(|| duration(round_up(impact.interruption))),
            start_time: (comes_back && !impact.start_time.is_zero())
                .then(|| duration(round_up(impact.start_time))),
            replicas: count(impact.replicas),
            replicas_lost: count(impact.replicas_lost),
            replicas_after: count(impact.replicas_after),
            replacement_nodes: impact.replacement_nodes.iter().take(MAX_DETAILS).cloned().collect(),
            data: impact.data.iter().take(MAX_DETAILS).map(data_impact).collect(),
            waits_for: awaited
                .take(MAX_DETAILS)
                .map(|job| cut(service_name(job), MAX_NAME_BYTES).to_owned())
                .collect(),
            message: cut(&impact.message, MAX_TEXT_BYTES).to_owned(),
            loss_message: loss_message(impact),
        }
    }

    fn success_summary(&self, gaps: &[SurvivalGap], scenarios: &[Judged<'_>]) -> String {
        let exempt = self.services.values().filter(|one| one.spec.is_exempt_from_survival());
        let exempt: Vec<String> = exempt.map(|one| service_name(one.job).to_owned()).collect();
        if exempt.len() == self.services.len() {
            return "No running service has to survive the loss of a machine".to_owned();
        }
        let zones = if scenarios.iter().any(|one| one.loss.is_zone) { " or zone" } else { "" };
        let mut parts = vec![format!("Survives the loss of any one machine{zones}")];
        parts.extend(self.max_interruption.map(|span| format!(": back within {}", words(span))));
        parts.extend(self.max_lost_writes.map(|span| match span {
            Duration::ZERO => ", losing no synced write".to_owned(),
            _ => format!(", losing up to {} of writes", words(span)),
        }));
        let lags =
            scenarios.iter().flat_map(|one| &one.impacts).any(|(_, impact)| impact.has_replication_lag);
        parts.extend(lags.then(|| "; asynchronous replication can lose writes".to_owned()));
        let starts_empty =
            scenarios.iter().flat_map(|one| &one.impacts).any(|(_, impact)| impact.starts_empty);
        parts.extend(starts_empty.then(|| "; a service restarts without its data".to_owned()));
        let changes_image =
            scenarios.iter().flat_map(|one| &one.impacts).any(|(_, impact)| impact.changes_image);
        parts.extend(changes_image.then(|| "; a service restarts with a different image".to_owned()));
        parts.extend((!exempt.is_empty()).then(|| format!("; exempt: {}", abbreviate(&exempt))));
        let has = |kind: Kind| gaps.iter().any(|gap| gap.kind == kind.as_str());
        parts.extend(has(Kind::Policy).then(|| "; a restart policy can leave a service down".to_owned()));
        parts.extend(has(Kind::Quorum).then(|| "; the managers may lose their quorum".to_owned()));
        parts.extend(
            has(Kind::Entry)
                .then(|| "; visitors need a floating address, managed DNS or a load balancer".to_owned()),
        );
        parts.extend(super::caveats::qualifiers(gaps));
        parts.extend(super::pause::qualifier(gaps));
        parts.concat()
    }
}

/// The worst gap, unless all are warnings.
fn failure_summary(scope: Scope<'_>, gaps: &[SurvivalGap]) -> Option<String> {
    let worst = gaps.first().filter(|gap| gap.severity() > GapSeverity::Warning)?;
    // Several stacks may have a service of the same name.
    let name = if matches!(scope, Scope::Stack { .. }) { &worst.service } else { &worst.job };
    let cause = if name.is_empty() { worst.message.clone() } else { format!("{name}: {}", worst.message) };
    if worst.severity() == GapSeverity::Pending {
        return Some(format!("Not ready for the loss of a machine yet ({cause})"));
    }
    let zones = worst.zones.iter().map(|zone| format!("zone {zone}"));
    let places: Vec<String> = worst.machines.iter().cloned().chain(zones).collect();
    let what = if places.is_empty() { "a machine".to_owned() } else { abbreviate(&places) };
    let others = match gaps.iter().filter(|gap| gap.severity == worst.severity).count() - 1 {
        0 => String::new(),
        1 => ", and has 1 more gap".to_owned(),
        more => format!(", and has {more} more gaps"),
    };
    Some(format!("Does not survive the loss of {what} ({cause}){others}"))
}

fn checked_service(service: &Listed<'_>) -> CheckedService {
    CheckedService {
        namespace: service.job.namespace.to_string(),
        job: service.job.name.to_string(),
        stack: service.spec.job_options.stack.clone(),
        service: service_name(service.job).to_owned(),
        survive: service.spec.job_options.survive.clone(),
    }
}

fn data_impact(data: &Data) -> DataImpact {
    DataImpact {
        name: cut(&data.name, MAX_NAME_BYTES).to_owned(),
        standby_node: data.promoted.clone().unwrap_or_default(),
        lost_writes: data.lost_writes.map(|span| duration(round_up(span))),
        fallback_age: data.fallback_age.map(|age| duration(round_up(age))),
    }
}

fn lost_writes(impact: &Impact) -> Option<Duration> {
    impact.data.iter().filter_map(|data| data.lost_writes).max()
}

/// The same, as far as the settings allow it. A copy that lacks more has a gap.
fn stated_loss(impact: &Impact) -> Option<Duration> {
    impact.data.iter().filter_map(|data| Some(data.lost_writes?.min(data.limit))).max()
}

fn loss_message(impact: &Impact) -> String {
    if impact.starts_empty {
        return "all that is not copied".to_owned();
    }
    if impact.has_replication_lag {
        return "those not yet replicated".to_owned();
    }
    let stranded = || impact.data.iter().filter(|data| data.lost_writes.is_none());
    if impact.task_effect == LossEffect::StaysDown && stranded().next().is_some() {
        let ages: Option<Vec<Duration>> = stranded().map(|data| data.fallback_age).collect();
        return match ages.and_then(|ages| ages.into_iter().max()) {
            Some(age) => format!("{}, unless the machine returns", words(age)),
            None => "all, unless the machine returns".to_owned(),
        };
    }
    let lost = lost_writes(impact).filter(|span| !span.is_zero());
    let excess = if lost > stated_loss(impact) { ", over the limit" } else { "" };
    lost.map_or_else(String::new, |span| format!("up to {}{excess}", words(span)))
}

fn verdict_of(severity: GapSeverity) -> SurvivalVerdict {
    match severity {
        GapSeverity::Unspecified | GapSeverity::Warning => SurvivalVerdict::Survives,
        GapSeverity::Pending => SurvivalVerdict::Pending,
        GapSeverity::Fatal => SurvivalVerdict::Fails,
    }
}

fn round_up(span: Duration) -> Duration {
    Duration::from_secs(span.as_secs().saturating_add(u64::from(span.subsec_nanos() > 0)))
}

fn words(span: Duration) -> String {
    format_duration(round_up(span))
}

fn count(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

fn excess(number: usize, limit: usize) -> u32 {
    count(number.saturating_sub(limit))
}
