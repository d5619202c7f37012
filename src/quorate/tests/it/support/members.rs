//! The fake manager's membership changes.

use quorate_wire::api::*;
use tonic::{Response, Status};

use super::{Fake, meta};
use quorate_base::sync::lock;

/// Applies a membership change unless it is a dry run.
fn change(
    fake: &Fake,
    only_check: bool,
    work: impl FnOnce(&mut Vec<Manager>),
) -> Result<Vec<Manager>, Status> {
    fake.write()?;
    let managers = &mut lock(&fake.state).status.managers;
    if !only_check {
        work(managers);
    }
    Ok(managers.clone())
}

/// Adds a manager named after its host. Waiting learners are promoted in pairs.
pub(super) fn add(fake: &Fake, request: AddManagerRequest) -> Result<Response<AddManagerResponse>, Status> {
    let name = request.address.split(':').next().unwrap_or_default().to_owned();
    let managers = change(fake, request.validate_only, |managers| {
        managers.push(Manager {
            name: name.clone(),
            role: ManagerRole::Learner.into(),
            raft_address: request.address.clone(),
            matched_index: Some(0),
            to_vote: !request.learner,
            ..Manager::default()
        });
        let waiting = || managers.iter().filter(|manager| manager.to_vote).count();
        if waiting() == 2 {
            for manager in managers.iter_mut().filter(|manager| manager.to_vote) {
                manager.role = ManagerRole::Voter.into();
                manager.to_vote = false;
            }
        }
    })?;
    Ok(Response::new(AddManagerResponse { meta: Some(meta(super::WRITTEN)), name, managers }))
}

pub(super) fn set_role(
    fake: &Fake,
    request: SetManagerRoleRequest,
) -> Result<Response<SetManagerRoleResponse>, Status> {
    let managers = change(fake, request.validate_only, |managers| {
        for manager in managers.iter_mut().filter(|manager| request.names.contains(&manager.name)) {
            manager.role = request.role;
            manager.to_vote = false;
        }
    })?;
    Ok(Response::new(SetManagerRoleResponse { meta: Some(meta(super::WRITTEN)), managers }))
}

pub(super) fn remove(
    fake: &Fake,
    request: RemoveManagersRequest,
) -> Result<Response<RemoveManagersResponse>, Status> {
    let gone = |manager: &Manager| request.names.contains(&manager.name);
    let managers = change(fake, request.validate_only, |managers| managers.retain(|manager| !gone(manager)))?;
    Ok(Response::new(RemoveManagersResponse { meta: Some(meta(super::WRITTEN)), managers }))
}

pub(super) fn replace(
    fake: &Fake,
    request: ReplaceManagerRequest,
) -> Result<Response<ReplaceManagerResponse>, Status> {
    let name = request.replacement.split(':').next().unwrap_or_default().to_owned();
    let managers = change(fake, request.validate_only, |managers| {
        for manager in managers.iter_mut().filter(|manager| manager.name == request.name) {
            manager.name = name.clone();
            manager.raft_address = request.replacement.clone();
        }
    })?;
    Ok(Response::new(ReplaceManagerResponse { meta: Some(meta(super::WRITTEN)), name, managers }))
}

/// Simulates a transfer by renaming the responding leader.
pub(super) fn transfer(
    fake: &Fake,
    request: TransferLeadershipRequest,
) -> Result<Response<TransferLeadershipResponse>, Status> {
    change(fake, request.validate_only, |managers| {
        managers.iter_mut().for_each(|manager| manager.leader = manager.name == request.name);
    })?;
    if !request.validate_only {
        lock(&fake.state).status.meta.get_or_insert_default().leader = request.name;
    }
    Ok(Response::new(TransferLeadershipResponse { meta: Some(meta(super::WRITTEN)) }))
}
