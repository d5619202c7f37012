//! Creates, binds and deletes volumes at a user's request.

use quorate_model::{
    InvalidList, JobSpec, Name, Node, NodeStatus, Task, TaskState, VolumeOptions,
    caps::{Cap, Usage},
    volume::{MAX_NAME, check_name, check_options},
};

use super::{
    CopyRole, Demand, VolumeTransfer, copies,
    groups::Group,
    locations::{claims, mounts},
    not_found,
    submit::is_shared_class,
    transfers, users,
};
use crate::{
    ErrorKind, Rejection, State,
    apply::Transaction,
    feature::{AgentFeatures as _, Feature},
    pb::{NodeStorage, VolumeBind, VolumeCreate, VolumeDelete},
};

pub(super) fn create(tx: &mut Transaction<'_>, create: &VolumeCreate) -> Result<(), Rejection> {
    let VolumeCreate { namespace, name, node, .. } = create;
    let state = &*tx.state;
    let mut options = create.options.clone().unwrap_or_default();
    options.shared |= is_shared_class(state, &options.class);
    let mut out = InvalidList::default();
    out.0.extend(Name::parse("namespace", namespace).err());
    out.0.extend(check_name("name", name, MAX_NAME).err());
    check_options("", &options, &mut out);
    if !node.is_empty() && !options.is_local() {
        out.push("node", "a shared volume belongs to no node: remove it");
    }
    out.into_result().map_err(Rejection::Invalid)?;
    if state.volume(namespace, name).is_some() {
        return Err(Rejection::new(
            ErrorKind::AlreadyExists,
            format!("volume {namespace}/{name} already exists"),
        ));
    }
    transfers::require_idle(state, namespace, name)?;
    tx.check_room(namespace, Usage::of(Cap::Volumes, 1))?;
    let candidates = candidates(state, node)?;
    let mut demand = Demand::default();
    demand.add(state, (namespace, name), &options, "");
    // Without a size there is nothing to reserve, so the first task may choose the node.
    let binds = options.is_local() && (options.size > 0 || !node.is_empty());
    let mut chosen = None;
    if binds || !options.class.is_empty() || (options.shared && !options.has_driver()) {
        let best = demand.best(state, &candidates).map_err(|why| no_node(namespace, name, &why))?;
        chosen = binds.then(|| best.name.to_string());
    }
    demand.commit(tx, chosen.as_deref());
    if let Some((image, record)) = create.image.as_ref().zip(tx.state.volume(namespace, name)) {
        let mut record = record.clone();
        record.volume.get_or_insert_default().image = Some(image.clone());
        tx.put(record);
    }
    Ok(())
}

/// Gives a volume the node through which files are copied to it. A local volume that has a node keeps it.
pub(super) fn bind(tx: &mut Transaction<'_>, bind: &VolumeBind) -> Result<(), Rejection> {
    let VolumeBind { namespace, name, node } = bind;
    let state = &*tx.state;
    let record = state.volume(namespace, name).ok_or_else(|| not_found(namespace, name))?;
    if record.home().is_some() {
        return Ok(());
    }
    let mut candidates = candidates(state, node)?;
    candidates.retain(|node| {
        let has_storage = state.get::<NodeStorage>(node.name.as_str()).is_some();
        has_storage && node.status == NodeStatus::Ready && node.facts.has(Feature::FileTransfers)
    });
    if candidates.is_empty() {
        return Err(no_node(namespace, name, "it needs a ready node with Docker and a current agent"));
    }
    let as_stored =
        VolumeOptions { external: true, shared: record.spec().shared, ..VolumeOptions::default() };
    let mut demand = Demand::default();
    demand.add(state, (namespace, name), &as_stored, "");
    let best = demand.best(state, &candidates).map_err(|why| no_node(namespace, name, &why))?;
    let chosen = best.name.to_string();
    demand.commit(tx, Some(&chosen));
    Ok(())
}

/// The node that a user names, or else all that take tasks.
fn candidates<'a>(state: &'a State, named: &str) -> Result<Vec<&'a Node>, Rejection> {
    if named.is_empty() {
        return Ok(state.nodes().map(AsRef::as_ref).filter(|node: &&Node| node.takes_tasks()).collect());
    }
    let missing = || Rejection::new(ErrorKind::NodeNotFound, format!("there is no node {named}"));
    Ok(vec![super::node(state, named).ok_or_else(missing)?])
}

fn no_node(namespace: &str, name: &str, why: &str) -> Rejection {
    let message = format!("volume {namespace}/{name} fits on no node ({why}): see quorate volume classes");
    Rejection::new(ErrorKind::WrongState, message)
}

pub(super) fn delete(tx: &mut Transaction<'_>, delete: &VolumeDelete) -> Result<(), Rejection> {
    let VolumeDelete { namespace, name, force } = delete;
    let state = &*tx.state;
    let record = state.volume(namespace, name).ok_or_else(|| not_found(namespace, name))?.clone();
    // Nobody has ordered a conversion, so nobody should have to cancel it.
    let is_own_conversion = |one: &&VolumeTransfer| one.is_conversion() && one.names().any(|own| own == name);
    let conversion = transfers::active(state, namespace, name).filter(is_own_conversion).cloned();
    if conversion.is_none() {
        transfers::require_idle(state, namespace, name)?;
    }
    if copies::is_path_on_disk(record.spec()) && !force {
        return Err(super::wrong_state(format!(
            "the files of {} are in a synchronous volume: turn standby.sync off to put them back, or pass --force to keep \
             them as a copy",
            record.spec().location
        )));
    }
    let mut tasks = users(state, namespace);
    // A path above or below this one has a record of its own.
    let location = &record.spec().location;
    let needs_record = |task: &Task| {
        let writes =
            |spec: &JobSpec| mounts::written(state, spec).iter().any(|one| one.location == *location);
        location.is_empty() || state.spec_of(task).is_some_and(|spec| writes(spec))
    };
    tasks.retain(|(volume, task)| volume == name && needs_record(task));
    let is_awaited_path = !location.is_empty() && tasks.iter().any(|(_, task)| task.is_live());
    // A stopped task on a node that is down is no obstacle: that node stops it before it deletes the data.
    let blocking = tasks.iter().map(|(_, task)| (task.node.is_some() && !state.is_lost(task), task));
    let blocking = blocking.filter(|(mounted, task)| *mounted || (task.is_live() && !force));
    if let Some((mounted, task)) = blocking.max_by_key(|(mounted, _)| *mounted) {
        let job = state.job(task.job).map(|job| job.name.to_string()).unwrap_or_default();
        let advice = match (mounted, task.is_live()) {
            (true, true) => "stop the job first",
            (true, false) => "wait until the task has stopped",
            (false, _) => "stop the job first, or pass --force to let it start without the data",
        };
        let message =
            format!("volume {namespace}/{name} is in use by task {} of job {job}: {advice}", task.id);
        return Err(Rejection::new(ErrorKind::InUse, message));
    }
    // Tasks that wait for their node to return could never mount the volume again.
    let lost = tasks.iter().filter(|(_, task)| task.is_live() && task.node.is_some());
    let lost: Vec<_> = lost.map(|(_, task)| task.id).collect();
    let mut unfinished: Vec<_> = tasks.iter().map(|(_, task)| task.id).collect();
    // A standby copy can be the only sign that a task runs on confirmations.
    if let Some(of) = record.spec().copy.as_ref().filter(|of| of.role() == CopyRole::Standby) {
        let group = Group::containing(state, namespace, &of.volume);
        unfinished.extend(group.tasks(state).iter().map(|task| task.id));
    }
    crate::fencing::stranded::record(tx, &unfinished);
    crate::apply::task::set_desired(tx.state, tx.edit, TaskState::Shutdown, &lost, tx.events)?;
    if let Some(conversion) = conversion {
        transfers::fail(tx, conversion, &format!("volume {name} is deleted"));
    }
    // The end of a conversion can change the record.
    let record = tx.state.volume(namespace, name).cloned().unwrap_or(record);
    copies::release_standby(tx, record.spec());
    copies::erase(tx, &record);
    if is_awaited_path {
        claims::start_afresh(tx, record.spec());
    }
    Ok(())
}
