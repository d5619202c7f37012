//! Records which indexes of a batch have succeeded, so that their tasks can be deleted. An index is a slot.

use quorate_model::{Job, JobId, Slot};

use super::records::{key, pair_key};
use crate::{Resource as _, State, pb::BatchIndexes};

/// The indexes per record.
const CHUNK: u32 = 4096;

/// The word and the mask of an index within its record.
fn position(index: u32) -> (usize, u64) {
    ((index % CHUNK / u64::BITS) as usize, 1 << (index % u64::BITS))
}

fn contains(record: Option<&BatchIndexes>, index: u32) -> bool {
    let (word, mask) = position(index);
    record.and_then(|record| record.words.get(word)).is_some_and(|word| word & mask != 0)
}

fn is_indexed(job: &Job) -> bool {
    job.spec().is_some_and(|spec| spec.job_options.indexed)
}

impl State {
    /// Whether the job is indexed and this index has succeeded.
    #[must_use]
    pub fn index_succeeded(&self, job: &Job, index: Slot) -> bool {
        is_indexed(job) && contains(self.get(&pair_key(job.id.0, index.0 / CHUNK)), index.0)
    }

    /// The slots below `count` that have not succeeded as indexes, in order.
    pub fn open_indexes(&self, job: JobId, count: u32) -> impl Iterator<Item = Slot> {
        (0..count.div_ceil(CHUNK)).flat_map(move |chunk| {
            let record = self.get::<BatchIndexes>(&pair_key(job.0, chunk));
            let full = record.map_or(0, |one| one.words.iter().take_while(|word| **word == u64::MAX).count());
            let indexes = chunk * CHUNK + full as u32 * u64::BITS..count.min((chunk + 1) * CHUNK);
            indexes.filter(move |index| !contains(record, *index)).map(Slot)
        })
    }
}

/// Records the success of a current task. Returns false if its index has already been counted.
pub(crate) fn count_success(state: &mut State, job: &Job, index: Slot) -> bool {
    if !is_indexed(job) {
        return true;
    }
    let chunk = index.0 / CHUNK;
    let old = state.get::<BatchIndexes>(&pair_key(job.id.0, chunk));
    if contains(old, index.0) {
        return false;
    }
    let (word, mask) = position(index.0);
    let mut words = old.map(|old| old.words.clone()).unwrap_or_default();
    words.resize(words.len().max(word + 1), 0);
    words[word] |= mask;
    state.put_unwatched(BatchIndexes { job: job.id.0, chunk, words });
    true
}

pub(super) fn clear(state: &mut State, job: JobId) {
    for key in state.list::<BatchIndexes>(&key(job.0)).map(BatchIndexes::key).collect::<Vec<_>>() {
        state.delete_unwatched::<BatchIndexes>(&key);
    }
}
