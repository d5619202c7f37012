//! Gathers what the state does not show, and proposes the alerts that follow from both.

use std::{collections::BTreeMap, convert::Infallible, time::Duration};

use futures::future::join_all;
use quorate_base::Mono;
use quorate_model::{RaftId, Term};
use quorate_orchestrator::alerts::{
    self, CertificateObservation, Checkup, DiskUse, ManagerObservation, Observations, SiteObservation,
    StackObservation, Validity,
};
use quorate_pki::Profile;
use quorate_raft::MemberStatus;
use quorate_state::{
    State,
    pb::{AlertTransitions, notification_operation::Action},
};
use quorate_wire::{
    api::{
        GetManagerCheckupRequest, GetManagerCheckupResponse, ManagerCertificate,
        notification_service_client::NotificationServiceClient,
    },
    common::{HttpRoute, moment},
};
use tracing::warn;

use super::submit;
use crate::{
    agents::dispatcher::Dispatcher,
    core::{Core, UNREACHABLE_AFTER, scans},
    keys::{self, host_certificates::host_certificates},
    stack_reports,
};

const INTERVAL: Duration = Duration::from_secs(2);
/// A pass reads every task, so a large cluster gets fewer.
const LARGE_INTERVAL: Duration = Duration::from_secs(10);
/// How often managers are asked for a checkup, and certificates are parsed.
const SLOW_INTERVAL: Duration = Duration::from_secs(15);
const CHECKUP_TIMEOUT: Duration = Duration::from_secs(3);
/// The name that the root certificate has among a manager's.
const ROOT: &str = "ca";

pub(super) async fn run(core: Core, dispatcher: Dispatcher, term: Term) -> Result<(), Infallible> {
    let mut observer = Observer {
        core: &core,
        dispatcher,
        first_seen: BTreeMap::new(),
        stacks: BTreeMap::new(),
        sites: BTreeMap::new(),
        slow: None,
    };
    let mut interval = INTERVAL;
    loop {
        core.clock.sleep(interval).await;
        if !core.node.view().has_webhooks() {
            continue;
        }
        observer.refresh().await;
        let view = core.node.view();
        interval = if scans::is_large(&view) { LARGE_INTERVAL } else { INTERVAL };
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
    /// Since when each stack has had a problem, or has had none. By namespace, name and which of the two.
    stacks: BTreeMap<(String, String, bool), Mono>,
    /// The same for sites and gateways, by namespace and subject.
    sites: BTreeMap<(String, String, bool), Mono>,
    slow: Option<SlowFacts>,
}

/// What is too costly to gather in every pass.
struct SlowFacts {
    at: Mono,
    checkups: BTreeMap<RaftId, Checkup>,
    certificates: Vec<CertificateObservation>,
}

impl Observer<'_> {
    async fn refresh(&mut self) {
        let core = self.core;
        let at = core.clock.monotonic();
        if self.slow.as_ref().is_some_and(|slow| at.since(slow.at) < SLOW_INTERVAL) {
            return;
        }
        let members = core.node.status().members;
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
        Observations {
            now: self.core.clock.now(),
            managers,
            node_disks: disks.collect(),
            certificates: self.slow.iter().flat_map(|slow| slow.certificates.clone()).collect(),
            // An older leader would take the alert of a stack or site for one whose subject is gone.
            stacks: if view.has_stacks() { self.observe_stacks(view, now) } else { Vec::new() },
            sites: if view.has_stacks() { self.observe_sites(view, now) } else { Vec::new() },
        }
    }

    fn observe_sites(&mut self, view: &State, now: Mono) -> Vec<SiteObservation> {
        let core = self.core;
        let read =
            |namespace: &str, route: &HttpRoute| stack_reports::certificate(core, view, namespace, route);
        let before = std::mem::take(&mut self.sites);
        let mut all = SiteObservation::all(view, core.clock.now(), &read);
        for site in &mut all {
            let key = (site.namespace.clone(), site.subject.clone(), site.problem.is_some());
            let since = before.get(&key).copied().unwrap_or(now);
            site.unchanged_for = now.since(since);
            self.sites.insert(key, since);
        }
        all
    }

    fn observe_stacks(&mut self, view: &State, now: Mono) -> Vec<StackObservation> {
        let before = std::mem::take(&mut self.stacks);
        let mut all: Vec<_> = stack_reports::all(self.core, view).map(StackObservation::from).collect();
        for stack in &mut all {
            let key = (stack.namespace.clone(), stack.name.clone(), stack.problem.is_some());
            let since = before.get(&key).copied().unwrap_or(now);
            stack.unchanged_for = now.since(since);
            self.stacks.insert(key, since);
        }
        all
    }
}

async fn ask(core: &Core, member: &MemberStatus) -> Option<(RaftId, Checkup)> {
    let channel = core.security.dialer(Profile::Api, &core.api_address(&member.name)).ok()?.connect_lazy();
    let mut client = NotificationServiceClient::new(channel);
    let call = client.get_manager_checkup(GetManagerCheckupRequest {});
    let response = tokio::time::timeout(CHECKUP_TIMEOUT, call).await.ok()?.ok()?.into_inner();
    // The address may be that of a load balancer.
    let is_own = response.meta.as_ref().is_some_and(|meta| meta.manager == member.name);
    is_own.then(|| (member.id, checkup(response)))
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
