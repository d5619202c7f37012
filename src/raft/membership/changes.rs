//! Executes join requests and operators' membership changes on the leader, by the rules in
//! [`roster`](super::roster).
//!
//! Desired roles are part of the replicated membership and each member requests its own next step, so the
//! leader keeps no state.

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::errors::{ClientWriteError, RaftError};
use openraft::{ChangeMembers, ServerState};
use quorate_base::Timestamp;
use quorate_base::sync::lock;
use quorate_model::RaftId;
use quorate_wire::raft as pb;
use quorate_wire::raft::raft_service_client::RaftServiceClient;
use tokio::sync::MutexGuard;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use crate::codec::get_member;
use crate::core::Core;
use crate::error::MembershipError;
use crate::membership::roster::{Liveness, Member, MemberChange, Plan, Roster, Step};
use crate::monitor::clocks::ClockOffset;
use crate::status::{Metrics, leader_info};
use crate::transport::peers::{epoch_of, outdated};
use crate::transport::service::{get_cluster, put_cluster};
use crate::types::{DesiredRole, Peer, TypeConfig, term_of};

/// How long an operator's request waits for a member that it names to respond.
const RESPONSE_PATIENCE: Duration = Duration::from_secs(3);
/// How long it waits for the probes to find a port that was just opened. The refusal must reach the client before
/// its attempt times out.
const PROBE_PATIENCE: Duration = Duration::from_millis(750);
/// How often the request is evaluated meanwhile.
const RESPONSE_POLL: Duration = Duration::from_millis(20);

/// Options for a membership change.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ChangeOptions {
    /// Allow an even number of voters.
    pub allow_even: bool,
    /// Validate the change without making it.
    pub dry_run: bool,
}

impl Core {
    /// Moves the caller one step towards its desired role.
    pub(crate) async fn join(&self, request: pb::JoinRequest) -> Result<pb::JoinResponse, Status> {
        let member = request.member.ok_or_else(|| Status::invalid_argument("the request names no member"))?;
        let header = self.header.get();
        let cluster = header.cluster.ok_or_else(|| Status::unavailable("this manager has no cluster yet"))?;
        if let Some(theirs) = get_cluster(&request.cluster)?.filter(|theirs| *theirs != cluster) {
            tracing::warn!(name = member.name, addr = member.addr, %theirs, ours = %cluster, "refused a manager of another cluster");
            return Err(Status::failed_precondition(format!(
                "manager {} belongs to cluster {theirs}, this is cluster {cluster}: correct its list of managers, or \
                 give it an empty data directory",
                member.name
            )));
        }
        same_epoch(epoch_of(header.epoch), request.epoch)?;
        if self.metrics().state == ServerState::Leader {
            self.refuse_moving_copy(member.id, &member.addr).await?;
        }
        let _one = self.changing.lock().await;
        let roster = self.roster().await.map_err(|e| self.refused(e))?;
        let (id, peer) = get_member(member);
        self.refuse_if_too_old(&peer).map_err(|e| Status::failed_precondition(e.to_string()))?;
        // Redirect existing links to the member's current address.
        let listed = roster.members.get(&id).map_or(&peer.addr, |member| &member.peer.addr);
        self.peers.is_at(id, listed, &peer.addr);
        let mut voter = roster.voters().contains(&id);
        let mut waits_for = String::new();
        let step = match roster.step(id, &peer) {
            // Another disk replaced it while it was offline.
            Step::Add { old, .. } if request.was_member => {
                self.refuse_earlier_disk(&roster, &old, id).await?;
                Step::Unknown
            }
            wait @ Step::Wait(_) => self.swap_in(&roster, id).map_or(wait, Step::Promote),
            step => step,
        };
        match step {
            Step::Done => {}
            Step::Move(peer) => {
                let moved = ChangeMembers::SetNodes([(id, peer)].into());
                self.change_members(moved, true).await.map_err(|e| self.refused(e))?;
            }
            Step::Add { old, desired_role } => {
                for id in &old {
                    refuse_if_alive(&roster, *id, self.liveness(&roster, *id).await)?;
                }
                // A clone advertises its original's address, and would displace the original while that restarts.
                if self.identify(&peer.addr).await.is_none_or(|there| there.raft_id != id) {
                    return Err(Status::unavailable(format!(
                        "the leader cannot reach this manager at {}",
                        peer.addr
                    )));
                }
                let plan = roster.replace_disk(old, id, &peer, desired_role);
                self.execute(plan).await.map_err(|e| self.refused(e))?;
            }
            Step::Promote(plan) => {
                self.refuse_namesake(&roster, id, &peer).await?;
                self.execute(plan).await.map_err(|e| self.refused(e))?;
                voter = true;
            }
            // A successful response would imply membership.
            Step::Wait(why) if !roster.members.contains_key(&id) => return Err(Status::unavailable(why)),
            Step::Wait(why) => waits_for = why,
            Step::Unknown => {
                // A former leader may not know of a member that was added since.
                self.confirm_leadership().await.map_err(|_| not_leader(&self.metrics()))?;
                return Err(Status::not_found(format!(
                    "{} is not a manager of cluster {cluster}",
                    peer.name
                )));
            }
        }
        Ok(pb::JoinResponse { cluster: put_cluster(cluster), epoch: header.epoch.max(1), voter, waits_for })
    }

    /// The plan by which the waiting learner `id` takes the place of a voter that is lost or in a crowded zone.
    fn swap_in(&self, roster: &Roster, id: u64) -> Option<Plan> {
        let spare = &roster.members.get(&id)?.peer.name;
        if let Some(plan) = roster.swap_in(id) {
            tracing::warn!(spare, "a voter is lost; a spare manager takes its place");
            return Some(plan);
        }
        let zone = |(id, member): (&u64, &Member)| Some((*id, self.zone_of(*id, &member.peer.name)?));
        let plan = roster.spread_over_zones(id, &roster.members.iter().filter_map(zone).collect())?;
        tracing::info!(
            spare,
            "a spare manager takes the place of a voter, to spread the voters over more zones"
        );
        Some(plan)
    }

    /// Adds a manager at its own request, unless its name is in the membership.
    pub(crate) async fn add_invited(&self, member: &pb::Member) -> Result<(), Status> {
        if !self.metrics().membership_config.nodes().any(|(_, peer)| peer.name == member.name) {
            self.add(&member.addr, false, ChangeOptions::default()).await.map_err(|e| self.refused(e))?;
        }
        Ok(())
    }

    fn refused(&self, e: MembershipError) -> Status {
        match e {
            MembershipError::NotLeader { .. } => not_leader(&self.metrics()),
            e => Status::unavailable(e.to_string()),
        }
    }

    /// The current roster, on the leader. Completes an interrupted joint change first.
    async fn roster(&self) -> Result<Roster, MembershipError> {
        let metrics = self.metrics();
        if metrics.state != ServerState::Leader {
            return Err(MembershipError::NotLeader { leader: self.other_leader() });
        }
        if let [former, .., next] = metrics.membership_config.get_joint_config().as_slice() {
            let leaves = |id: &&u64| {
                let peer = metrics.membership_config.get_node(id);
                !next.contains(id) && peer.is_some_and(|peer| !peer.desired_role.outlasts_vote())
            };
            let gone: BTreeSet<u64> = former.iter().filter(leaves).copied().collect();
            let peers = gone.iter().filter_map(|id| metrics.membership_config.get_node(id));
            let names: Vec<String> = peers.map(|peer| peer.name.clone()).collect();
            let finish = vec![ChangeMembers::RemoveNodes(gone), ChangeMembers::AddVoterIds(BTreeSet::new())];
            self.change_members(ChangeMembers::Batch(finish), true).await?;
            lock(&self.completed_removals).extend(names);
        }
        self.hear_voters().await;
        Ok(self.monitored_roster(self.silence()))
    }

    /// Completes a previous leader's joint change, if this node leads.
    pub(crate) async fn finish_change(&self) {
        let metrics = self.metrics();
        if metrics.state == ServerState::Leader && metrics.membership_config.get_joint_config().len() > 1 {
            let _one = self.changing.lock().await;
            if let Err(error) = self.roster().await {
                tracing::warn!(%error, "a membership change is incomplete; retrying");
            }
        }
    }

    /// Executes a plan. A leader that would lose its vote transfers leadership and returns `NotLeader`, so
    /// the caller retries on the next leader.
    async fn execute(&self, plan: Plan) -> Result<(), MembershipError> {
        if let Some(successors) = plan.successors {
            let successor = || self.best_voter(|id| successors.contains(&id));
            return Err(match self.hand_over(successor).await {
                true => MembershipError::NotLeader { leader: self.other_leader() },
                false => MembershipError::NoTransferTarget,
            });
        }
        if plan.steps.is_empty() {
            return Ok(());
        }
        self.change_members(ChangeMembers::Batch(plan.steps), plan.retain).await
    }

    /// Changes the membership and waits until that is committed and visible in the metrics. With `retain`,
    /// removed voters become learners.
    pub(crate) async fn change_members(
        &self,
        change: ChangeMembers<u64, Peer>,
        retain: bool,
    ) -> Result<(), MembershipError> {
        let metrics = self.metrics();
        let votes = metrics.membership_config.voter_ids().any(|id| id == self.id);
        if !votes {
            // It leads only until its own removal is committed; the next leader makes the change.
            return Err(MembershipError::NotLeader { leader: None });
        }
        if metrics.state == ServerState::Leader && self.unconfirmed(&metrics) >= self.silence() {
            // Without a quorum the change would stay in the log with an unknown outcome.
            return Err(MembershipError::NotLeader { leader: None });
        }
        tracing::debug!(?change, "changing membership");
        let changed = async {
            // openraft refuses a change until the leader has committed an entry of its own term.
            let is_settled = |now: &Metrics| {
                let still_leads =
                    now.state == ServerState::Leader && now.current_term == metrics.current_term;
                let has_committed = now.cluster_committed.is_some_and(|id| term_of(&id) == now.current_term);
                has_committed || !still_leads
            };
            // If consensus has ended, the next call reports it.
            let _ = self.raft.wait(None).metrics(is_settled, "the first commit of the term").await;
            let done = self.raft.change_membership(change, retain).await?;
            let published = |metrics: &Metrics| *metrics.membership_config.log_id() >= Some(done.log_id);
            // An error means that consensus has ended, which others report.
            let _ = self.raft.wait(None).metrics(published, "the change of members").await;
            let (voters, others) = names(&self.metrics());
            tracing::info!(voters, others, "the managers have changed");
            Ok(())
        };
        // A change of voters can take two commits, so the deadline is extended twice.
        match tokio::time::timeout(self.timing.extend(self.propose_timeout()), changed).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(e)) => Err(refusal(&self.metrics(), e)),
            Err(_) => Err(MembershipError::Unknown("timed out".to_owned())),
        }
    }

    /// Removes a new member if the old one with its name turns out to be alive. While that is unclear the new
    /// member waits, because only an operator can undo a removal.
    async fn refuse_namesake(&self, roster: &Roster, id: u64, peer: &Peer) -> Result<(), Status> {
        for old in roster.same_name(id, peer) {
            let liveness = self.liveness(roster, old).await;
            if liveness == Liveness::Alive {
                let leaves = ChangeMembers::RemoveNodes([id].into());
                self.change_members(leaves, true).await.map_err(|e| self.refused(e))?;
            }
            refuse_if_alive(roster, old, liveness)?;
        }
        Ok(())
    }

    /// Makes the former member `id` start over if it runs where its `successors` ran: their machine was rolled back.
    async fn refuse_earlier_disk(
        &self,
        roster: &Roster,
        successors: &BTreeSet<u64>,
        id: u64,
    ) -> Result<(), Status> {
        for successor in successors.iter().filter_map(|successor| roster.members.get(successor)) {
            if self.identify(&successor.peer.addr).await.is_none_or(|there| there.raft_id != id) {
                return Ok(());
            }
        }
        // A former leader may have the order of the disks wrong.
        let led = self.confirm_leadership().await.map_err(|_| not_leader(&self.metrics()))?;
        let promise = pb::Promise { run: 0, term: led.term, log_end: led.index + 1 };
        let reason = format!("manager {} knows a later store at its address", self.peer.name);
        Err(self.accuse(id, reason, promise, promise.log_end))
    }

    async fn are_gone(&self, roster: &Roster, members: &BTreeSet<u64>) -> bool {
        for id in members {
            if self.liveness(roster, *id).await != Liveness::Gone {
                return false;
            }
        }
        true
    }

    /// Probes a member's address to see whether it is alive.
    async fn liveness(&self, roster: &Roster, id: u64) -> Liveness {
        let Some(member) = roster.members.get(&id) else { return Liveness::Gone };
        roster.liveness(id, self.identify(&member.peer.addr).await.map(|response| response.raft_id))
    }

    /// Identifies the manager at `addr`; `None` on failure.
    pub(crate) async fn identify(&self, addr: &str) -> Option<pb::IdentifyResponse> {
        self.probe(addr).await.ok().map(|(response, _)| response)
    }

    /// Identifies the manager at `addr` and measures its offset from the median clock.
    async fn probe(&self, addr: &str) -> Result<(pb::IdentifyResponse, Option<ClockOffset>), String> {
        self.probe_with(self.peers.non_member(addr).map_err(|e| e.to_string())?).await
    }

    /// [`Self::probe`] over a given connection.
    pub(super) async fn probe_with(
        &self,
        mut client: RaftServiceClient<Channel>,
    ) -> Result<(pb::IdentifyResponse, Option<ClockOffset>), String> {
        let call = client.identify(Request::new(pb::IdentifyRequest {
            name: self.peer.name.clone(),
            ..Default::default()
        }));
        let asked = self.clock.now();
        let begun = self.clock.monotonic();
        let response = tokio::time::timeout(self.read_timeout(), call).await;
        let response = response.map_err(|_| "timed out".to_owned())?;
        let response = response.map_err(|status| match status.code() {
            Code::Unimplemented => {
                "this is not a Raft port: use the manager's raft.listen address".to_owned()
            }
            code if status.message().is_empty() => code.to_string(),
            _ => status.message().to_owned(),
        });
        let response = response?.into_inner();
        let shows = (response.clock_ms > 0).then(|| Timestamp::from_millis(response.clock_ms));
        let ahead = |shows| ClockOffset::found(asked, self.clock.monotonic().since(begun), shows);
        let offset = shows.map(|shows| self.offset_from_median(ahead(shows)));
        Ok((response, offset))
    }
}

/// Operator requests. Each is validated first and applied atomically.
impl Core {
    /// Adds the manager at `addr` as a learner, to be promoted unless `learner` is set. For an existing
    /// member, updates the desired role. Returns its name.
    pub(crate) async fn add(
        &self,
        addr: &str,
        learner: bool,
        options: ChangeOptions,
    ) -> Result<String, MembershipError> {
        let found = self.validate_candidate(addr).await?;
        let _one = self.changing.lock().await;
        let roster = self.roster().await?;
        let plan = match roster.step(found.0, &found.1) {
            // It was removed when its predecessor returned, which is now gone. It cannot rejoin without this
            // request.
            Step::Add { old, .. } if !learner && self.are_gone(&roster, &old).await => {
                roster.replace_disk(old, found.0, &found.1, DesiredRole::Voter)
            }
            _ => roster.add(
                found.0,
                &found.1,
                if learner { DesiredRole::Learner } else { DesiredRole::Voter },
            )?,
        };
        self.unless_dry(plan, options).await.map(|()| found.1.name)
    }

    /// Replaces `old` with `new` (an address or member name) once that has caught up. Returns its name.
    pub(crate) async fn replace(
        &self,
        old: &str,
        new: &str,
        options: ChangeOptions,
    ) -> Result<String, MembershipError> {
        let roster = {
            let _one = self.changing.lock().await;
            self.roster().await?
        };
        roster.named(old)?;
        let member = if new.contains(':') { None } else { roster.named(new)?.into_iter().next_back() };
        let known = member.and_then(|id| roster.members.get(&id)).map(|member| member.peer.addr.as_str());
        let (id, peer) = self.validate_candidate(known.unwrap_or(new)).await?;
        let _one = self.changing.lock().await;
        let plan = self.roster().await?.replace(old, id, &peer)?;
        self.unless_dry(plan, options).await.map(|()| peer.name)
    }

    /// Promotes, demotes or removes the managers with these names.
    pub(crate) async fn change(
        &self,
        change: MemberChange,
        names: &[String],
        options: ChangeOptions,
    ) -> Result<(), MembershipError> {
        let plan = |roster: &Roster| {
            let term = self.metrics().current_term;
            let is_done = |name: &&String| {
                let was_interrupted = lock(&self.completed_removals).contains(*name)
                    || self.published.was_removed_before(name, term);
                change == MemberChange::Remove && roster.named(name).is_err() && was_interrupted
            };
            let names: Vec<String> = names.iter().filter(|name| !is_done(name)).cloned().collect();
            (!names.is_empty()).then(|| roster.plan(change, &names, options.allow_even)).transpose()
        };
        let (_one, plan) = self.when_members_respond(plan).await?;
        match plan {
            Some(plan) => self.unless_dry(plan, options).await,
            None => Ok(()),
        }
    }

    /// Waits until this leader has applied its membership. An interrupted single-step change looks complete in the
    /// roster while it can still be lost.
    async fn membership_applied(&self) -> Result<(), MembershipError> {
        let is_settled = |now: &Metrics| {
            now.state != ServerState::Leader || now.last_applied >= *now.membership_config.log_id()
        };
        let wait = self.raft.wait(Some(self.propose_timeout()));
        match wait.metrics(is_settled, "the previous change of members").await {
            Ok(now) if now.state == ServerState::Leader => Ok(()),
            Ok(_) => Err(MembershipError::NotLeader { leader: self.other_leader() }),
            Err(_) => Err(MembershipError::Unknown("the previous change is not committed".to_owned())),
        }
    }

    /// Evaluates `decide`, and returns its result with the right to change the membership.
    ///
    /// A member that was just added must store its cluster and a vote before it first responds, and a busy one
    /// may miss a few heartbeats. A refusal for such a reason is final only after [`RESPONSE_PATIENCE`].
    async fn when_members_respond<T>(
        &self,
        decide: impl Fn(&Roster) -> Result<T, MembershipError>,
    ) -> Result<(MutexGuard<'_, ()>, T), MembershipError> {
        let begun = self.clock.monotonic();
        loop {
            let one = self.changing.lock().await;
            let waited = self.clock.monotonic().since(begun);
            let is_patient = waited < self.timing.extend(RESPONSE_PATIENCE);
            let roster = self.roster().await?;
            self.membership_applied().await?;
            match decide(&roster) {
                // The roster gives a reason only for a blocked port.
                Err(MembershipError::Unreachable { why: Some(_), .. }) if waited < PROBE_PATIENCE => {}
                Err(
                    MembershipError::Unreachable { why: None, .. }
                    | MembershipError::Lagging { behind: None, .. },
                ) if is_patient => {}
                decided => return decided.map(|decision| (one, decision)),
            }
            // The member's own join request needs the lock.
            drop(one);
            tokio::time::sleep(RESPONSE_POLL).await;
        }
    }

    /// Transfers leadership to the named or most up-to-date voter. This node cannot know who wins, so with a
    /// name it returns `NotLeader` and the next leader checks the result.
    pub(crate) async fn transfer(
        &self,
        to: Option<&str>,
        options: ChangeOptions,
    ) -> Result<(), MembershipError> {
        let (_one, successor) = self.when_members_respond(|roster| roster.transfer_target(to)).await?;
        let Some(validated) = successor else { return Ok(()) };
        if options.dry_run {
            return Ok(());
        }
        let successor = if to.is_some() { validated } else { self.best_voter(|_| true).unwrap_or(validated) };
        match self.hand_over(|| Some(successor)).await {
            true if to.is_some() => Err(MembershipError::NotLeader { leader: self.other_leader() }),
            true => Ok(()),
            false => Err(MembershipError::NoTransferTarget),
        }
    }

    async fn unless_dry(&self, plan: Plan, options: ChangeOptions) -> Result<(), MembershipError> {
        if options.dry_run { Ok(()) } else { self.execute(plan).await }
    }

    /// Identifies the manager at `addr` and checks its version, cluster, clock and advertised address.
    async fn validate_candidate(&self, addr: &str) -> Result<(u64, Peer), MembershipError> {
        let probed = match self.probe(addr).await {
            // A pooled connection hands the error of an earlier, abandoned attempt to its next caller.
            Err(_) => self.probe(addr).await,
            responded => responded,
        };
        let (response, offset) = probed.map_err(|why| MembershipError::Unreachable {
            who: "the manager".to_owned(),
            addr: addr.to_owned(),
            why: Some(why),
        })?;
        let (id, peer) = get_member(response.member.unwrap_or_default());
        self.refuse_if_too_old(&peer)?;
        let theirs = get_cluster(&response.cluster).ok().flatten();
        if let (Some(theirs), Some(ours)) = (theirs, self.header.cluster())
            && theirs != ours
        {
            let name = peer.name;
            let addr = addr.to_owned();
            return Err(MembershipError::OtherCluster { name, addr, theirs, ours });
        }
        if let Some(offset) = offset.filter(|offset| offset.is_far()) {
            return Err(MembershipError::ClockOff { name: peer.name, addr: addr.to_owned(), offset });
        }
        if peer.addr != addr && self.identify(&peer.addr).await.is_none_or(|there| there.raft_id != id) {
            return Err(MembershipError::Unreachable {
                who: format!("manager {}", peer.name),
                addr: peer.addr,
                why: Some(format!(
                    "it responds at {addr} but advertises a different address: fix its raft.advertise"
                )),
            });
        }
        Ok((id, peer))
    }
}

fn refusal(metrics: &Metrics, e: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> MembershipError {
    match e {
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
            MembershipError::NotLeader { leader: forward.leader_id.and_then(|id| leader_info(metrics, id)) }
        }
        RaftError::APIError(e @ ClientWriteError::LogEntryDiscarded(_)) => {
            MembershipError::Unknown(e.to_string())
        }
        RaftError::APIError(e) => MembershipError::Refused(e.to_string()),
        RaftError::Fatal(e) => MembershipError::Unknown(e.to_string()),
    }
}

/// Two managers with one name must not replace each other forever.
fn refuse_if_alive(roster: &Roster, old: u64, liveness: Liveness) -> Result<(), Status> {
    let Some(Member { peer: Peer { name, addr, .. }, .. }) = roster.members.get(&old) else { return Ok(()) };
    Err(Status::unavailable(match liveness {
        Liveness::Gone => return Ok(()),
        Liveness::Unclear => format!("manager {name} responded at {addr} recently and may still be running"),
        Liveness::Alive => format!(
            "manager {name} is alive at {addr} under Raft id {old:016x}: stop it, or correct the name of the new one"
        ),
    }))
}

/// Rejects a caller with data from another epoch.
fn same_epoch(ours: u64, theirs: u64) -> Result<(), Status> {
    match theirs {
        0 => Ok(()),
        _ if theirs == ours => Ok(()),
        _ if theirs < ours => Err(outdated(theirs, ours)),
        _ => {
            Err(Status::unavailable(format!("this manager is still in epoch {ours}, the caller in {theirs}")))
        }
    }
}

/// Metadata key for the leader's address in a follower's response.
pub(crate) const LEADER: &str = "quorate-leader";

fn not_leader(metrics: &Metrics) -> Status {
    with_leader(metrics, Status::unavailable("this manager is not the leader"))
}

impl Core {
    /// Adds the leader's address to the rejection of a request to join.
    pub(crate) fn naming_leader(&self, status: Status) -> Status {
        with_leader(&self.metrics(), status)
    }
}

fn with_leader(metrics: &Metrics, mut status: Status) -> Status {
    let leader =
        metrics.current_leader.filter(|id| *id != metrics.id).and_then(|id| leader_info(metrics, id));
    if let Some(addr) = leader.and_then(|l| l.addr.parse().ok()) {
        status.metadata_mut().insert(LEADER, addr);
    }
    status
}

/// The names of the voters and of the learners.
fn names(metrics: &Metrics) -> (String, String) {
    let voters: BTreeSet<u64> = metrics.membership_config.voter_ids().collect();
    let named = |votes: bool| {
        let nodes = metrics.membership_config.nodes().filter(|(id, _)| voters.contains(id) == votes);
        let mut names: Vec<&str> = nodes.map(|(_, peer)| peer.name.as_str()).collect();
        names.sort_unstable();
        names.join(", ")
    };
    (named(true), named(false))
}

/// A change that replaces all voters.
pub(crate) fn replace_voters(voters: &[RaftId]) -> ChangeMembers<u64, Peer> {
    ChangeMembers::ReplaceAllVoters(voters.iter().map(|id| id.0).collect())
}
