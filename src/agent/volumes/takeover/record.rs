//! The record of a takeover, and the rules for its steps.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use prost::Message as _;
use quorate_base::{Timestamp, durable};
use quorate_wire::agent::TakeoverOrder;
use quorate_wire::common::{
    ComposeContainer, ComposeProject, TakeoverCopy, TakeoverPhase as Phase, TakeoverStatus,
    TakeoverStep as Step,
};

use crate::volumes::disk::private_dir;

const EXTENSION: &str = "takeover";
/// How long a task may begin the switch. A later one does not come from the command that the user has watched.
const ARMED_FOR: Duration = Duration::from_secs(600);
/// How long after the switch the project may be started again. By then, the stack is the application.
const TRIAL: Duration = Duration::from_secs(3600);
/// How often the node repeats a return to the project by itself.
const MAX_RETRIES: u32 = 30;

/// The namespace and the name of a stack.
pub(super) type Key = (String, String);

/// This is a file format.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Record {
    #[prost(string, tag = "1")]
    pub(super) namespace: String,
    #[prost(string, tag = "2")]
    pub(super) stack: String,
    #[prost(enumeration = "Phase", tag = "3")]
    phase: i32,
    /// When the preparation began, in milliseconds, and in any case more than that of the last.
    #[prost(uint64, tag = "4")]
    pub(super) attempt: u64,
    /// This and the next three fields are as in [`TakeoverOrder`].
    #[prost(message, required, tag = "5")]
    pub(super) project: ComposeProject,
    #[prost(message, repeated, tag = "6")]
    pub(super) copies: Vec<TakeoverCopy>,
    #[prost(string, repeated, tag = "7")]
    jobs: Vec<String>,
    #[prost(string, repeated, tag = "8")]
    pub(super) container_names: Vec<String>,
    /// The project's containers as they were before the switch touched them.
    #[prost(message, repeated, tag = "9")]
    pub(super) retired: Vec<ComposeContainer>,
    /// The engine's names of the volumes, once their copies are complete. Only these ever return their data to the project.
    #[prost(string, repeated, tag = "10")]
    pub(super) filled: Vec<String>,
    /// Whether the project's data at the switch can be restored from the volumes, so that it may be overwritten.
    #[prost(bool, tag = "11")]
    pub(super) has_undo: bool,
    /// Whether the project's data has everything that the stack has written.
    #[prost(bool, tag = "12")]
    pub(super) is_carried_back: bool,
    /// This and the next three fields are as in [`TakeoverStatus`].
    #[prost(string, tag = "13")]
    error: String,
    #[prost(string, tag = "14")]
    switch_error: String,
    #[prost(string, repeated, tag = "15")]
    pub(super) kept_paths: Vec<String>,
    #[prost(string, repeated, tag = "16")]
    pub(super) wiped_paths: Vec<String>,
    /// When it was armed. 0 if it was not.
    #[prost(uint64, tag = "17")]
    armed_ms: u64,
    /// When it entered its phase by the node's own work.
    #[prost(uint64, tag = "18")]
    advanced_ms: u64,
    /// How often the node has repeated the phase since the last order.
    #[prost(uint32, tag = "19")]
    retries: u32,
}

impl Record {
    pub(super) fn key(&self) -> Key {
        (self.namespace.clone(), self.stack.clone())
    }

    pub(super) fn status(&self) -> TakeoverStatus {
        TakeoverStatus {
            phase: self.phase,
            error: self.error.clone(),
            switch_error: self.switch_error.clone(),
            copies: self.copies.clone(),
            kept_paths: self.kept_paths.clone(),
            wiped_paths: self.wiped_paths.clone(),
            ..TakeoverStatus::default()
        }
    }

    /// Notes that the work of the phase is done.
    pub(super) fn advance(&mut self, next: Phase, now: Timestamp) {
        self.set_phase(next);
        self.advanced_ms = now.as_millis();
    }

    /// Whether a task that is held back may begin the switch.
    pub(super) fn is_armed(&self, now: Timestamp) -> bool {
        self.phase() == Phase::Prepared && now.since(Timestamp::from_millis(self.armed_ms)) < ARMED_FOR
    }

    /// Finishes a takeover whose command has not come back to do so.
    pub(super) fn end_trial(mut self, now: Timestamp) -> Self {
        if self.phase() == Phase::Switched && now.since(Timestamp::from_millis(self.advanced_ms)) >= TRIAL {
            self.set_phase(Phase::Finished);
        }
        self
    }

    /// Clears the error of a return to the project, since the application is down until that succeeds.
    pub(super) fn retry(&mut self) {
        if self.phase() == Phase::Reverting && self.retries < MAX_RETRIES {
            self.retries += 1;
            self.error.clear();
        }
    }

    pub(super) fn has_job(&self, namespace: &str, job: &str) -> bool {
        self.namespace == namespace && self.jobs.iter().any(|own| own == job)
    }

    /// Whether the containers of a job must not start.
    pub(super) fn holds_back(&self, namespace: &str, job: &str) -> bool {
        let has_switched = matches!(self.phase(), Phase::Switched | Phase::Finished);
        !has_switched && self.has_job(namespace, job)
    }

    /// The namespace and the name of each job that [`Self::holds_back`].
    pub(super) fn held_jobs(&self) -> impl Iterator<Item = (String, String)> {
        let held = self.jobs.iter().filter(|job| self.holds_back(&self.namespace, job));
        held.map(|job| (self.namespace.clone(), job.clone()))
    }

    /// Whether the stack has replaced this project, and nobody has used Docker Compose on it since.
    pub(super) fn has_replaced(&self, project: &ComposeProject) -> bool {
        let is_untouched = |now: &ComposeContainer| {
            !now.running && self.retired.iter().any(|old| old.id == now.id && old.started == now.started)
        };
        self.phase() == Phase::Finished && project.containers.iter().all(is_untouched)
    }

    /// Notes that the work of the phase has failed. A switch is undone at once, since the project may be down.
    pub(super) fn fail(&mut self, why: String) {
        if self.phase() == Phase::Switching {
            self.set_phase(Phase::Reverting);
            self.switch_error = why;
            // No task has started.
            self.is_carried_back = true;
        } else {
            self.error = why;
        }
    }
}

/// The record after an order, or why the order is refused.
pub(super) fn after_step(
    known: Option<Record>,
    order: TakeoverOrder,
    now: Timestamp,
) -> Result<Option<Record>, String> {
    let step = order.step();
    let mut record = known.clone().unwrap_or_default();
    let next = match (step, record.phase()) {
        (Step::Prepare, Phase::Preparing) if record.copies == order.copies && record.error.is_empty() => {
            record.jobs = order.jobs;
            record.container_names = order.container_names;
            Phase::Preparing
        }
        (
            Step::Prepare,
            Phase::Unspecified | Phase::Preparing | Phase::Prepared | Phase::Reverted | Phase::Finished,
        ) => {
            let TakeoverOrder { namespace, stack, project, copies, jobs, container_names, .. } = order;
            let project = project.unwrap_or_default();
            let attempt = now.as_millis().max(record.attempt.saturating_add(1));
            record = Record {
                namespace,
                stack,
                attempt,
                project,
                copies,
                jobs,
                container_names,
                ..Record::default()
            };
            Phase::Preparing
        }
        // The stack's first task may have begun the switch, which may have failed since.
        (Step::Prepare | Step::Arm | Step::Switch, Phase::Switching | Phase::Switched)
        | (Step::Switch, Phase::Reverting | Phase::Reverted)
        | (Step::Revert, Phase::Reverted)
        | (Step::Finish, Phase::Finished) => return Ok(known),
        (Step::Arm, Phase::Prepared) => {
            record.armed_ms = now.as_millis();
            Phase::Prepared
        }
        (Step::Switch, Phase::Prepared) => Phase::Switching,
        (Step::Finish, Phase::Switched) => Phase::Finished,
        (Step::Revert, Phase::Switched | Phase::Reverting) => Phase::Reverting,
        // The project's containers are as they were.
        (Step::Abandon, Phase::Unspecified | Phase::Preparing | Phase::Prepared | Phase::Reverted) => {
            return Ok(None);
        }
        (Step::Abandon, Phase::Switched | Phase::Finished) => Phase::Finished,
        // The volumes still have all the data, and the project has not been started.
        (Step::Abandon, Phase::Reverting) if !record.error.is_empty() && !record.is_carried_back => {
            Phase::Finished
        }
        (_, Phase::Unspecified) => return Err("no takeover of this stack has begun".to_owned()),
        (_, phase) => {
            let phase = phase.as_str_name().trim_start_matches("TAKEOVER_PHASE_").to_lowercase();
            return Err(format!(
                "the takeover is in the phase {phase}: run quorate compose up to go on with it"
            ));
        }
    };
    record.set_phase(next);
    record.error.clear();
    record.retries = 0;
    Ok(Some(record))
}

pub(super) fn file(directory: &Path, (namespace, stack): &Key) -> PathBuf {
    directory.join(format!("{namespace}_{stack}.{EXTENSION}"))
}

/// Writes or removes a record. Blocks.
pub(super) fn store(file: &Path, record: Option<&Record>) -> io::Result<()> {
    let Some(record) = record else {
        return fs::remove_file(file).and_then(|()| durable::sync_parent(file));
    };
    let directory = file.with_file_name("");
    private_dir(&directory)?;
    durable::sync_parent(&directory)?;
    durable::replace(file, &record.encode_to_vec())
}

pub(super) fn load(directory: &Path) -> Vec<Record> {
    let files = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    let read = |file: PathBuf| {
        let record = fs::read(&file).ok().and_then(|bytes| Record::decode(bytes.as_slice()).ok());
        if record.is_none() {
            tracing::warn!(file = %file.display(), "ignoring a damaged record of a takeover");
        }
        record
    };
    files
        .filter(|file| file.extension().is_some_and(|extension| extension == EXTENSION))
        .filter_map(read)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp::from_millis(1_800_000_000_000);

    fn order(step: Step) -> TakeoverOrder {
        TakeoverOrder {
            namespace: "default".to_owned(),
            stack: "shop".to_owned(),
            step: step.into(),
            jobs: vec!["shop-db".to_owned()],
            ..TakeoverOrder::default()
        }
    }

    fn at(phase: Phase) -> Record {
        let prepared = after_step(None, order(Step::Prepare), NOW).unwrap().unwrap();
        Record { phase: phase.into(), ..prepared }
    }

    fn next(record: Record, step: Step) -> Result<Option<Phase>, String> {
        Ok(after_step(Some(record), order(step), NOW)?.map(|record| record.phase()))
    }

    #[test]
    fn a_step_can_be_repeated_and_cannot_be_skipped() {
        for (from, step, to) in [
            (Phase::Preparing, Step::Prepare, Some(Phase::Preparing)),
            (Phase::Preparing, Step::Switch, None),
            (Phase::Prepared, Step::Switch, Some(Phase::Switching)),
            (Phase::Prepared, Step::Finish, None),
            (Phase::Switching, Step::Prepare, Some(Phase::Switching)),
            (Phase::Switching, Step::Revert, None),
            (Phase::Switching, Step::Abandon, None),
            (Phase::Switched, Step::Switch, Some(Phase::Switched)),
            (Phase::Switched, Step::Finish, Some(Phase::Finished)),
            (Phase::Switched, Step::Revert, Some(Phase::Reverting)),
            (Phase::Reverting, Step::Prepare, None),
            (Phase::Reverting, Step::Abandon, None),
            (Phase::Reverted, Step::Switch, Some(Phase::Reverted)),
            (Phase::Reverted, Step::Prepare, Some(Phase::Preparing)),
            (Phase::Finished, Step::Revert, None),
        ] {
            assert_eq!(next(at(from), step).ok().flatten(), to, "{from:?} {step:?}");
        }
        assert_eq!(next(at(Phase::Prepared), Step::Abandon), Ok(None));
    }

    #[test]
    fn tasks_start_only_after_the_switch() {
        for (phase, is_held) in [
            (Phase::Prepared, true),
            (Phase::Switching, true),
            (Phase::Switched, false),
            (Phase::Reverted, true),
        ] {
            assert_eq!(at(phase).holds_back("default", "shop-db"), is_held, "{phase:?}");
        }
        assert!(!at(Phase::Prepared).holds_back("default", "other"));
        assert!(!at(Phase::Prepared).holds_back("other", "shop-db"));
    }

    #[test]
    fn a_failed_switch_returns_to_the_project_without_waiting_for_an_order() {
        let mut record = at(Phase::Switching);
        record.fail("the disk is full".to_owned());
        assert_eq!(record.phase(), Phase::Reverting);
        assert!(record.status().is_busy() && record.is_carried_back);
    }

    #[test]
    fn a_forgotten_takeover_neither_stops_the_project_nor_starts_it_again() {
        assert!(!at(Phase::Prepared).is_armed(NOW));
        let mut record = after_step(Some(at(Phase::Prepared)), order(Step::Arm), NOW).unwrap().unwrap();
        assert!(record.is_armed(NOW) && !record.is_armed(NOW.saturating_add(ARMED_FOR)));

        record.advance(Phase::Switched, NOW);
        assert_eq!(record.clone().end_trial(NOW).phase(), Phase::Switched);
        assert_eq!(record.end_trial(NOW.saturating_add(TRIAL)).phase(), Phase::Finished);
    }

    #[test]
    fn a_return_to_the_project_is_repeated_but_not_for_ever() {
        let mut record = at(Phase::Reverting);
        for attempt in 0..=MAX_RETRIES {
            record.fail("the port is taken".to_owned());
            record.retry();
            assert_eq!(record.status().is_busy(), attempt < MAX_RETRIES);
        }
    }

    #[test]
    fn a_project_that_was_started_again_is_a_new_one() {
        let old =
            ComposeContainer { id: "1f".to_owned(), started: "monday".to_owned(), ..Default::default() };
        let record = Record { retired: vec![old.clone()], ..at(Phase::Finished) };
        let project = |container| ComposeProject { containers: vec![container], ..ComposeProject::default() };
        assert!(record.has_replaced(&project(old.clone())));
        assert!(!record.has_replaced(&project(ComposeContainer { started: "friday".to_owned(), ..old })));
    }

    #[test]
    fn a_record_outlasts_the_agent() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("takeovers");
        let record = at(Phase::Switching);
        store(&file(&directory, &record.key()), Some(&record)).unwrap();
        assert_eq!(load(&directory), std::slice::from_ref(&record));
        store(&file(&directory, &record.key()), None).unwrap();
        assert_eq!(load(&directory), []);
    }
}
