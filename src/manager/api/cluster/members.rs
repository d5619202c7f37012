//! Membership changes and leadership transfer. These run on the leader.

use std::convert::Infallible;

use quorate_base::{sync::lock, tasks::TaskKind};
use quorate_model::{ClusterVersion, Invalid, Name};
use quorate_pki::Profile;
use quorate_raft::{ChangeOptions, MemberChange, MembershipError};
use quorate_state::{Command, Request as IdempotencyKey};
use quorate_wire::{
    api as pb,
    status::{ApiError, Reason},
};
use tokio::sync::oneshot;
use tracing::debug;

use crate::{
    access::{self, principal},
    api::{cluster::ClusterApi, common::replayed},
    core::{Core, proposer::WriteError},
    request::{invalid, name, request_hash_of},
};

/// Approximate size of the command that records a request ID.
const SMALL: usize = 64;

/// Parameters common to all membership changes.
struct WriteParams<'a> {
    call: &'static str,
    request_id: &'a str,
    options: ChangeOptions,
}

impl ClusterApi {
    /// Runs a change to its end, even if the caller gives up. On slow disks a client's first attempt times out. Its
    /// retry must wait for that attempt and find its request ID, or a successful removal would be reported as an
    /// unknown name.
    pub(super) async fn uninterrupted<T, F>(&self, change: impl FnOnce(Self) -> F) -> Result<T, ApiError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, ApiError>> + Send + 'static,
    {
        let turn = self.changing.clone().lock_owned().await;
        let change = access::as_current_call(change(self.clone()));
        let (respond, response) = oneshot::channel();
        self.calls.spawn(TaskKind::best_effort("membership change").drains(), async move {
            let _abandoned = respond.send(change.await);
            drop(turn);
            Ok::<_, Infallible>(())
        });
        let stopped = || refused(&self.core, MembershipError::Unknown("the manager stopped".to_owned()));
        response.await.unwrap_or_else(|_| Err(stopped()))
    }

    pub(super) async fn add(
        &self,
        request: pb::AddManagerRequest,
    ) -> Result<pb::AddManagerResponse, ApiError> {
        let pb::AddManagerRequest { address, learner, request_id, validate_only } = &request;
        self.check_address("address", address)?;
        let options = ChangeOptions { allow_even: false, dry_run: *validate_only };
        let params = WriteParams { call: "AddManager", request_id, options };
        let sent = pb::AddManagerRequest { request_id: String::new(), ..request.clone() };
        let name = self.once(&params, &sent, self.core.node.add_manager(address, *learner, options)).await?;
        let (meta, managers) = self.present();
        Ok(pb::AddManagerResponse { meta, name: name.unwrap_or_else(|| at(&managers, address)), managers })
    }

    pub(super) async fn set_role(
        &self,
        request: pb::SetManagerRoleRequest,
    ) -> Result<pb::SetManagerRoleResponse, ApiError> {
        let change = match request.role() {
            pb::ManagerRole::Voter => MemberChange::Promote,
            pb::ManagerRole::Learner => MemberChange::Demote,
            pb::ManagerRole::Unspecified => {
                return Err(invalid(Invalid::new("role", "required: voter or learner")));
            }
        };
        let pb::SetManagerRoleRequest { names, allow_even, request_id, validate_only, .. } = &request;
        check_names(names)?;
        let options = ChangeOptions { allow_even: *allow_even, dry_run: *validate_only };
        let params = WriteParams { call: "SetManagerRole", request_id, options };
        let sent = pb::SetManagerRoleRequest { request_id: String::new(), ..request.clone() };
        self.once(&params, &sent, self.core.node.change_managers(change, names, options)).await?;
        let (meta, managers) = self.present();
        Ok(pb::SetManagerRoleResponse { meta, managers })
    }

    pub(super) async fn remove(
        &self,
        request: pb::RemoveManagersRequest,
    ) -> Result<pb::RemoveManagersResponse, ApiError> {
        let pb::RemoveManagersRequest { names, allow_even, request_id, validate_only } = &request;
        check_names(names)?;
        let options = ChangeOptions { allow_even: *allow_even, dry_run: *validate_only };
        let params = WriteParams { call: "RemoveManagers", request_id, options };
        let sent = pb::RemoveManagersRequest { request_id: String::new(), ..request.clone() };
        let change = self.core.node.change_managers(MemberChange::Remove, names, options);
        self.once(&params, &sent, change).await?;
        let (meta, managers) = self.present();
        Ok(pb::RemoveManagersResponse { meta, managers })
    }

    pub(super) async fn replace(
        &self,
        request: pb::ReplaceManagerRequest,
    ) -> Result<pb::ReplaceManagerResponse, ApiError> {
        let pb::ReplaceManagerRequest { name: old, replacement, request_id, validate_only } = &request;
        name("name", old)?;
        if replacement.contains(':') {
            self.check_address("replacement", replacement)?;
        } else {
            name("replacement", replacement)?;
        }
        let options = ChangeOptions { allow_even: false, dry_run: *validate_only };
        let params = WriteParams { call: "ReplaceManager", request_id, options };
        let sent = pb::ReplaceManagerRequest { request_id: String::new(), ..request.clone() };
        let comes =
            self.once(&params, &sent, self.core.node.replace_manager(old, replacement, options)).await?;
        let (meta, managers) = self.present();
        let name = comes.unwrap_or_else(|| at(&managers, replacement));
        Ok(pb::ReplaceManagerResponse { meta, name, managers })
    }

    pub(super) async fn transfer(
        &self,
        request: pb::TransferLeadershipRequest,
    ) -> Result<pb::TransferLeadershipResponse, ApiError> {
        let pb::TransferLeadershipRequest { name: to, request_id, validate_only } = &request;
        let to = (!to.is_empty()).then(|| name("name", to)).transpose()?;
        let options = ChangeOptions { allow_even: false, dry_run: *validate_only };
        let params = WriteParams { call: "TransferLeadership", request_id, options };
        let sent = pb::TransferLeadershipRequest { request_id: String::new(), ..request.clone() };
        match to {
            Some(to) => self.transfer_to(&to, &params, &sent).await?,
            None => self.transfer_to_any(&params, &sent).await?,
        }
        Ok(pb::TransferLeadershipResponse { meta: self.present().0 })
    }

    /// Transfers leadership to the named voter. The request is retried on whoever wins, until that is `to`. Each
    /// manager therefore tries only once, or leadership would go round for as long as `to` keeps losing.
    async fn transfer_to(
        &self,
        to: &Name,
        params: &WriteParams<'_>,
        sent: &impl prost::Message,
    ) -> Result<(), ApiError> {
        let (idempotency, done) = self.earlier(params, sent).await?;
        if done {
            return Ok(());
        }
        let term = self.core.node.leadership().borrow().term;
        let attempted = lock(&self.attempted_transfer)
            .take_if(|(key, at)| Some(&*key) == idempotency.as_ref() && *at < term);
        if attempted.is_some() && *to != self.core.name {
            let text = format!("manager {to} did not win the election; its disk or network may be slow");
            return Err(ApiError::new(Reason::ManagerLags, text).with("name", to.as_str()));
        }
        let moved = self.core.node.transfer_leadership(Some(to.as_str()), params.options).await;
        if matches!(moved, Err(MembershipError::NotLeader { .. })) {
            *lock(&self.attempted_transfer) = idempotency.clone().map(|key| (key, term));
        }
        moved.map_err(|error| refused(&self.core, error))?;
        self.record_request(params, idempotency).await;
        Ok(())
    }

    /// Transfers leadership to any other voter. The request is recorded first, so that the next leader does not
    /// repeat it on a retry. A failure is remembered in memory, which matters only while this manager still leads.
    async fn transfer_to_any(
        &self,
        params: &WriteParams<'_>,
        sent: &impl prost::Message,
    ) -> Result<(), ApiError> {
        let (idempotency, done) = self.earlier(params, sent).await?;
        let failed = idempotency.is_some() && *lock(&self.failed_transfer) == idempotency;
        if done && !failed {
            return Ok(());
        }
        // Validate first, so that a rejection does not consume the request ID.
        let dry = ChangeOptions { dry_run: true, ..params.options };
        self.core.node.transfer_leadership(None, dry).await.map_err(|error| refused(&self.core, error))?;
        if params.options.dry_run {
            return Ok(());
        }
        self.record_request(params, idempotency.clone().filter(|_| !failed)).await;
        let moved = self.core.node.transfer_leadership(None, params.options).await;
        *lock(&self.failed_transfer) = idempotency.filter(|_| moved.is_err());
        moved.map_err(|error| refused(&self.core, error))
    }

    /// Applies a change, or returns `None` if an earlier attempt with this request ID did.
    async fn once<T>(
        &self,
        params: &WriteParams<'_>,
        sent: &impl prost::Message,
        change: impl Future<Output = Result<T, MembershipError>>,
    ) -> Result<Option<T>, ApiError> {
        let (idempotency, done) = self.earlier(params, sent).await?;
        if done {
            return Ok(None);
        }
        let done = change.await.map_err(|error| refused(&self.core, error))?;
        self.record_request(params, idempotency).await;
        Ok(Some(done))
    }

    /// Returns the idempotency key and whether it has already been recorded.
    async fn earlier(
        &self,
        params: &WriteParams<'_>,
        sent: &impl prost::Message,
    ) -> Result<(Option<IdempotencyKey>, bool), ApiError> {
        let idempotency = request_hash_of(params.request_id, || pb::fingerprint(params.call, sent))?;
        let idempotency = idempotency.filter(|_| !params.options.dry_run);
        let earlier = replayed(&self.core.view(None).await?, idempotency.as_ref()).transpose();
        let earlier = earlier.map_err(|refusal| self.core.write_failed(refusal.into()))?;
        Ok((idempotency, earlier.is_some()))
    }

    /// Records the request ID with a no-op command, because membership changes bypass the state machine's
    /// deduplication table.
    async fn record_request(&self, params: &WriteParams<'_>, idempotency: Option<IdempotencyKey>) {
        let me = self.core.node.view().manager(self.core.node.identity().id).cloned();
        let (Some(idempotency), Some(me)) = (idempotency, me) else { return };
        let command = Command::UpsertManager { manager: (*me).clone() };
        if let Err(error) = self.core.proposer.submit(principal(), Some(idempotency), command, SMALL).await {
            debug!(%error, call = params.call, "cannot record the request ID; a retry would repeat the change");
        }
    }

    fn present(&self) -> (Option<quorate_wire::common::ResponseMeta>, Vec<pb::Manager>) {
        let view = self.core.node.view();
        (Some(self.core.meta(&view)), self.managers(&view, &self.core.node.status()))
    }

    fn check_address(&self, path: &str, address: &str) -> Result<(), ApiError> {
        let checked = self.core.security.dialer(Profile::Peer, address);
        checked.map(drop).map_err(|error| invalid(Invalid::new(path, error.to_string())))
    }
}

fn check_names(names: &[String]) -> Result<(), ApiError> {
    if names.is_empty() {
        return Err(invalid(Invalid::new("names", "at least one manager name is required")));
    }
    names.iter().enumerate().try_for_each(|(i, one)| name(&format!("names[{i}]"), one).map(drop))
}

/// The manager at that address, or of that name.
fn at(managers: &[pb::Manager], who: &str) -> String {
    let found = managers.iter().find(|manager| manager.raft_address == who);
    found.map_or_else(|| who.to_owned(), |manager| manager.name.clone())
}

/// Converts a membership error into an API error.
pub(crate) fn refused(core: &Core, error: MembershipError) -> ApiError {
    let text = error.to_string();
    let with_reason = |reason| ApiError::new(reason, text.clone());
    let error = match error {
        MembershipError::NotLeader { .. } => return core.write_failed(WriteError::NotLeader),
        MembershipError::Unknown(_) => with_reason(Reason::CommitTimeout),
        MembershipError::Refused(_) => with_reason(Reason::StateMoved),
        MembershipError::NotFound { name, .. } => with_reason(Reason::ManagerNotFound).with("name", name),
        MembershipError::NameTaken { name, .. } => with_reason(Reason::ManagerExists).with("name", name),
        MembershipError::OtherCluster { theirs, .. } => {
            with_reason(Reason::WrongCluster).with("cluster", theirs)
        }
        MembershipError::Unreachable { .. } | MembershipError::NoTransferTarget => {
            with_reason(Reason::ManagerUnreachable)
        }
        MembershipError::ClockOff { name, offset, .. } => {
            with_reason(Reason::ClockOff).with("name", name).with("offset", format!("{offset} the others'"))
        }
        MembershipError::BelowFloor { name } => {
            with_reason(Reason::ManagerTooOld).with("name", name).with("needs", ClusterVersion::FLOOR)
        }
        MembershipError::TooOld { name, version, .. } => {
            with_reason(Reason::ManagerTooOld).with("name", name).with("needs", version)
        }
        MembershipError::Lagging { name, behind } => {
            let error = with_reason(Reason::ManagerLags).with("name", name);
            behind.into_iter().fold(error, |error, count| error.with("behind", count))
        }
        MembershipError::NotAVoter { name } => with_reason(Reason::NotAVoter).with("name", name),
        MembershipError::LastVoter { .. } => with_reason(Reason::LastVoter),
        MembershipError::QuorumLost { silent, .. } => {
            with_reason(Reason::QuorumWouldBeLost).with("silent", silent.join(", "))
        }
        MembershipError::EvenVoters { before, after } => {
            with_reason(Reason::EvenVoters).with("before", before).with("after", after)
        }
    };
    error.with("manager", core.name.as_str())
}

#[cfg(test)]
mod tests {
    use quorate_base::{id::ClusterId, tasks::TaskGroup};
    use quorate_raft::ClockOffset;

    use super::*;
    use crate::core::fixtures::alone;

    #[tokio::test]
    async fn each_refusal_has_a_reason_of_its_own_and_all_of_its_hints() {
        let core = alone(&TaskGroup::new("test", |_| {})).await;
        let name = || "m4".to_owned();
        let theirs = ClusterId::from_u128(1);
        let ours = ClusterId::from_u128(2);
        for (error, reason) in [
            (MembershipError::NotLeader { leader: None }, Reason::NotLeader),
            (MembershipError::Unknown(name()), Reason::CommitTimeout),
            (MembershipError::Refused(name()), Reason::StateMoved),
            (MembershipError::NotFound { name: name(), known: vec![name()] }, Reason::ManagerNotFound),
            (MembershipError::NameTaken { name: name(), addr: name(), taken: name() }, Reason::ManagerExists),
            (
                MembershipError::OtherCluster { name: name(), addr: name(), theirs, ours },
                Reason::WrongCluster,
            ),
            (
                MembershipError::Unreachable { who: name(), addr: name(), why: None },
                Reason::ManagerUnreachable,
            ),
            (MembershipError::NoTransferTarget, Reason::ManagerUnreachable),
            (
                MembershipError::ClockOff { name: name(), addr: name(), offset: ClockOffset(-60_000) },
                Reason::ClockOff,
            ),
            (
                MembershipError::TooOld { name: name(), binary: name(), supports: 5, version: 6 },
                Reason::ManagerTooOld,
            ),
            (MembershipError::BelowFloor { name: name() }, Reason::ManagerTooOld),
            (MembershipError::Lagging { name: name(), behind: Some(5_000) }, Reason::ManagerLags),
            (MembershipError::NotAVoter { name: name() }, Reason::NotAVoter),
            (MembershipError::LastVoter { name: name() }, Reason::LastVoter),
            (
                MembershipError::QuorumLost { voters: 3, answering: 1, needed: 2, silent: vec![name()] },
                Reason::QuorumWouldBeLost,
            ),
            (MembershipError::EvenVoters { before: 3, after: 4 }, Reason::EvenVoters),
        ] {
            let text = error.to_string();
            let with_reason = refused(&core, error);
            assert_eq!(with_reason.reason, reason, "{text}");
            assert!(reason == Reason::NotLeader || !with_reason.hints().is_empty(), "{text}");
        }
    }
}
