//! The required rules between tasks: `distinct`, job affinity and job anti-affinity.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use quorate_model::{
    Attribute, Job, JobId, JobSpec, Name, Node, NodeId, NodeStatus, Slot, Task,
    affinity::{Relation, Rule},
};

use crate::State;

/// The required rules that name a job, by its namespace and name. Each rule's `job` is the job that declares it.
pub(crate) type RuleIndex = imbl::OrdMap<(Name, Name), imbl::OrdSet<Rule>>;

impl State {
    /// Adds the rules of a job's newest version to the index, or removes them.
    pub(crate) fn index_rules(&mut self, job: &Job, add: bool) {
        let Some(spec) = job.spec() else { return };
        for (rule, _) in spec.job_rules().filter(|(_, weight)| *weight == 0) {
            let key = (job.namespace.clone(), rule.job.clone());
            let rule = Rule { job: job.name.clone(), ..rule };
            let mut rules = self.rules.remove(&key).unwrap_or_default();
            if add {
                rules.insert(rule);
            } else {
                rules.remove(&rule);
            }
            if !rules.is_empty() {
                self.rules.insert(key, rules);
            }
        }
    }

    fn rules_naming(&self, namespace: &Name, name: &Name) -> Option<&imbl::OrdSet<Rule>> {
        if self.rules.is_empty() { None } else { self.rules.get(&(namespace.clone(), name.clone())) }
    }

    /// Whether another job must run beside this one.
    #[must_use]
    pub fn has_followers(&self, job: &Job) -> bool {
        let rules = self.rules_naming(&job.namespace, &job.name);
        rules.is_some_and(|rules| rules.iter().any(|rule| rule.relation == Relation::With))
    }

    /// Whether a chain of required affinities leads from one job to another.
    fn follows(&self, namespace: &Name, follower: &Name, target: &Name) -> bool {
        let mut found = BTreeSet::new();
        let mut open = vec![target];
        while let Some(name) = open.pop() {
            for rule in self.rules_naming(namespace, name).into_iter().flatten() {
                if rule.relation == Relation::With && found.insert(&rule.job) {
                    open.push(&rule.job);
                }
            }
        }
        found.contains(follower)
    }

    /// The rules that a new task must satisfy: those of its spec, and the anti-affinities of other jobs to it.
    #[must_use]
    pub fn required_rules(&self, spec: &JobSpec) -> Vec<Rule> {
        let mut rules: Vec<Rule> = spec.required_rules().collect();
        if let Some(others) = self.rules_naming(&spec.namespace, &spec.name) {
            let avoiding = others.iter().filter(|rule| rule.relation == Relation::Avoids);
            rules.extend(avoiding.map(|rule| Rule { relation: Relation::AvoidedBy, ..rule.clone() }));
        }
        rules
    }

    /// A copy of the state in which a task is on another node, or on none. For what-if questions.
    #[must_use]
    pub fn with_task_on(&self, task: &Task, node: Option<NodeId>) -> Self {
        let mut state = self.clone();
        state.put_task(Task { node, ..task.clone() });
        state
    }
}

/// Whether a task on `node` counts for a rule. A stopping task attracts nothing, but is in the way until it has
/// stopped or its node is down.
#[must_use]
pub fn counts_for(relation: Relation, task: &Task, node: &Node) -> bool {
    task.is_live()
        || (relation != Relation::With && task.holds_resources() && node.status == NodeStatus::Ready)
}

/// The slots of one job, by domain.
type Occupancy = BTreeMap<String, BTreeSet<Slot>>;

/// Checks the rules against one state. It visits the tasks of a job once per rule, when they are first needed.
#[derive(Debug, Default)]
pub struct Neighbors {
    jobs: BTreeMap<JobId, BTreeMap<(Attribute, Relation), Occupancy>>,
    /// The replicas that [`Self::must_leave`] has let stay, by `distinct` rule and domain.
    staying: BTreeMap<(JobId, Rule, String), usize>,
}

impl Neighbors {
    /// The first rule that keeps `task` off `node`. The other tasks of its slot do not count, so that a replacement can
    /// start beside its predecessor.
    pub fn violation(&mut self, state: &State, task: &Task, spec: &JobSpec, node: &Node) -> Option<Rule> {
        state.required_rules(spec).into_iter().find(|rule| {
            let domain = rule.topology.of(node);
            let slots = self.occupancy(state, spec, rule).and_then(|all| all.get(domain.as_deref()?));
            let own = rule.job == spec.name && slots.is_some_and(|slots| slots.contains(&task.slot));
            !rule.relation.allows(slots.map_or(0, BTreeSet::len) - usize::from(own))
        })
    }

    /// Whether a running replica breaks a rule of its own job. Ask once per slot: the first in a domain stay.
    pub fn must_leave(&mut self, state: &State, task: &Task, spec: &JobSpec, node: &Node) -> bool {
        let mut occupied = Vec::new();
        for rule in spec.required_rules() {
            let relation = rule.relation;
            let domain = rule.topology.of(node).map(Cow::into_owned);
            let replicas = if let Relation::Distinct(_) = relation {
                let key = (task.job, rule.clone(), domain.unwrap_or_default());
                let replicas = self.staying.get(&key).copied().unwrap_or(0);
                occupied.push((key, replicas + 1));
                replicas
            } else {
                // If the other job runs nowhere, no node is better than this one.
                let Some(all) = self.occupancy(state, spec, &rule).filter(|all| !all.is_empty()) else {
                    continue;
                };
                domain.and_then(|domain| all.get(&domain)).map_or(0, BTreeSet::len)
            };
            // Jobs that follow each other would trade places forever.
            let mutual =
                || relation == Relation::With && state.follows(&spec.namespace, &rule.job, &spec.name);
            if !relation.allows(replicas) && !mutual() {
                return true;
            }
        }
        self.staying.extend(occupied);
        false
    }

    /// Accounts for a task that has just been assigned.
    pub(crate) fn record(&mut self, state: &State, task: &Task) {
        for ((topology, _), occupancy) in self.jobs.get_mut(&task.job).into_iter().flatten() {
            if let Some(node) = state.node_of(task) {
                occupy(occupancy, topology, task, node);
            }
        }
    }

    fn occupancy(&mut self, state: &State, spec: &JobSpec, rule: &Rule) -> Option<&Occupancy> {
        let job = state.job_named(&spec.namespace, &rule.job)?.id;
        let entry = self.jobs.entry(job).or_default().entry((rule.topology.clone(), rule.relation));
        Some(entry.or_insert_with(|| {
            let mut occupancy = Occupancy::new();
            for task in state.tasks_of(job) {
                if let Some(node) = state.node_of(task).filter(|node| counts_for(rule.relation, task, node)) {
                    occupy(&mut occupancy, &rule.topology, task, node);
                }
            }
            occupancy
        }))
    }
}

fn occupy(occupancy: &mut Occupancy, topology: &Attribute, task: &Task, node: &Node) {
    if let Some(domain) = topology.of(node) {
        occupancy.entry(domain.into_owned()).or_default().insert(task.slot);
    }
}
