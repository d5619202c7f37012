//! Gives each restored group a node, and decides which of its volumes hold their tasks back.

use prost::Message as _;
use quorate_base::Timestamp;
use quorate_model::{JobSpec, Name, protection::is_directory};
use quorate_orchestrator::volumes::destination;
use quorate_state::{
    State,
    pb::{HeldVolume, RestoreHold, StackTransfers, stack_operation::Action},
    volume::{self, groups::Group},
};
use quorate_wire::{
    api::{self as pb, StackBackup, StackRestore},
    status::{ApiError, Reason},
};

use super::{
    describe,
    plan::{Part, Plan},
    scope::Scope,
};
use crate::{
    access::authorize_step,
    api::{common::apply_to, volumes::backups::restores},
};

/// The restores of a plan, and their description. `placed` is the result of [`with_tasks`].
pub(super) fn place(
    scope: &Scope,
    plan: &Plan<'_>,
    placed: &State,
    wanted_node: Option<&Name>,
    limit_rate: u64,
    now: Timestamp,
) -> Result<(StackTransfers, Vec<StackRestore>), ApiError> {
    let mut start = StackTransfers {
        namespace: scope.namespace.to_string(),
        stack: scope.name.to_string(),
        ..Default::default()
    };
    let mut trial = Trial { scope, plan, state: plan.state.clone(), limit_rate, now };
    let mut restores = Vec::new();
    for parts in &plan.groups {
        let mut node = wanted_node.map(ToString::to_string).or_else(|| preferred_node(scope, placed, parts));
        for part in parts {
            let restore = trial.add(part, node.as_deref(), &mut start)?;
            // The tasks need all of the group on one node.
            node = Some(restore.node.clone());
            restores.push(restore);
        }
    }
    Ok((start, restores))
}

/// The state once the scheduler has placed the tasks of new jobs. It shows where they have room.
pub(super) fn with_tasks(state: &State, jobs: &[JobSpec], now: Timestamp) -> State {
    let place = |state: State, spec: &JobSpec| {
        quorate_orchestrator::dry_run(&state, spec.clone().into(), now).map_or(state, |outcome| outcome.state)
    };
    jobs.iter().fold(state.clone(), place)
}

/// The node that has a group's data, or on which its tasks would be placed.
fn preferred_node(scope: &Scope, placed: &State, parts: &[Part<'_>]) -> Option<String> {
    let first = parts.first()?.names.first()?;
    let group = Group::containing(placed, scope.namespace.as_str(), first);
    let of_task =
        || group.tasks(placed).into_iter().find_map(|task| Some(placed.node_of(task)?.name.as_str()));
    let node = volume::node(placed, group.node().or_else(of_task)?)?;
    node.takes_tasks().then(|| node.name.to_string())
}

/// Tries the restores one after another, so that each sees the room that the earlier ones leave.
struct Trial<'a> {
    scope: &'a Scope,
    plan: &'a Plan<'a>,
    state: State,
    limit_rate: u64,
    now: Timestamp,
}

impl Trial<'_> {
    /// Authorizes a part, and adds it to `start`.
    fn add(
        &mut self,
        part: &Part<'_>,
        node: Option<&str>,
        start: &mut StackTransfers,
    ) -> Result<StackRestore, ApiError> {
        let scope = self.scope;
        let namespace = scope.namespace.as_str();
        let Part { repository, backup, names, warnings } = part;
        let overlap = names
            .first()
            .and_then(|name| quorate_state::fencing::overlap_warning(&self.state, namespace, name));
        for name in names {
            let step = pb::RestoreVolumeRequest {
                namespace: namespace.to_owned(),
                name: name.clone(),
                ..Default::default()
            };
            authorize_step(&self.state, "VolumeService/RestoreVolume", step.encode_to_vec(), "")?;
            scope.require_idle(name)?;
        }
        // Only a node that has listed a directory is known to see it.
        let group = Group::containing(&self.state, namespace, names.first().map_or("", String::as_str));
        let is_unsuitable = |name: &str| {
            let reader = volume::node(&self.state, name);
            reader
                .is_none_or(|reader| !reader.takes_tasks() || destination::excluded(&group, reader).is_some())
        };
        let listings = repository.listings_of(backup);
        let listing = listings.min_by_key(|one| (Some(one.node.as_str()) != node, is_unsuitable(&one.node)));
        let listing = listing.ok_or_else(|| ApiError::new(Reason::Internal, "a backup is in no listing"))?;
        let node =
            if is_directory(&listing.options.target) { &listing.node } else { node.unwrap_or_default() };
        let restore = restores::start(&self.state, namespace, listing, backup, names, node, self.limit_rate)?;

        let described = describe(scope, &repository.backups, backup, names);
        let is_foreign = described.backup.as_ref().is_some_and(|backup| backup.of_other_cluster);
        let is_occupied = |name: &str| {
            let is_unrecorded = scope.stored.volume(namespace, name).is_none();
            let place = |path: &str| (path.to_owned(), restore.node.clone());
            is_unrecorded && scope.path_of(name).is_some_and(|path| scope.occupied.contains(&place(path)))
        };
        // After `down --volumes` a path still has the stack's own files. On a new cluster they could be anybody's.
        if let Some(name) = names.iter().find(|name| is_foreign && is_occupied(name)) {
            let text = format!(
                "{} on node {} is not empty, so nothing was restored: move its files away, or keep them with quorate \
                 compose up",
                scope.shown(name),
                restore.node
            );
            return Err(ApiError::new(Reason::WrongState, text));
        }
        let has_data = |name: &str| {
            let record = scope.stored.volume(namespace, name);
            let is_filled = record.is_some_and(|record| {
                !record.nodes.is_empty() && record.restore_hold() != RestoreHold::UntilRestored
            });
            is_filled || is_occupied(name)
        };
        let holds: Vec<HeldVolume> =
            names.iter().filter_map(|name| self.hold(name, has_data(name))).collect();
        let described = StackRestore {
            source: Some(StackBackup { target: listing.location(), ..described }),
            node: restore.node.clone(),
            replaces_data: names.iter().any(|name| has_data(name)),
            warnings: warnings.iter().cloned().chain(overlap).collect(),
        };

        let step = StackTransfers {
            namespace: start.namespace.clone(),
            stack: start.stack.clone(),
            backups: Vec::new(),
            holds,
            restores: vec![restore],
        };
        apply_to(&mut self.state, self.now, Action::StartTransfers(step.clone()).into())?;
        start.holds.extend(step.holds);
        start.restores.extend(step.restores);
        Ok(described)
    }

    /// How the tasks of a volume wait. Those of a deployed stack go on using the data that they have.
    fn hold(&self, name: &str, has_data: bool) -> Option<HeldVolume> {
        let hold = match (has_data, &self.scope.deployment) {
            (false, _) => RestoreHold::UntilRestored,
            (true, Some(_)) => RestoreHold::WhileActive,
            (true, None) => return None,
        };
        let placeholder = self.plan.placeholders.get(name).cloned().unwrap_or_default();
        Some(HeldVolume { name: name.to_owned(), hold: hold.into(), ..placeholder })
    }
}
