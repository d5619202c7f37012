//! Failing gateways and floating addresses, and the sites of jobs that are in no stack.
//! The alert of a stack covers its own sites.

use std::time::Duration;

use quorate_base::time::Timestamp;
use quorate_model::JobId;
use quorate_state::{
    State,
    notification::{AlertKind, node_subject},
    pb::ServiceRecord,
};
use quorate_wire::{api::ConditionSeverity, common::HttpRoute};

use super::{
    Observations,
    survey::{Survey, Verdict},
};
use crate::conditions::{Condition, SecretCertificate, Sites, floating, gateways};

/// Long enough for a network daemon to restart, or for an address to move.
pub(super) const PATIENCE: Duration = Duration::from_secs(10);

/// A site, or a way to the sites, as the leader sees it.
#[derive(Debug, Clone)]
pub struct SiteObservation {
    /// The kind of its alert.
    pub kind: AlertKind,
    /// Empty if it belongs to the cluster.
    pub namespace: String,
    /// The subject of its alert.
    pub subject: String,
    /// Its worst condition that deserves a notification.
    pub problem: Option<Condition>,
    /// Whether it is known to work. Neither another attempt nor another alert is a recovery.
    pub works: bool,
    /// For how long it counts as having had a problem, or none. See [`super::History`].
    pub lasted: Duration,
}

impl SiteObservation {
    /// Everything that can have one of these alerts. `read` opens the certificate of a route of a namespace.
    #[must_use]
    pub fn all(
        view: &State,
        now: Timestamp,
        read: &dyn Fn(&str, &HttpRoute) -> SecretCertificate,
    ) -> Vec<Self> {
        let routed: Vec<_> =
            view.list::<ServiceRecord>("").filter(|record| !record.routes.is_empty()).collect();
        let mut all = Vec::new();
        // Without a route, no gateway is meant to listen.
        for gateway in view.gateways().iter().filter(|_| !routed.is_empty()) {
            let subject = node_subject(gateway.node.name.as_str());
            let seen =
                Self::new(AlertKind::GatewayFailed, "", subject, gateways::of_node(gateway).as_slice());
            all.push(Self { works: gateway.works(), ..seen });
        }
        for status in view.floating_statuses() {
            let found = floating::of_address(&status);
            all.push(Self::new(AlertKind::GatewayFailed, "", floating::subject(&status), found.as_slice()));
        }
        let sites = Sites::new(view, now);
        for record in routed.into_iter().filter(|record| is_running_without_stack(view, record)) {
            let namespace = record.namespace.as_str();
            let found = sites.of_service(record, &record.routes, &|route| read(namespace, route));
            all.push(Self::new(AlertKind::SiteUnhealthy, namespace, format!("job {}", record.name), &found));
        }
        all
    }

    fn new(kind: AlertKind, namespace: &str, subject: String, conditions: &[Condition]) -> Self {
        let is_unserved =
            |one: &Condition| matches!(one.severity, ConditionSeverity::Pending | ConditionSeverity::Down);
        Self {
            kind,
            namespace: namespace.to_owned(),
            subject,
            problem: conditions.iter().find(|one| one.deserves_alert()).cloned(),
            works: !conditions.iter().any(is_unserved),
            lasted: Duration::ZERO,
        }
    }
}

fn is_running_without_stack(view: &State, record: &ServiceRecord) -> bool {
    let job = view.job(JobId(record.job)).filter(|job| job.status.wants_tasks());
    job.and_then(|job| job.spec()).is_some_and(|spec| spec.job_options.stack.is_empty())
}

pub(super) fn judge(survey: &mut Survey<'_>, seen: &Observations) {
    for site in &seen.sites {
        survey.judge(site.kind, &site.namespace, &site.subject, verdict(site));
    }
}

fn verdict(site: &SiteObservation) -> Verdict {
    match &site.problem {
        _ if site.lasted < PATIENCE => Verdict::Undecided,
        Some(Condition { subject, reason, message, remedy, .. }) => {
            let part = if *subject == site.subject { String::new() } else { format!("{subject}: ") };
            Verdict::failing_as(reason.as_str(), format!("{part}{message}; {remedy}"))
        }
        None if site.works => Verdict::Fine("it can serve visitors again"),
        None => Verdict::Undecided,
    }
}
