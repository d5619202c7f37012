//! Incrementally maintained task counts per job.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{JobId, Slot};
use quorate_state::State;
use quorate_wire::api::{JobSummary, Tally};

/// For each job, the slots in which a task or its node changed.
pub(super) type Slots = BTreeMap<JobId, BTreeSet<Slot>>;

/// Cached counts for jobs that have changed. A task change recounts only its slot. A job is counted in full on
/// first use and when its version or status changes.
#[derive(Debug, Default)]
pub(super) struct Tallies(BTreeMap<JobId, Tally>);

impl Tallies {
    /// Advances from `before` to `now`. Returns the jobs whose summaries changed.
    pub(super) fn advance(&mut self, before: &State, now: &State, changed: &Slots) -> Vec<JobId> {
        let mut updated = Vec::new();
        for (id, slots) in changed {
            let Some(new) = now.job(*id) else {
                self.0.remove(id);
                continue;
            };
            let known = before.job(*id).map(|old| {
                let tally = self.0.get(id).copied();
                (old, tally.unwrap_or_else(|| Tally::of(before, old)))
            });
            let tally = match known {
                Some((old, tally)) if (old.version, old.status) == (new.version, new.status) => runs(slots)
                    .fold(tally, |sum, (first, last)| {
                        let was = Tally::of_slots(before, old, first, last);
                        sum.minus(was).plus(Tally::of_slots(now, new, first, last))
                    }),
                _ => Tally::of(now, new),
            };
            self.0.insert(*id, tally);
            if known.is_none_or(|(old, was)| {
                JobSummary::counted(before, old, &was) != JobSummary::counted(now, new, &tally)
            }) {
                updated.push(*id);
            }
        }
        updated
    }

    /// The job's cached counts, or zeros if it was removed.
    pub(super) fn of(&self, job: JobId) -> Tally {
        self.0.get(&job).copied().unwrap_or_default()
    }
}

/// The first and last slot of each run of consecutive slots. A run takes one search of the index.
fn runs(slots: &BTreeSet<Slot>) -> impl Iterator<Item = (Slot, Slot)> {
    let mut slots = slots.iter().copied().peekable();
    std::iter::from_fn(move || {
        let first = slots.next()?;
        let mut last = first;
        while let Some(next) = slots.next_if(|next| next.0 - last.0 == 1) {
            last = next;
        }
        Some((first, last))
    })
}
