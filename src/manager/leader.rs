//! Leader duties, which start after the election and a read barrier. Most wait until the version floor is reached.
//!
//! A term's duties run in one task group and stop before the next term's start. They keep no authoritative state in
//! memory, so a new leader continues from the replicated state alone.

mod acme;
mod ca;
mod clock;
mod consistency_check;
mod controller;
mod devices;
mod dns;
mod image_updates;
mod images;
mod members;
mod notifications;
mod one_offs;
mod peer_health;
mod promises;
mod sources;
mod stack_operations;
#[cfg(test)]
mod tests;
mod version;
mod volumes;

use std::{sync::Arc, time::Duration};

use quorate_base::tasks::{TaskGroup, TaskKind};
use quorate_model::{ClusterVersion, Epoch, Name, Settings, Term};
use quorate_raft::Leadership;
use quorate_state::{Actor, Command, Rejection, State};
use tokio::sync::watch;
use tracing::{info, warn};

use crate::{
    agents::{
        absences::Absences,
        dispatcher::Dispatcher,
        leading::{Fence, Leading},
        liveness::{self, Liveness, Unheard},
        network_map,
    },
    core::{Core, floor, proposer::WriteError},
};

/// How long the duties of a term may take to end.
const STOP_DEADLINE: Duration = Duration::from_secs(2);
/// How long duties survive the loss of the quorum if no newer term is known. A CPU-starved leader regains it
/// quickly, unless thousands of agents reconnect. It commits nothing meanwhile, and redirected agents keep most of
/// their lease.
const GRACE: Duration = Duration::from_secs(1);
/// How long to be without a leader before logging a warning. Much longer than an election.
const LEADERLESS: Duration = Duration::from_secs(5);
/// Pause after a failed start of duties.
const RETRY: Duration = Duration::from_millis(50);

/// How long a leader that has moved tries another manager's old address.
const KNOCK: Duration = Duration::from_secs(1);

/// Follows the leadership and runs the duties while this manager leads.
pub(crate) struct Duties {
    core: Core,
    dispatcher: Dispatcher,
    leading: watch::Sender<Option<Leading>>,
    config: DutiesConfig,
}

/// The part of a manager's configuration that its duties follow.
pub(crate) struct DutiesConfig {
    /// The settings of a new cluster.
    pub(crate) initial: Settings,
    /// The interval between consistency checks.
    pub(crate) compare: Duration,
}

impl Duties {
    /// Spawns the supervisor in `group`. `leading` publishes the leader context while duties run.
    pub(crate) fn start(
        core: Core,
        dispatcher: Dispatcher,
        config: DutiesConfig,
        leading: watch::Sender<Option<Leading>>,
        group: &TaskGroup,
    ) {
        group.spawn(TaskKind::best_effort("version floor"), floor::watch(core.clone()));
        let duties = Self { core, dispatcher, leading, config };
        let terms = group.child("duties");
        group.spawn(TaskKind::critical("leadership").drains(), duties.follow(terms));
    }

    async fn follow(self, terms: TaskGroup) -> Result<(), std::convert::Infallible> {
        let mut leadership = self.core.node.leadership();
        let mut log = LeaderLog::default();
        let mut unheard = None;
        loop {
            let now = leadership.borrow_and_update().clone();
            log.follows(&now);
            if now.me && !terms.is_cancelled() {
                let term = terms.child(&format!("term-{}", now.term));
                let lost = lost(&mut leadership, now.term);
                tokio::select! {
                    biased;
                    () = terms.cancelled() => {}
                    () = lost => {}
                    () = self.lead(now.term, &term, log.predecessor.as_deref(), &mut unheard) => {}
                }
                if let Some(ended) = self.leading.send_replace(None) {
                    unheard = Some(ended.liveness.unheard(&self.core.node.view()));
                }
                let clean = term.shutdown(STOP_DEADLINE).await.is_clean();
                info!(term = now.term.0, clean, "leader duties ended");
                let after = leadership.borrow().clone();
                if after.leader.is_none() && after.term == now.term && !terms.is_cancelled() {
                    log.warn_leaderless(&self.core);
                }
                continue;
            }
            let leaderless = now.leader.is_none() && now.term.0 > 0 && !log.leaderless;
            tokio::select! {
                biased;
                () = terms.cancelled() => return Ok(()),
                changed = leadership.changed() => if changed.is_err() { return Ok(()) },
                () = tokio::time::sleep(LEADERLESS), if leaderless => log.warn_leaderless(&self.core),
            }
        }
    }

    /// Runs until the term's group fails; the caller ends it when leadership is lost.
    async fn lead(
        &self,
        term: Term,
        group: &TaskGroup,
        predecessor: Option<&str>,
        unheard: &mut Option<Unheard>,
    ) {
        info!(term = term.0, "elected leader; waiting for earlier entries to be applied");
        while let Err(error) = self.core.node.read_index().await {
            warn!(term = term.0, %error, "read barrier for the new term failed; retrying");
            tokio::time::sleep(RETRY).await;
        }
        while let Err(error) = self.prepare(term).await {
            warn!(term = term.0, %error, "cannot initialize the cluster; retrying");
            tokio::time::sleep(RETRY).await;
        }
        let view = self.core.node.view();
        // Before the duty `members` records the new address.
        let is_hard_to_find = self.has_moved(&view) && !self.is_any_manager_in_place(&view).await;
        members::start(&self.core, term, group);
        peer_health::start(&self.core, group);
        version::start(&self.core, term, group);
        tokio::select! {
            biased;
            () = self.core.version_reached(ClusterVersion::FLOOR) => {}
            failure = group.failed() => {
                warn!(term = term.0, %failure, "a leader duty failed; restarting all duties");
                return;
            }
        }
        let view = self.core.node.view();
        let fence = Fence { epoch: view.epoch(), term };
        let liveness = Arc::new(Liveness::new(self.core.clock.clone(), self.core.suspect_for));
        if let Some(unheard) = unheard.take() {
            liveness.inherit(unheard);
        }
        if let Some(node) = predecessor.and_then(|name| view.node_named(&name.parse().ok()?)) {
            liveness.succeed(node.id);
        }
        if is_hard_to_find {
            let limit = quorate_base::format_duration(liveness::AFTER_MOVE);
            info!(limit, "the leader's address has changed; waiting for the nodes to find it");
            liveness.await_nodes(&view);
        }
        let network = network_map::Feed::start(&self.core.node, group);
        let tls = network_map::TlsFeed::start(&self.core, group);
        let absences = Absences::default();
        one_offs::start(&self.core, term, absences.clone(), group);
        let leading =
            Leading { fence, tls, network, absences, group: group.clone(), liveness: liveness.clone() };
        let timekeeper = liveness.clone();
        let node = self.core.node.clone();
        group.spawn(TaskKind::critical("lease clock"), async move { timekeeper.keep_time(&node).await });
        clock::start(&self.core, term, group);
        ca::start(&self.core, term, group);
        acme::start(&self.core, term, group);
        dns::start(&self.core, term, group);
        consistency_check::start(&self.core, term, self.config.compare, group);
        controller::start(&self.core, term, liveness, group);
        volumes::start(&self.core, &self.dispatcher, term, group);
        image_updates::start(&self.core, &self.dispatcher, term, group);
        images::start(&self.core, &self.dispatcher, term, group);
        group.spawn(
            TaskKind::critical("devices"),
            devices::run(self.core.clone(), self.dispatcher.clone(), term),
        );
        sources::start(&self.core, &self.dispatcher, term, group);
        stack_operations::start(&self.core, &self.dispatcher, term, group);
        group.spawn(TaskKind::best_effort("promises"), promises::run(self.core.clone(), term));
        notifications::start(&self.core, &self.dispatcher, term, group);
        self.dispatcher.start_term(term, group);
        self.leading.send_replace(Some(leading));
        info!(term = term.0, revision = view.applied().index.0, "leader duties started");
        let failure = group.failed().await;
        warn!(term = term.0, %failure, "a leader duty failed; restarting all duties");
    }

    /// Whether the state has this manager on another host. No earlier leader has then seen it here, so the nodes may
    /// know no address of any manager.
    fn has_moved(&self, view: &State) -> bool {
        let host = |address: &str| address.rsplit_once(':').map(|(host, _)| host.to_owned());
        let identity = self.core.node.identity();
        view.manager(identity.id).is_some_and(|recorded| host(&recorded.raft_addr) != host(&identity.addr))
    }

    /// Whether another manager still listens where the state has it. Live nodes then find the leader through that one.
    async fn is_any_manager_in_place(&self, view: &State) -> bool {
        let own = self.core.node.identity().id;
        let others = view.managers().filter(|manager| manager.id != own);
        let addresses: Vec<String> = others.map(|manager| manager.agent_addr.clone()).collect();
        let knocks = addresses.iter().map(|address| tokio::time::timeout(KNOCK, quorate_pki::knock(address)));
        let answers = futures::future::join_all(knocks.collect::<Vec<_>>()).await;
        answers.iter().any(|answer| matches!(answer, Ok(Ok(()))))
    }

    /// Writes the ID and initial settings of a new cluster.
    async fn prepare(&self, term: Term) -> Result<(), WriteError> {
        let view = self.core.node.view();
        if view.cluster().is_some() {
            return Ok(());
        }
        let actor = Actor::Manager(self.core.name.clone());
        let settings = Command::UpdateSettings { settings: self.config.initial.clone() };
        self.core.proposer.submit_fenced(actor.clone(), term, settings).await?;
        let identity = self.core.node.identity();
        // A leader was elected, so the cluster was formed, so it has its identity.
        let Some(cluster) = identity.cluster else { return Err(WriteError::Unknown) };
        let init = Command::InitCluster { cluster, epoch: Epoch(identity.epoch) };
        match self.core.proposer.submit_fenced(actor, term, init).await {
            Ok(_) | Err(WriteError::Rejected(Rejection::AlreadyInitialised)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

/// Logs each leadership change once.
#[derive(Default)]
struct LeaderLog {
    leader: Option<(Term, String)>,
    /// The other manager that led before that one.
    predecessor: Option<String>,
    /// Whether the absence of a leader has been logged.
    leaderless: bool,
}

impl LeaderLog {
    fn follows(&mut self, now: &Leadership) {
        let Some(leader) = &now.leader else { return };
        self.leaderless = false;
        let before = self.leader.replace((now.term, leader.name.clone()));
        if before != self.leader {
            let before = before.map(|(_, name)| name);
            info!(term = now.term.0, leader = leader.name, before, "new leader elected");
            self.predecessor = before.filter(|name| *name != leader.name);
        }
    }

    /// Warns that there is no leader.
    fn warn_leaderless(&mut self, core: &Core) {
        self.leaderless = true;
        let status = core.node.status();
        if status.removed {
            return;
        }
        let me = status.id;
        let voters = status.members.iter().filter(|member| member.voter);
        // Only a former leader knows which peers stopped responding.
        let lost = voters.clone().filter(|m| m.id != me && m.last_answer.is_some_and(|ago| ago >= GRACE));
        let mut silent: Vec<&str> = lost.map(|member| member.name.as_str()).collect();
        silent.sort_unstable();
        let silent = Some(silent.join(", ")).filter(|names| !names.is_empty());
        let needed = voters.count() / 2 + 1;
        match core.slowness() {
            Some(causes) => warn!(silent, needed, causes, "no leader yet: slow managers delay the election"),
            None => warn!(
                silent,
                needed, "no leader: writes are unavailable until a quorum of managers is connected"
            ),
        }
    }
}

/// Waits until another leader or term appears, or the quorum has been lost for longer than [`GRACE`].
async fn lost(leadership: &mut watch::Receiver<Leadership>, term: Term) {
    loop {
        if leadership.wait_for(|l| !l.me || l.term != term).await.is_err() {
            return;
        }
        let settled = leadership.wait_for(|l| l.me || l.term != term || l.leader.is_some());
        match tokio::time::timeout(GRACE, settled).await {
            Ok(Ok(now)) if now.me && now.term == term => {}
            _ => return,
        }
    }
}

/// The actor of a manager's own commands.
fn actor(name: &Name) -> Actor {
    Actor::Manager(name.clone())
}
