//! Gathers what the state does not show, and proposes the alerts that follow from both.

use std::{collections::BTreeMap, convert::Infallible, time::Duration};

use futures::future::join_all;
use quorate_base::Mono;
use quorate_model::{RaftId, Revision, Term};
use quorate_orchestrator::alerts::{
    self, CertificateObservation, Checkup, DiskUse, History, ManagerObservation, Observations,
    SiteObservation, StackObservation, Validity,
};
use quorate_raft::MemberStatus;
use quorate_state::{
    State,
    pb::{AlertTransitions, OpenAlert, notification_operation::Action},
};
use quorate_wire::{
    api::{GetManagerCheckupResponse, ManagerCertificate},
    common::{HttpRoute, moment},
};
use tracing::warn;

use super::submit;
use crate::{
    agents::dispatcher::Dispatcher,
    core::{Core, UNREACHABLE_AFTER, scans},
    keys::{self, host_certificates::host_certificates},
    stack_reports, webhook,
};

const INTERVAL: Duration = Duration::from_secs(2);
/// A pass reads every task, so a large cluster gets fewer.
const LARGE_INTERVAL: Duration = Duration::from_secs(10);
/// Without a webhook, the passes only keep the history. A large or idle cluster then gets one this often.
const HISTORY_INTERVAL: Duration = Duration::from_secs(60);
/// How often managers are asked for a checkup, and certificates are parsed.
const SLOW_INTERVAL: Duration = Duration::from_secs(15);
/// The name that the root certificate has among a manager's.
const ROOT: &str = "ca";

pub(super) async fn run(core: Core, dispatcher: Dispatcher, term: Term) -> Result<(), Infallible> {
    let mut observer = Observer {
        core: &core,
        dispatcher,
        first_seen: BTreeMap::new(),
        history: History::default(),
        slow: None,
    };
    let mut interval = INTERVAL;
    let mut last_pass = None;
    loop {
        core.clock.sleep(interval).await;
        if !observer.is_pass_due(last_pass) {
            continue;
        }
        observer.refresh().await;
        let view = core.node.view();
        last_pass = Some((view.applied().index, core.clock.monotonic()));
        interval = match (scans::is_large(&view), view.has_webhooks()) {
            (false, _) => INTERVAL,
            (true, true) => LARGE_INTERVAL,
            (true, false) => HISTORY_INTERVAL,
        };
        let decide = || alerts::transitions(&view, &observer.observe(&view));
        let transitions = scans::SUMMARIES.run(stack_reports::are_large(&view), decide).await;
        scans::release(view);
        if !transitions.is_empty()
            && let Err(error) =
                submit(&core, term, Action::Transitions(AlertTransitions { transitions })).await
        {
            warn!(%error, "cannot record alerts; retrying");
        }
    }
}

struct Observer<'a> {
    core: &'a Core,
    dispatcher: Dispatcher,
    /// Since when this leader has expected each member to respond.
    first_seen: BTreeMap<RaftId, Mono>,
    history: History,
    slow: Option<SlowFacts>,
}

/// What is too costly to gather in every pass.
struct SlowFacts {
    at: Mono,
    checkups: BTreeMap<RaftId, Checkup>,
    certificates: Vec<CertificateObservation>,
}

impl Observer<'_> {
    /// `last` is the revision and the time of the last pass.
    fn is_pass_due(&self, last: Option<(Revision, Mono)>) -> bool {
        let view = self.core.node.view();
        let is_unchanged = last.is_some_and(|(revision, at)| {
            revision == view.applied().index && self.core.clock.monotonic().since(at) < HISTORY_INTERVAL
        });
        let has_silent_member = || {
            let status = self.core.node.status();
            let mut others = status.members.iter().filter(|member| member.id != status.id);
            others.any(|member| member.last_answer.is_none_or(|ago| ago >= UNREACHABLE_AFTER))
        };
        let may_change_with_time =
            || self.history.has_problems() || view.count::<OpenAlert>() > 0 || has_silent_member();
        view.has_webhooks() || !is_unchanged || may_change_with_time()
    }

    async fn refresh(&mut self) {
        let core = self.core;
        let at = core.clock.monotonic();
        if self.slow.as_ref().is_some_and(|slow| at.since(slow.at) < SLOW_INTERVAL) {
            return;
        }
        // The history alone is not worth connections between idle managers.
        let members = if core.node.view().has_webhooks() { core.node.status().members } else { Vec::new() };
        let answers = join_all(members.iter().map(|member| ask(core, member)).collect::<Vec<_>>()).await;
        let checkups = answers.into_iter().flatten().collect();
        self.slow = Some(SlowFacts { at, checkups, certificates: certificates(core) });
    }

    fn observe(&mut self, view: &State) -> Observations {
        let status = self.core.node.status();
        let now = self.core.clock.monotonic();
        let limit = self.core.node.extend_deadline(UNREACHABLE_AFTER);
        self.first_seen.retain(|id, _| status.members.iter().any(|member| member.id == *id));
        let mut managers = Vec::new();
        for member in &status.members {
            let expected_for = now.since(*self.first_seen.entry(member.id).or_insert(now));
            managers.push(ManagerObservation {
                name: member.name.clone(),
                is_responding: member.id == status.id || member.last_answer.is_some_and(|ago| ago < limit),
                silence: member.last_answer.unwrap_or(Duration::MAX).min(expected_for),
                checkup: self.slow.as_ref().and_then(|slow| slow.checkups.get(&member.id).cloned()),
            });
        }
        let disks = view.nodes().filter_map(|node| {
            let (used, capacity) = self.dispatcher.heartbeats().disk(node.id)?;
            Some((node.id, DiskUse { used, capacity }))
        });
        let mut seen = Observations {
            now: self.core.clock.now(),
            managers,
            node_disks: disks.collect(),
            certificates: self.slow.iter().flat_map(|slow| slow.certificates.clone()).collect(),
            stacks: self.stacks(view),
            sites: self.sites(view),
            runtimes: BTreeMap::new(),
        };
        self.history.weigh(view, &mut seen, now);
        seen
    }

    fn sites(&self, view: &State) -> Vec<SiteObservation> {
        let core = self.core;
        let read =
            |namespace: &str, route: &HttpRoute| stack_reports::certificate(core, view, namespace, route);
        SiteObservation::all(view, core.clock.now(), &read)
    }

    fn stacks(&self, view: &State) -> Vec<StackObservation> {
        stack_reports::all(self.core, view).map(StackObservation::from).collect()
    }
}

async fn ask(core: &Core, member: &MemberStatus) -> Option<(RaftId, Checkup)> {
    Some((member.id, checkup(webhook::checkup::ask(core, &member.name).await?)))
}

fn checkup(response: GetManagerCheckupResponse) -> Checkup {
    let named = |one: ManagerCertificate| {
        let validity = Validity { start: moment(&one.start_time?), end: moment(&one.expire_time?) };
        Some((one.name, validity))
    };
    // Every manager has the root, which has an alert of its own.
    let own = response.certificates.into_iter().filter(|one| one.name != ROOT);
    Checkup {
        disk: Some(DiskUse { used: response.disk_bytes, capacity: response.disk_capacity_bytes }),
        backup_error: response.backup_error,
        certificates: own.filter_map(named).collect(),
    }
}

/// Those of routed hosts, and the root.
fn certificates(core: &Core) -> Vec<CertificateObservation> {
    let key = keys::data_key(core).ok();
    let hosts =
        host_certificates(&core.node.view(), key.as_ref()).into_iter().map(|one| CertificateObservation {
            namespace: one.namespace,
            subject: format!("host {}", one.host),
            validity: one.validity.map(|(start, end)| Validity { start, end }),
        });
    let own = core.security.tls().map(|tls| tls.validities()).unwrap_or_default();
    let root =
        own.into_iter().filter(|(name, ..)| *name == ROOT).map(|(_, start, end)| CertificateObservation {
            namespace: String::new(),
            subject: "certificate authority".to_owned(),
            validity: Some(Validity { start, end }),
        });
    hosts.chain(root).collect()
}
