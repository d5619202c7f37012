//! `GetStackTakeover`, and the leader's part of `TakeOverStack`. The node that has the project keeps the takeover's record.

pub(super) mod plan;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use quorate_model::{
    Invalid, Job, JobSpec, JobStatus, Name, Node, NodeStatus, explain::abbreviate, stack::DATA_LABEL,
};
use quorate_pki::Checksum;
use quorate_state::{
    State,
    access::Permission,
    pb::{HostnamesKeep, VolumeBind, VolumeCreate, volume_operation::Action},
    volume::{
        self, VolumeTransfer, disks,
        groups::{self, Group},
        transfers,
    },
};
use quorate_wire::{
    agent::{LocateOrder, LocatedData, TakeoverOrder},
    api::{self as pb, StackAction},
    common::{TakeoverCopy, TakeoverPhase, TakeoverStatus, TakeoverStep},
    status::{ApiError, Reason},
};

use self::plan::{Item, Site};
use super::{input::Stack, survey};
use crate::{
    access,
    api::{JobApi, common::written},
    relay::takeover::Step,
    request::{invalid, name},
};

/// The most paths whose writers a request may ask for.
const MAX_PATHS: usize = 1000;

type Responses = BTreeMap<Name, Option<LocatedData>>;

fn has_jobs(view: &State, stack: &Stack) -> bool {
    view.stack_jobs(&stack.namespace, stack.name.as_str()).any(|job| job.status != JobStatus::Purging)
}

/// Whether a stack has worked, so that no takeover is left to decide about.
fn has_worked(view: &State, stack: &Stack) -> bool {
    has_jobs(view, stack)
        && quorate_state::stack::has_been_healthy(view, &stack.namespace, stack.name.as_str())
}

fn node_named<'a>(view: &'a State, text: &str) -> Result<&'a Node, ApiError> {
    let node = name("node", text)?;
    let missing =
        || ApiError::new(Reason::NodeNotFound, format!("there is no node {node}")).with("node", &node);
    volume::node(view, node.as_str()).ok_or_else(missing)
}

/// The one project that the nodes have reported.
fn choose(view: &State, stack: &Stack, responses: &Responses) -> Result<Option<pb::StackTakeover>, ApiError> {
    let of_node = |(node, data): (&Name, &Option<LocatedData>)| {
        let data = data.as_ref()?;
        let project = Some(data.project.clone()?);
        Some(pb::StackTakeover {
            node: node.to_string(),
            project,
            status: data.takeover.clone(),
            data: Vec::new(),
        })
    };
    let mut found: Vec<pb::StackTakeover> = responses.iter().filter_map(of_node).collect();
    let has_begun =
        |one: &pb::StackTakeover| one.status.as_ref().is_some_and(|it| it.phase() != TakeoverPhase::Finished);
    if has_jobs(view, stack) || found.iter().any(has_begun) {
        found.retain(has_begun);
    }
    if let [first, _, ..] = found.as_slice() {
        let nodes: Vec<String> = found.iter().map(|one| one.node.clone()).collect();
        let project = first.project.as_ref().map_or("", |project| &project.name);
        return Err(ApiError::new(
            Reason::WrongState,
            format!(
                "the Docker Compose project {project} is on {}, and a stack can take over only one: remove the others \
                 with their volumes, or pass --no-take-over",
                abbreviate(&nodes)
            ),
        ));
    }
    Ok(found.pop())
}

/// Whether a volume has failed over or was moved since the switch, so that the node has only stale data to return. The same
/// goes for data that is on a synchronous disk by now, or on its way there.
fn has_left(view: &State, stack: &Stack, takeover: &pb::StackTakeover) -> bool {
    let is_switched = |status: &&TakeoverStatus| status.phase() == TakeoverPhase::Switched;
    let Some(status) = takeover.status.as_ref().filter(is_switched) else { return false };
    let namespace = stack.namespace.as_str();
    let is_elsewhere = |copy: &TakeoverCopy| {
        let record = view.volume(namespace, &copy.volume);
        record.and_then(|record| record.home()).is_some_and(|home| home != takeover.node)
    };
    let is_converted = |group: &Group<'_>| {
        let mut moves = group.names().filter_map(|name| transfers::active(view, namespace, name));
        disks::is_used_by(group) || moves.any(VolumeTransfer::is_conversion)
    };
    let jobs: Vec<&Job> = view.stack_jobs(&stack.namespace, stack.name.as_str()).map(AsRef::as_ref).collect();
    status.copies.iter().any(is_elsewhere) || groups::of_jobs(view, namespace, &jobs).iter().any(is_converted)
}

impl JobApi {
    /// Asks nodes for the stack's project, and for the content of the volumes that it has already.
    async fn ask_for_project(
        &self,
        view: &State,
        stack: &Stack,
        nodes: &[&Node],
        paths: Vec<String>,
    ) -> Responses {
        let order = LocateOrder {
            locations: [paths, plan::existing_volumes(view, &stack.jobs)].concat(),
            namespace: stack.namespace.to_string(),
            stack: stack.name.to_string(),
            direct_writers_only: true,
        };
        self.relays.ask_nodes(nodes, order).await
    }

    pub(super) async fn get_takeover(
        &self,
        request: pb::GetStackTakeoverRequest,
    ) -> Result<pb::GetStackTakeoverResponse, ApiError> {
        let stack = Stack::accept(request.spec, &BTreeMap::new())?;
        if request.paths.len() > MAX_PATHS || request.paths.iter().any(|path| !path.starts_with('/')) {
            return Err(invalid(Invalid::new(
                "paths",
                format!("expected at most {MAX_PATHS} absolute paths"),
            )));
        }
        let view = self.core.view(None).await?;
        let paths = request.paths;
        let is_settled = request.node.is_empty() && has_worked(&view, &stack);
        let mut nodes = if request.node.is_empty() {
            survey::nodes(&view)
        } else {
            vec![node_named(&view, &request.node)?]
        };
        // An ordinary update asks nobody, and only a new stack waits for a node that is down.
        nodes.retain(|node| node.status != NodeStatus::Down || !has_jobs(&view, &stack));
        if is_settled && paths.is_empty() {
            nodes.clear();
        }
        // Every `up` asks, so this is no error. Applying the stack still refuses to leave data behind.
        if !access::allows(Permission::UseHostMount, Some(stack.namespace.as_str())) {
            nodes.clear();
        }

        let responses = self.ask_for_project(&view, &stack, &nodes, paths.clone()).await;
        let mut writers = Vec::new();
        for (node, data) in &responses {
            let found =
                data.iter().flat_map(|data| &data.outside_writers).filter(|(path, _)| paths.contains(path));
            writers.extend(found.map(|(path, container)| pb::OutsideWriter {
                node: node.to_string(),
                path: path.clone(),
                container: container.clone(),
            }));
        }
        let is_ignored = stack.rest.ignore_compose_project;
        let mut takeover = match choose(&view, &stack, &responses) {
            _ if is_settled => None,
            Err(_) if is_ignored => None,
            chosen => {
                chosen?.filter(|takeover| !(has_jobs(&view, &stack) && has_left(&view, &stack, takeover)))
            }
        };
        if let Some(takeover) = takeover.as_mut().filter(|_| !stack.jobs.is_empty()) {
            takeover.data =
                items(&view, &stack.jobs, takeover, &responses)?.into_iter().map(|item| item.data).collect();
        }
        let silent = responses.iter().filter(|(_, data)| data.is_none());
        let silent_nodes = silent.map(|(node, _)| node.to_string()).collect();
        Ok(pb::GetStackTakeoverResponse {
            meta: Some(self.core.meta(&view)),
            takeover,
            writers,
            silent_nodes,
        })
    }

    pub(super) async fn check_takeover_step(
        &self,
        request: pb::TakeOverStackRequest,
    ) -> Result<Step, ApiError> {
        let step = request.step();
        let stack = Stack::accept(request.spec, &BTreeMap::new())?;
        if step == TakeoverStep::Unspecified {
            return Err(invalid(Invalid::new("step", "is missing: name a step")));
        }
        let view = self.core.view(None).await?;
        let node = node_named(&view, &request.node)?.clone();
        let order = TakeoverOrder {
            namespace: stack.namespace.to_string(),
            stack: stack.name.to_string(),
            step: step.into(),
            ..TakeoverOrder::default()
        };
        let refusal = match step {
            TakeoverStep::Prepare => {
                let step = Step { node, order, jobs: Vec::new() };
                return Box::pin(self.prepare_takeover(step, stack, view, &request.data_directories)).await;
            }
            TakeoverStep::Switch if !has_jobs(&view, &stack) => {
                "apply the stack before the project is stopped"
            }
            _ => return Ok(Step { node, order, jobs: Vec::new() }),
        };
        Err(ApiError::new(Reason::WrongState, refusal))
    }

    /// Creates the volumes, and completes the order.
    async fn prepare_takeover(
        &self,
        Step { node, order, .. }: Step,
        stack: Stack,
        view: State,
        data_directories: &[String],
    ) -> Result<Step, ApiError> {
        let responses = self.ask_for_project(&view, &stack, &survey::nodes(&view), Vec::new()).await;
        if responses.get(&node.name).is_none_or(Option::is_none) {
            return Err(ApiError::new(
                Reason::AgentUnreachable,
                format!("node {} does not respond", node.name),
            ));
        }
        let gone =
            || ApiError::new(Reason::WrongState, format!("node {} has no project to take over", node.name));
        let takeover = choose(&view, &stack, &responses)?.filter(|one| one.node == node.name.as_str());
        let takeover = takeover.ok_or_else(gone)?;
        let mut items = items(&view, &stack.jobs, &takeover, &responses)?;
        let project = takeover.project.clone().unwrap_or_default();
        let replicas = Site { state: &view, node: &node, project: &project }.hostnames(&stack.jobs, &items);
        items.retain(|item| item.data.treatment() == pb::TakeoverTreatment::Copy);
        // This checks the caller's permissions, and chooses the digests that applying the stack is going to choose.
        let unfilled = Stack { is_restore: true, ..stack };
        let stack = self.prepare(unfilled, view, &[StackAction::Create, StackAction::Update]).await?.stack;
        for item in &items {
            Box::pin(self.provide_volume(item, &node, data_directories)).await?;
        }
        if !replicas.is_empty() {
            let keep = HostnamesKeep { namespace: stack.namespace.to_string(), replicas };
            Box::pin(written::commit(&self.core, "", Action::KeepHostnames(keep).into())).await?;
        }
        let containers = stack.jobs.iter().flat_map(|spec| spec.containers.values());
        let order = TakeoverOrder {
            project: takeover.project,
            copies: items.into_iter().map(copy_of).collect(),
            jobs: stack.job_names().map(ToString::to_string).collect(),
            container_names: containers
                .filter_map(|container| container.engine_name())
                .map(str::to_owned)
                .collect(),
            ..order
        };
        let jobs = stack.jobs.iter().filter(|spec| can_fetch_images(&stack, spec, &node)).cloned().collect();
        Ok(Step { node, order, jobs })
    }

    async fn provide_volume(
        &self,
        item: &Item,
        node: &Node,
        data_directories: &[String],
    ) -> Result<(), ApiError> {
        let namespace = item.create.namespace.clone();
        let name = item.create.name.clone();
        if self.core.node.view().volume(&namespace, &name).is_none() {
            let mut create: VolumeCreate = item.create.clone();
            if data_directories.contains(&item.data.directory) {
                create
                    .options
                    .get_or_insert_default()
                    .labels
                    .insert(DATA_LABEL.to_owned(), "true".to_owned());
            }
            if let Some(image) = &mut create.image {
                // Like the engine's own anonymous volumes, and never the name of one that is still to be deleted.
                let mut checksum = Checksum::default();
                checksum
                    .update(format!("{namespace}/{name} {}", self.core.clock.now().as_millis()).as_bytes());
                image.engine_name = checksum.hex();
            }
            written::commit(&self.core, "", Action::Create(create).into()).await?;
        }
        let bind = VolumeBind { namespace, name, node: node.name.to_string() };
        written::commit(&self.core, "", Action::Bind(bind).into()).await.map(drop)
    }
}

fn items(
    view: &State,
    jobs: &[JobSpec],
    takeover: &pb::StackTakeover,
    responses: &Responses,
) -> Result<Vec<Item>, ApiError> {
    let project = takeover.project.clone().unwrap_or_default();
    let site = Site { state: view, node: node_named(view, &takeover.node)?, project: &project };
    let has_content = |node: &str, engine_name: &str| {
        let data = responses.iter().find(|(name, _)| name.as_str() == node)?.1.as_ref()?;
        Some(data.found.get(engine_name) == Some(&true))
    };
    let items = site.plan(jobs, &has_content).map_err(|why| ApiError::new(Reason::WrongState, why))?;
    // A node reports a project that was taken over only if that has been started again since.
    let has_run_since =
        takeover.status.as_ref().is_some_and(|status| status.phase() == TakeoverPhase::Finished);
    match items.iter().find(|item| has_run_since && item.data.treatment() == pb::TakeoverTreatment::Filled) {
        Some(Item { data, .. }) => Err(ApiError::new(
            Reason::WrongState,
            format!(
                "the Docker Compose project {} has run since it was taken over, so volume {} may lack its last writes: \
                 delete the stack's volumes with quorate compose down --volumes --directories to copy them again, or \
                 pass --no-take-over to use them",
                project.name, data.volume
            ),
        )),
        None => Ok(items),
    }
}

fn copy_of(item: Item) -> TakeoverCopy {
    let source = item.data.source.unwrap_or_default();
    TakeoverCopy {
        volume: item.data.volume,
        path: source.path,
        docker_volume: source.volume,
        single_file: source.single_file,
    }
}

/// Whether a job may run on the node, and needs no registry secret that only applying the stack creates.
fn can_fetch_images(stack: &Stack, spec: &JobSpec, node: &Node) -> bool {
    let mut secrets = spec.containers.values().filter_map(|container| container.options.image_pull.as_ref());
    let needs_own_secret = secrets.any(|pull| stack.rest.secrets.iter().any(|own| own.name == pull.secret));
    spec.placement.violated_by(node).is_none() && !needs_own_secret
}
