//! The jobs that wait for a pass, and which of them the next one takes.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use quorate_base::time::Timestamp;
use quorate_model::{Job, JobId};
use quorate_state::State;

use crate::{BULK_TASKS, Track};

/// A pass takes no further job once its work, in tasks, has reached this.
const PASS_WORK: usize = BULK_TASKS;
/// The same for the jobs below the highest priority that waits. A repair takes several passes, and each ends only when all
/// its commands are applied.
const LESSER_WORK: usize = PASS_WORK / 10;
/// The work of a job beyond that of its tasks.
const JOB_WORK: usize = 20;
/// While jobs are left waiting, one pass in this many takes the oldest instead of the most urgent, so that none starves.
const OLDEST_FIRST_EVERY: u64 = 4;

/// What a job waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Visit {
    /// All reconcilers.
    Full,
    /// Another attempt to place its pending tasks.
    Placement,
}

/// The order among jobs of equal priority.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Standing {
    /// A service that has been up. A change is likely to be a repair.
    Serving,
    Other,
}

/// Lower is more urgent. The last field is the order of arrival.
type Rank = (Reverse<u8>, Standing, u64);

#[derive(Debug, Clone, Copy)]
struct Entry {
    rank: Rank,
    visit: Visit,
    since: Timestamp,
}

/// The jobs of one pass.
#[derive(Debug, Default)]
pub(crate) struct Selection {
    pub(crate) jobs: BTreeSet<JobId>,
    /// Those that only get [`Visit::Placement`].
    pub(crate) retried: BTreeSet<JobId>,
}

#[derive(Debug, Default)]
pub(crate) struct Agenda {
    entries: BTreeMap<JobId, Entry>,
    by_rank: BTreeMap<Rank, JobId>,
    by_arrival: BTreeMap<u64, JobId>,
    arrivals: u64,
    /// The number of consecutive passes that have left jobs waiting.
    crowded_passes: u64,
}

impl Agenda {
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// When the job that has waited longest was added.
    pub(crate) fn oldest(&self) -> Option<Timestamp> {
        Some(self.entries.get(self.by_arrival.values().next()?)?.since)
    }

    /// Adds a job. One that is already waiting keeps its place in the order of arrival.
    pub(crate) fn add(&mut self, view: &State, job: &Job, visit: Visit, now: Timestamp) {
        if visit == Visit::Placement && self.entries.contains_key(&job.id) {
            return;
        }
        let known = self.remove(job.id);
        self.arrivals += 1;
        let arrival = known.map_or(self.arrivals, |entry| entry.rank.2);
        let since = known.map_or(now, |entry| entry.since);
        let has_been_up =
            || view.deployment(job).is_some_and(|latest| !latest.initial || latest.peak_healthy > 0);
        let standing =
            if visit == Visit::Full && has_been_up() { Standing::Serving } else { Standing::Other };
        let rank = (Reverse(job.spec().map_or(0, |spec| spec.priority)), standing, arrival);
        self.entries.insert(job.id, Entry { rank, visit, since });
        self.by_rank.insert(rank, job.id);
        self.by_arrival.insert(arrival, job.id);
    }

    /// Takes the jobs of the next pass. Jobs that have since gone, or left the track, are dropped. A pass that
    /// `marks_nodes_down` begins repairs, so all its jobs count as lesser work.
    pub(crate) fn select(&mut self, view: &State, track: Track, marks_nodes_down: bool) -> Selection {
        let highest = self.by_rank.keys().next().map(|rank| rank.0);
        let oldest_first = self.crowded_passes % OLDEST_FIRST_EVERY == OLDEST_FIRST_EVERY - 1;
        let mut selection = Selection::default();
        let mut work = 0;
        let mut lesser_work = 0;
        while work < PASS_WORK && lesser_work < LESSER_WORK {
            let next =
                if oldest_first { self.by_arrival.values().next() } else { self.by_rank.values().next() };
            let Some(&id) = next else { break };
            let Some(Entry { rank, visit, .. }) = self.remove(id) else { break };
            let Some((job, size)) = view.job(id).zip(track.size_of(view, id)) else { continue };
            let width = job.spec().map_or(0, |spec| spec.kind.width() as usize);
            let job_work = JOB_WORK + size.max(width.min(track.limit()));
            work += job_work;
            let is_lesser = marks_nodes_down || Some(rank.0) != highest;
            if is_lesser {
                lesser_work += job_work;
            }
            if visit == Visit::Placement {
                selection.retried.insert(id);
            } else {
                selection.jobs.insert(id);
            }
        }
        self.crowded_passes = if self.is_empty() { 0 } else { self.crowded_passes + 1 };
        selection
    }

    fn remove(&mut self, job: JobId) -> Option<Entry> {
        let entry = self.entries.remove(&job)?;
        self.by_rank.remove(&entry.rank);
        self.by_arrival.remove(&entry.rank.2);
        Some(entry)
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::{JobKind, JobSpec};
    use quorate_state::lab::{self, Lab};

    use super::*;

    const REPLICAS: u32 = 80;
    const WORK: usize = JOB_WORK + REPLICAS as usize;

    fn add(agenda: &mut Agenda, lab: &mut Lab, name: &str, priority: u8) -> JobId {
        let spec = lab::spec(name, JobKind::Service { replicas: REPLICAS }).unwrap();
        let id = lab.job(JobSpec { priority, ..spec }).unwrap();
        agenda.add(&lab.state, lab.state.job(id).unwrap(), Visit::Full, lab.now);
        id
    }

    #[test]
    fn the_passes_of_a_repair_take_little_of_a_flood() {
        let mut lab = Lab::new();
        let mut agenda = Agenda::default();
        for number in 0..200 {
            add(&mut agenda, &mut lab, &format!("flood-{number}"), 1);
        }
        assert_eq!(agenda.select(&lab.state, Track::Prompt, true).jobs.len(), LESSER_WORK / WORK);
        let critical = add(&mut agenda, &mut lab, "critical", 100);
        let jobs = agenda.select(&lab.state, Track::Prompt, false).jobs;
        assert!(jobs.contains(&critical));
        assert_eq!(jobs.len(), 1 + LESSER_WORK / WORK);
        assert_eq!(agenda.select(&lab.state, Track::Prompt, false).jobs.len(), PASS_WORK / WORK);
    }
}
