//! The leader's duty: keeps the records of device files current, as devices are plugged in and nodes join.

use std::{collections::BTreeSet, convert::Infallible, time::Duration};

use quorate_model::Term;
use quorate_state::{
    State,
    pb::{DeviceOperation, DevicePath},
};
use tracing::debug;

use super::actor;
use crate::{agents::dispatcher::Dispatcher, core::Core, relay::devices};

/// How often the nodes are asked for the devices of a job with a task that is not ready.
const INTERVAL: Duration = Duration::from_secs(10);
/// They are asked for all devices once in this many rounds.
const FULL_ROUND: u32 = 30;

pub(super) async fn run(core: Core, dispatcher: Dispatcher, term: Term) -> Result<(), Infallible> {
    let mut unused = BTreeSet::new();
    let mut rounds = (0..FULL_ROUND).cycle();
    loop {
        core.clock.sleep(INTERVAL).await;
        let view = core.node.view();
        let (used, awaited) = paths_of_jobs(&view);
        // A record is written just before its job, so it goes only if it is unused in two rounds.
        let unused_before = std::mem::replace(&mut unused, records_without(&view, &used));
        let asked = if rounds.next() == Some(0) { used } else { awaited };
        let mut paths = devices::changes(&core, &dispatcher, &view, asked).await;
        for path in unused.intersection(&unused_before) {
            paths.push(DevicePath { path: path.clone(), nodes: Vec::new() });
        }
        if paths.is_empty() {
            continue;
        }
        let command = DeviceOperation { paths }.into();
        if let Err(error) = Box::pin(core.proposer.submit_fenced(actor(&core.name), term, command)).await {
            debug!(%error, "the records of devices were not updated");
        }
    }
}

/// The paths of all versions that a job can return to, and those of the jobs with a task that is not ready.
fn paths_of_jobs(view: &State) -> (BTreeSet<String>, BTreeSet<String>) {
    let mut used = BTreeSet::new();
    let mut awaited = BTreeSet::new();
    for job in view.jobs() {
        let paths: Vec<String> =
            job.specs.values().flat_map(|spec| spec.device_paths()).map(str::to_owned).collect();
        if !paths.is_empty() && view.tasks_of(job.id).any(|task| task.is_live() && !view.is_ready(task)) {
            awaited.extend(paths.clone());
        }
        used.extend(paths);
    }
    (used, awaited)
}

fn records_without(view: &State, used: &BTreeSet<String>) -> BTreeSet<String> {
    view.list::<DevicePath>("")
        .map(|record| &record.path)
        .filter(|path| !used.contains(*path))
        .cloned()
        .collect()
}
