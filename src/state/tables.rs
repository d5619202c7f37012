//! The tables and their indexes.

use std::{ops::Bound, sync::Arc};

use imbl::{OrdMap, OrdSet};
use quorate_base::{id::ClusterId, time::Timestamp};
use quorate_model::{
    Epoch, Job, JobId, JobSpec, Manager, Name, Node, NodeId, RaftId, Resources, Revision, Settings, Slot,
    Task, TaskId, Term,
};

use crate::{Change, Command, Event, Meta, Object, Rejection, RequestKey, RequestRecord};

/// The position of an entry in the Raft log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Position {
    /// Term of its leader.
    pub term: Term,
    /// Its index.
    pub index: Revision,
}

/// The resources that the active tasks of a node or a namespace hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Account {
    /// Sum of their reservations.
    pub(crate) reserved: Resources,
    /// The number of tasks.
    pub(crate) tasks: u32,
}

impl Account {
    /// The account with one task more, or one fewer.
    fn with_task(self, reserve: Resources, add: bool) -> Self {
        if add {
            Self { reserved: self.reserved.plus(reserve), tasks: self.tasks.saturating_add(1) }
        } else {
            Self { reserved: self.reserved.minus(reserve), tasks: self.tasks.saturating_sub(1) }
        }
    }
}

/// The whole replicated state. A clone is O(1) and gives readers an immutable view.
#[derive(Debug, Clone, Default)]
pub struct State {
    pub(crate) meta: Meta,
    pub(crate) jobs: OrdMap<JobId, Arc<Job>>,
    pub(crate) job_names: OrdMap<(Name, Name), JobId>,
    pub(crate) rules: crate::neighbors::RuleIndex,
    /// The namespace and name that each job's newest version depends on, with that job.
    pub(crate) dependents: OrdSet<(Name, String, JobId)>,
    /// The jobs of each stack.
    pub(crate) stacks: OrdMap<(Name, String), OrdMap<Name, JobId>>,
    pub(crate) tasks: OrdMap<TaskId, Arc<Task>>,
    /// Holds the tasks themselves: a reconciler walks through all of them at every pass.
    pub(crate) tasks_of_job: OrdMap<(JobId, Slot, TaskId), Arc<Task>>,
    pub(crate) tasks_on_node: OrdMap<(NodeId, TaskId), Arc<Task>>,
    pub(crate) unplaced: OrdSet<TaskId>,
    /// The unplaced tasks that have a claim on a node's capacity.
    pub(crate) claimants: OrdSet<TaskId>,
    /// The tasks that hold host ports.
    pub(crate) publishing: OrdSet<(NodeId, TaskId)>,
    /// The tasks that hold devices.
    pub(crate) holding_devices: OrdSet<(NodeId, TaskId)>,
    /// The unplaced tasks that have a nominated node.
    pub(crate) nominees: OrdSet<TaskId>,
    pub(crate) nodes: OrdMap<NodeId, Arc<Node>>,
    pub(crate) node_names: OrdMap<Name, NodeId>,
    pub(crate) down_nodes: OrdSet<NodeId>,
    pub(crate) usage: OrdMap<NodeId, Account>,
    pub(crate) managers: OrdMap<RaftId, Arc<Manager>>,
    pub(crate) requests: OrdMap<RequestKey, Arc<RequestRecord>>,
    pub(crate) request_order: OrdMap<u64, RequestKey>,
    pub(crate) resources: OrdMap<u32, crate::resource::Table>,
    pub(crate) attachments: crate::network::Attachments,
    /// An upper bound of what each namespace uses of its caps.
    pub(crate) cap_bounds: OrdMap<Arc<str>, Arc<quorate_model::caps::Usage>>,
    /// What the placed tasks of each namespace hold.
    pub(crate) held: OrdMap<Name, Account>,
}

impl State {
    /// The empty state before the first entry.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// The newest applied entry.
    #[must_use]
    pub fn applied(&self) -> Position {
        self.meta.applied
    }

    /// Replicated time. Only a [rewind](crate::clock) sets it back.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        self.meta.now
    }

    /// The cluster id; `None` until the first leader sets it.
    #[must_use]
    pub fn cluster(&self) -> Option<ClusterId> {
        self.meta.cluster
    }

    /// The cluster's epoch.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.meta.epoch
    }

    /// The cluster's settings.
    #[must_use]
    pub fn settings(&self) -> &Arc<Settings> {
        &self.meta.settings
    }

    /// Checks that the cluster version, which every manager supports, covers the command's fields from above the floor.
    ///
    /// # Errors
    /// [`Rejection::NeedsVersion`]
    pub fn allows(&self, command: &Command) -> Result<(), Rejection> {
        let version = self.meta.settings.version;
        match command.fields_version() {
            Some(needs) if needs > version => Err(Rejection::NeedsVersion { needs, version }),
            _ => Ok(()),
        }
    }

    /// All jobs, by number.
    pub fn jobs(&self) -> impl Iterator<Item = &Arc<Job>> + '_ {
        self.jobs.values()
    }

    /// The jobs after `after`, in one namespace or in all, ordered by namespace and name.
    pub fn jobs_by_name<'a>(
        &'a self,
        namespace: Option<&'a Name>,
        after: Option<(Name, Name)>,
    ) -> impl Iterator<Item = &'a Arc<Job>> + 'a {
        let first = namespace.map(|namespace| (namespace.clone(), Name::first()));
        let from = match (after, first) {
            (Some(after), first) if first.as_ref().is_none_or(|first| *first <= after) => {
                Bound::Excluded(after)
            }
            (_, Some(first)) => Bound::Included(first),
            (_, None) => Bound::Unbounded,
        };
        self.job_names
            .range((from, Bound::Unbounded))
            .take_while(move |((ns, _), _)| namespace.is_none_or(|want| want == ns))
            .filter_map(|(_, id)| self.jobs.get(id))
    }

    /// A job by number.
    #[must_use]
    pub fn job(&self, id: JobId) -> Option<&Arc<Job>> {
        self.jobs.get(&id)
    }

    /// A job by name.
    #[must_use]
    pub fn job_named(&self, namespace: &Name, name: &Name) -> Option<&Arc<Job>> {
        self.jobs.get(self.job_names.get(&(namespace.clone(), name.clone()))?)
    }

    /// The specification that a task runs.
    #[must_use]
    pub fn spec_of(&self, task: &Task) -> Option<&Arc<JobSpec>> {
        self.jobs.get(&task.job)?.specs.get(&task.version)
    }

    /// All tasks, by number.
    pub fn tasks(&self) -> impl Iterator<Item = &Arc<Task>> + '_ {
        self.tasks.values()
    }

    /// All tasks from `first` on, by number.
    pub fn tasks_from(&self, first: TaskId) -> impl Iterator<Item = &Arc<Task>> + '_ {
        self.tasks.range(first..).map(|(_, t)| t)
    }

    /// A task by number.
    #[must_use]
    pub fn task(&self, id: TaskId) -> Option<&Arc<Task>> {
        self.tasks.get(&id)
    }

    /// How many tasks there are.
    #[must_use]
    pub fn task_count(&self) -> usize {
        self.tasks.len()
    }

    /// The tasks of a job, by slot and number.
    pub fn tasks_of(&self, job: JobId) -> impl Iterator<Item = &Arc<Task>> + '_ {
        self.tasks_of_from(job, (Slot(0), TaskId(0)))
    }

    /// The tasks of a job, starting at the given position.
    pub fn tasks_of_from(
        &self,
        job: JobId,
        (slot, task): (Slot, TaskId),
    ) -> impl Iterator<Item = &Arc<Task>> + '_ {
        let range = (job, slot, task)..=(job, Slot(u32::MAX), TaskId(u64::MAX));
        self.tasks_of_job.range(range).map(|(_, task)| task)
    }

    /// The tasks of one slot, oldest first.
    pub fn tasks_of_slot(&self, job: JobId, slot: Slot) -> impl DoubleEndedIterator<Item = &Arc<Task>> + '_ {
        let range = (job, slot, TaskId(0))..=(job, slot, TaskId(u64::MAX));
        self.tasks_of_job.range(range).map(|(_, task)| task)
    }

    /// The tasks that were ever placed on a node and are not removed, by number.
    pub fn tasks_on(&self, node: NodeId) -> impl Iterator<Item = &Arc<Task>> + '_ {
        self.tasks_on_from(node, TaskId(0))
    }

    /// The tasks of a node, starting at the given id.
    pub fn tasks_on_from(&self, node: NodeId, first: TaskId) -> impl Iterator<Item = &Arc<Task>> + '_ {
        let range = (node, first)..=(node, TaskId(u64::MAX));
        self.tasks_on_node.range(range).map(|(_, task)| task)
    }

    /// The tasks that wait for a node, by number.
    pub fn unplaced(&self) -> impl Iterator<Item = &Arc<Task>> + '_ {
        self.unplaced.iter().filter_map(|id| self.tasks.get(id))
    }

    /// The unplaced tasks for which a deployment freed capacity, by number.
    pub fn claimants(&self) -> impl Iterator<Item = &Arc<Task>> + '_ {
        self.claimants.iter().filter_map(|id| self.tasks.get(id))
    }

    /// The host ports that a node's tasks hold, each with whether it is UDP.
    pub fn host_ports_on(&self, node: NodeId) -> impl Iterator<Item = (u16, bool)> + '_ {
        let tasks = self.publishing.range((node, TaskId(0))..=(node, TaskId(u64::MAX)));
        let specs = tasks.filter_map(|(_, id)| self.spec_of(self.task(*id)?));
        specs.flat_map(|spec| spec.host_ports()).chain(self.dynamic_ports_on(node))
    }

    /// How many tasks wait for a node.
    #[must_use]
    pub fn unplaced_count(&self) -> usize {
        self.unplaced.len()
    }

    /// All nodes, by number.
    pub fn nodes(&self) -> impl Iterator<Item = &Arc<Node>> + '_ {
        self.nodes.values()
    }

    /// How many nodes there are.
    #[must_use]
    pub fn node_count(&self) -> usize {
        self.nodes.len()
    }

    /// All nodes from `first` on, by number.
    pub fn nodes_from(&self, first: NodeId) -> impl Iterator<Item = &Arc<Node>> + '_ {
        self.nodes.range(first..).map(|(_, node)| node)
    }

    /// A node by number.
    #[must_use]
    pub fn node(&self, id: NodeId) -> Option<&Arc<Node>> {
        self.nodes.get(&id)
    }

    /// A node by name.
    #[must_use]
    pub fn node_named(&self, name: &Name) -> Option<&Arc<Node>> {
        self.nodes.get(self.node_names.get(name)?)
    }

    /// The resources reserved by a node's active tasks.
    #[must_use]
    pub fn usage(&self, node: NodeId) -> Resources {
        self.account(node).reserved
    }

    /// The number of active tasks on a node, including those that reserve nothing.
    #[must_use]
    pub fn active_task_count(&self, node: NodeId) -> u32 {
        self.account(node).tasks
    }

    fn account(&self, node: NodeId) -> Account {
        self.usage.get(&node).copied().unwrap_or_default()
    }

    /// All managers, by Raft id.
    pub fn managers(&self) -> impl Iterator<Item = &Arc<Manager>> + '_ {
        self.managers.values()
    }

    /// A manager by Raft id.
    #[must_use]
    pub fn manager(&self, id: RaftId) -> Option<&Arc<Manager>> {
        self.managers.get(&id)
    }

    /// A manager by name.
    #[must_use]
    pub fn manager_named(&self, name: &str) -> Option<&Arc<Manager>> {
        self.managers.values().find(|m| m.name.as_str() == name)
    }

    /// The number of entries in the request cache.
    #[must_use]
    pub fn request_count(&self) -> usize {
        self.requests.len()
    }

    /// Advances past an entry without commands: a leader's no-op or a membership change.
    pub fn advance(&mut self, to: Position) {
        self.meta.applied = to;
    }

    pub(crate) fn put_job(&mut self, job: Job) -> Arc<Job> {
        let job = Arc::new(job);
        self.job_names.insert((job.namespace.clone(), job.name.clone()), job.id);
        let old = self.jobs.insert(job.id, job.clone());
        if let Some(old) = &old {
            self.index_rules(old, false);
            self.index_dependencies(old, false);
        }
        self.count_job(old.as_deref(), Some(&job));
        self.index_stack(old.as_deref(), Some(&job));
        self.index_rules(&job, true);
        self.index_dependencies(&job, true);
        self.charge_quota(&job);
        job
    }

    pub(crate) fn drop_job(&mut self, job: &Job) {
        self.job_names.remove(&(job.namespace.clone(), job.name.clone()));
        self.jobs.remove(&job.id);
        self.index_rules(job, false);
        self.index_dependencies(job, false);
        self.count_job(Some(job), None);
        self.index_stack(Some(job), None);
        self.release_quota(job);
    }

    /// Writes a task and updates all indexes. Its job must already exist.
    pub(crate) fn put_task(&mut self, task: Task) -> Arc<Task> {
        if let Some(old) = self.tasks.get(&task.id).cloned() {
            // Most writes are status reports, which change no account.
            let held = old.holds_resources() && task.holds_resources();
            if held
                && (old.node, old.version, &old.tracking.hints)
                    == (task.node, task.version, &task.tracking.hints)
            {
                return self.store_task(Arc::new(task));
            }
            self.charge(&old, false);
            if old.holds_resources() && !task.holds_resources() {
                self.detach_network(&old);
            }
            if old.node != task.node
                && let Some(node) = old.node
            {
                self.tasks_on_node.remove(&(node, old.id));
            }
        }
        let task = Arc::new(task);
        self.charge(&task, true);
        self.index_nominee(&task);
        if task.tracking.claim().is_some() {
            if task.is_unplaced() {
                self.claimants.insert(task.id);
            } else {
                self.claimants.remove(&task.id);
            }
        }
        if task.is_unplaced() {
            self.unplaced.insert(task.id);
        } else {
            self.unplaced.remove(&task.id);
        }
        self.store_task(task)
    }

    pub(crate) fn store_task(&mut self, task: Arc<Task>) -> Arc<Task> {
        if let Some(node) = task.node {
            self.tasks_on_node.insert((node, task.id), task.clone());
        }
        self.tasks_of_job.insert((task.job, task.slot, task.id), task.clone());
        self.tasks.insert(task.id, task.clone());
        task
    }

    pub(crate) fn drop_task(&mut self, task: &Task) {
        self.charge(task, false);
        self.unplaced.remove(&task.id);
        if let Some(node) = task.node {
            self.tasks_on_node.remove(&(node, task.id));
        }
        self.tasks_of_job.remove(&(task.job, task.slot, task.id));
        self.tasks.remove(&task.id);
    }

    /// Adds a task's reservation to its node's account, or takes it off.
    fn charge(&mut self, task: &Task, add: bool) {
        let (true, Some(node)) = (task.holds_resources(), task.node) else { return };
        self.index_devices(task, node, add);
        let Some(spec) = self.spec_of(task) else { return };
        let reserve = spec.reserve();
        let publishes = spec.host_ports().next().is_some();
        let namespace = spec.namespace.clone();
        if publishes && add {
            self.publishing.insert((node, task.id));
        } else if publishes {
            self.publishing.remove(&(node, task.id));
        }
        self.usage.insert(node, self.account(node).with_task(reserve, add));
        let held = self.held.get(&namespace).copied().unwrap_or_default().with_task(reserve, add);
        if held.tasks == 0 {
            self.held.remove(&namespace);
        } else {
            self.held.insert(namespace, held);
        }
    }

    pub(crate) fn put_node(&mut self, node: Node) -> Arc<Node> {
        let node = Arc::new(node);
        self.node_names.insert(node.name.clone(), node.id);
        if node.status == quorate_model::NodeStatus::Down {
            self.down_nodes.insert(node.id);
        } else {
            self.down_nodes.remove(&node.id);
        }
        self.nodes.insert(node.id, node.clone());
        node
    }

    /// Deletes a node that has no tasks.
    pub(crate) fn drop_node(&mut self, node: &Node) {
        self.node_names.remove(&node.name);
        self.down_nodes.remove(&node.id);
        self.usage.remove(&node.id);
        self.nodes.remove(&node.id);
    }

    pub(crate) fn put_manager(&mut self, manager: Manager) -> Arc<Manager> {
        let manager = Arc::new(manager);
        self.managers.insert(manager.id, manager.clone());
        manager
    }
}

/// An event of the given change.
pub(crate) fn event(revision: Revision, change: Change, object: Object) -> Event {
    Event { revision, change, object }
}
