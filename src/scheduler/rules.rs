//! `distinct` and the rules between jobs, as replica counts per domain.

use std::{collections::BTreeMap, rc::Rc, slice};

use quorate_model::{
    Attribute, JobId, JobSpec, Operator, Slot, Task,
    affinity::{Relation, Rule},
};
use quorate_state::{State, neighbors::counts_for};

use crate::{group::Group, ledger::Ledger, topology::Domains};

/// Stands for the slot of a task that this pass placed and that replaces no other.
const NEW_SLOT: Slot = Slot(u32::MAX);

/// A rule with its job looked up.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BoundRule {
    pub(crate) rule: Rule,
    /// `None` if the job does not exist.
    job: Option<JobId>,
    /// The slot whose tasks do not count, because the new task replaces them.
    except: Option<Slot>,
}

impl BoundRule {
    pub(crate) fn new(view: &State, group: &Group<'_>, rule: Rule) -> Self {
        let job = view.job_named(&group.spec.namespace, &rule.job).map(|job| job.id);
        Self { rule, job, except: group.affinity.replacing.filter(|_| job == Some(group.job)) }
    }

    /// Why a node that breaks the rule is excluded.
    pub(crate) fn violation(&self) -> String {
        match self.job {
            Some(_) => self.rule.to_string(),
            None => format!("job {} does not exist (jobAffinities)", self.rule.job),
        }
    }
}

/// The required rules of a group.
pub(crate) fn required(view: &State, group: &Group<'_>) -> Vec<BoundRule> {
    view.required_rules(group.spec).into_iter().map(|rule| BoundRule::new(view, group, rule)).collect()
}

/// The task's slot, if a `distinct` constraint would otherwise count a task of it.
pub(crate) fn replacing(view: &State, spec: &JobSpec, task: &Task) -> Option<Slot> {
    let distinct = spec.placement.constraints.iter().any(|one| matches!(one.operator, Operator::Distinct(_)));
    (distinct && view.tasks_of_slot(task.job, task.slot).any(|other| other.holds_resources()))
        .then_some(task.slot)
}

#[derive(Clone, Copy)]
struct Occupant {
    slot: Slot,
    at: u32,
    live: bool,
}

/// The placed tasks of the jobs that rules have referred to, ordered by slot.
#[derive(Default)]
pub(crate) struct Occupants(BTreeMap<JobId, Vec<Occupant>>);

impl Occupants {
    pub(crate) fn record(&mut self, group: &Group<'_>, at: u32) {
        if let Some(all) = self.0.get_mut(&group.job) {
            let slot = group.affinity.replacing.unwrap_or(NEW_SLOT);
            let index = all.partition_point(|other| other.slot <= slot);
            all.insert(index, Occupant { slot, at, live: true });
        }
    }
}

fn find_occupants(ledger: &Ledger<'_>, job: JobId) -> Vec<Occupant> {
    let stored = ledger.view.tasks_of(job).filter_map(|task| {
        let at = ledger.position(task.node?)?;
        let counts = counts_for(Relation::Avoids, task, ledger.nodes[at as usize]);
        counts.then_some(Occupant { slot: task.slot, at, live: task.is_live() })
    });
    stored.chain(ledger.placements_of(job).map(|at| Occupant { slot: NEW_SLOT, at, live: true })).collect()
}

/// The replicas of a rule's job in each domain.
pub(crate) struct Census {
    relation: Relation,
    domains: Rc<Domains>,
    replicas: Vec<u32>,
}

impl Census {
    pub(crate) fn new(ledger: &mut Ledger<'_>, BoundRule { rule, job, except }: &BoundRule) -> Self {
        let domains = ledger.topology.domains(&ledger.nodes, slice::from_ref(&rule.topology));
        let mut replicas = vec![0; domains.count()];
        if let Some(job) = job.filter(|job| !ledger.occupants.0.contains_key(job)) {
            let found = find_occupants(ledger, job);
            ledger.occupants.0.insert(job, found);
        }
        let occupants = job.and_then(|job| ledger.occupants.0.get(&job)).map_or(&[][..], Vec::as_slice);
        let counts =
            |task: &Occupant| Some(task.slot) != *except && (task.live || rule.relation != Relation::With);
        for tasks in occupants.chunk_by(|a, b| a.slot == b.slot && a.slot != NEW_SLOT) {
            for (index, task) in tasks.iter().enumerate().filter(|(_, task)| counts(task)) {
                let domain = domains.of(task.at);
                let again =
                    tasks[..index].iter().any(|other| counts(other) && domains.of(other.at) == domain);
                replicas[domain] += u32::from(!again);
            }
        }
        // Nodes without the attribute are in no domain. Every node has a name.
        if rule.topology != Attribute::Name {
            for (count, at) in replicas.iter_mut().zip(&domains.samples) {
                if *count > 0 && rule.topology.of(ledger.nodes[*at as usize]).is_none() {
                    *count = 0;
                }
            }
        }
        Self { relation: rule.relation, domains, replicas }
    }

    /// The replicas in the domain of a position.
    pub(crate) fn near(&self, at: u32) -> usize {
        self.replicas[self.domains.of(at)] as usize
    }
}

/// The required rules while one group is placed.
pub(crate) struct Rules(Vec<Census>);

impl Rules {
    pub(crate) fn new(ledger: &mut Ledger<'_>, rules: &[BoundRule]) -> Self {
        Self(rules.iter().map(|rule| Census::new(ledger, rule)).collect())
    }

    /// The index of the first rule that excludes a position.
    pub(crate) fn broken(&self, at: u32) -> Option<usize> {
        self.0.iter().position(|census| !census.relation.allows(census.near(at)))
    }

    /// Accounts for a task of the group.
    pub(crate) fn record(&mut self, at: u32) {
        for census in self.0.iter_mut().filter(|census| matches!(census.relation, Relation::Distinct(_))) {
            census.replicas[census.domains.of(at)] += 1;
        }
    }
}
