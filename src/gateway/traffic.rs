//! Sums up the evidence on the backends for the cluster.

use std::{collections::BTreeMap, time::Duration};

use quorate_base::Mono;
use quorate_proto::common::TrafficFault;
use serde::{Deserialize, Serialize};

use crate::{Backend, evidence::Standing, table::Table};

/// The cluster keeps no more of a node.
const MAX_FAULTS: usize = 64;
/// A gateway that has served a visitor within this time has something to lose.
const RECENT: Duration = Duration::from_secs(10);

/// What the visitors of a gateway get.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Traffic {
    /// The jobs with tasks that fail, by namespace and name.
    pub faults: Vec<TrafficFault>,
    /// Whether it serves nobody, and cannot even connect to the tasks of a route.
    pub reaches_no_task: bool,
}

impl Traffic {
    pub(crate) fn of(table: &Table, now: Mono) -> Self {
        let mut jobs = BTreeMap::<(&str, &str), BTreeMap<Backend, Standing>>::new();
        let mut has_unreachable_route = false;
        let mut serves = false;
        for entry in table.entries() {
            let pools = entry.backends.pools();
            let standings = pools.iter().map(|pool| (pool.backend, pool.evidence.reported(now)));
            let standings: BTreeMap<Backend, Standing> = standings.collect();
            serves |= pools.iter().any(|pool| pool.evidence.has_served_within(RECENT, now));
            has_unreachable_route |=
                !pools.is_empty() && pools.iter().all(|pool| pool.evidence.is_unreachable());
            // The routes of a job can lead to different ports. The worst one stands for it.
            let worst = jobs.entry((&entry.route.namespace, &entry.route.job)).or_default();
            if failing(&standings) > failing(worst) {
                *worst = standings;
            }
        }
        let faults = jobs.into_iter().filter(|(_, standings)| !standings.is_empty());
        let faults = faults.take(MAX_FAULTS).map(|((namespace, job), standings)| {
            let (silent, erring) = failing(&standings);
            let tasks = u32::try_from(standings.len()).unwrap_or(u32::MAX);
            TrafficFault { namespace: namespace.to_owned(), job: job.to_owned(), tasks, silent, erring }
        });
        Self { faults: faults.collect(), reaches_no_task: has_unreachable_route && !serves }
    }
}

/// How many backends are silent, and how many are erring.
fn failing(standings: &BTreeMap<Backend, Standing>) -> (u32, u32) {
    let count = |wanted| standings.values().map(|standing| u32::from(*standing == wanted)).sum();
    (count(Standing::Silent), count(Standing::Erring))
}
