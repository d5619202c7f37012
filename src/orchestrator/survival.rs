//! What would happen if each machine died now (ADR 0064).
//!
//! Nothing here decides what is repaired. The leader's own code does, on a copy of the state, and these modules read the result:
//!
//! 1. `losses` lists the machines and zones, and `baseline` describes the services as they are.
//! 2. `evaluation` plays each loss out. `impact` reads what became of a service, with `data`, `placement` and `startup` for the
//!    causes, and `entry` adds the way of its visitors. `caveats` names what a promotion can break in an application.
//! 3. If that finds gaps, `settle` lets the cluster finish its work in progress. The gaps that are then gone are pending.
//! 4. `render` writes the report of one scope.
//! 5. For a user's check, `present` adds what is down already.

mod baseline;
mod caveats;
mod data;
mod entry;
mod evaluation;
mod failures;
mod gap;
mod impact;
mod losses;
mod members;
mod pause;
mod placement;
mod present;
mod render;
mod settle;
mod software;
mod startup;

use std::{collections::BTreeSet, time::Duration};

use quorate_base::time::Timestamp;
use quorate_model::{Job, JobId, Name, NodeId, NodeStatus};
use quorate_state::State;
use quorate_wire::api::SurvivalReport;

pub(crate) use self::caveats::warnings as caveats;
use self::{evaluation::Evaluation, settle::Purpose};
pub use self::{present::fail_if_down, startup::unrecorded_images};

/// With the default timers, this is enough for a second round of votes.
const DEFAULT_ELECTION: Duration = Duration::from_secs(1);

/// What a report needs to know beyond the replicated state.
#[derive(Debug, Clone)]
pub struct Inputs {
    /// The manager's clock.
    pub now: Timestamp,
    /// The Raft voters and spares. Without a voter, the quorum is not judged.
    pub members: Vec<Member>,
    /// The longest time without a leader.
    pub election: Duration,
    /// The configured wait for nodes that fall silent together: see [`crate::silence::Policy`].
    pub mass_silence_wait: Option<Duration>,
    /// Which of the [`unrecorded_images`] were found on which node.
    pub found_images: BTreeSet<(String, NodeId)>,
}

/// A manager.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// Its name, which is also that of its node, if it has one.
    pub name: String,
    /// Whether it votes. Otherwise it is a spare.
    pub is_voter: bool,
    /// Whether it responds.
    pub is_healthy: bool,
}

impl Inputs {
    /// What the state alone suggests: default timers, and managers that are healthy unless their node is down.
    #[must_use]
    pub fn new(view: &State, now: Timestamp) -> Self {
        let members = view.managers().map(|manager| Member {
            name: manager.name.to_string(),
            is_voter: manager.voter,
            is_healthy: view.node_named(&manager.name).is_none_or(|node| node.status == NodeStatus::Ready),
        });
        Self {
            now,
            members: members.collect(),
            election: DEFAULT_ELECTION,
            mass_silence_wait: None,
            found_images: BTreeSet::new(),
        }
    }
}

/// The jobs that a report covers. All others still compete for room.
#[derive(Clone, Copy)]
pub enum Scope<'a> {
    /// One stack, for the loss of each machine.
    Stack {
        /// Its namespace.
        namespace: &'a Name,
        /// Its name.
        name: &'a str,
    },
    /// Any jobs.
    Jobs {
        /// Selects them.
        includes: &'a dyn Fn(&Job) -> bool,
        /// Whether each zone is lost too.
        zones: bool,
    },
}

impl Scope<'_> {
    /// Ordered by namespace and name.
    fn jobs(self, view: &State) -> Vec<JobId> {
        match self {
            Self::Stack { namespace, name } => view.stack_jobs(namespace, name).map(|job| job.id).collect(),
            Self::Jobs { includes, .. } => {
                view.jobs_by_name(None, None).filter(|job| includes(job)).map(|job| job.id).collect()
            }
        }
    }

    fn has_zones(self) -> bool {
        matches!(self, Self::Jobs { zones: true, .. })
    }
}

/// The report of one scope.
#[must_use]
pub fn report(view: &State, inputs: &Inputs, scope: Scope<'_>) -> SurvivalReport {
    reports(view, inputs, &[scope]).pop().unwrap_or_default()
}

/// The report of each scope, in order. They share the simulations.
#[must_use]
pub fn reports(view: &State, inputs: &Inputs, scopes: &[Scope<'_>]) -> Vec<SurvivalReport> {
    let inputs = &Inputs { now: view.planning_time(inputs.now), ..inputs.clone() };
    let jobs: Vec<JobId> = scopes.iter().flat_map(|scope| scope.jobs(view)).collect();
    let zones = scopes.iter().any(|scope| scope.has_zones());
    let mut present = Evaluation::of(view, inputs, &jobs, zones, Purpose::Check);
    let doubtful = present.doubtful_jobs();
    if !doubtful.is_empty() && losses::has_quorum(&inputs.members, &BTreeSet::new()) {
        let settled = settle::settle(view, inputs, Purpose::Check);
        if settled.has_changed {
            present.anticipate(&Evaluation::of(
                &settled.view,
                &settled.inputs,
                &doubtful,
                zones,
                Purpose::Check,
            ));
        }
    }
    scopes.iter().map(|scope| render::render(view, &present, *scope)).collect()
}

/// The report that a scope will have once the cluster has carried out what was just applied to `draft`.
#[must_use]
pub fn forecast(draft: &State, inputs: &Inputs, scope: Scope<'_>) -> SurvivalReport {
    let inputs = &Inputs { now: draft.planning_time(inputs.now), ..inputs.clone() };
    let settled = settle::settle(draft, inputs, Purpose::Forecast);
    let jobs = scope.jobs(&settled.view);
    let mut future =
        Evaluation::of(&settled.view, &settled.inputs, &jobs, scope.has_zones(), Purpose::Forecast);
    if !settled.is_finished {
        future.discard_results();
    }
    render::render(&settled.view, &future, scope)
}
