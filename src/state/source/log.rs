//! The output of runs. It has its own table, so that a new line does not copy the source's record.

use crate::{
    Resource, State,
    apply::Transaction,
    pb::{SourceLog, SourceProgress, SourceRecord},
};

/// How much of a run's output is kept.
pub const MAX_LOG_BYTES: usize = 16 << 10;

impl Resource for SourceLog {
    const KIND: u32 = 131;

    fn key(&self) -> String {
        key(&self.source, self.run)
    }
}

fn key(source: &str, run: u64) -> String {
    format!("{source}/{run:020}")
}

impl State {
    /// The output of a run, by its number.
    #[must_use]
    pub fn source_log(&self, source: &SourceRecord, run: u64) -> Option<&SourceLog> {
        self.get(&key(&source.key(), run))
    }
}

/// Drops all but the last [`MAX_LOG_BYTES`] of `text`, and adds the number of dropped bytes to `offset`.
pub fn keep_tail(text: &mut String, offset: &mut u64) {
    let excess = text.ceil_char_boundary(text.len().saturating_sub(MAX_LOG_BYTES));
    if excess > 0 {
        *text = text.split_off(excess);
        *offset = offset.saturating_add(excess as u64);
    }
}

pub(super) fn append(tx: &mut Transaction<'_>, source: &SourceRecord, run: u64, progress: &SourceProgress) {
    if progress.log.is_empty() {
        return;
    }
    let stored = tx.state.source_log(source, run).cloned();
    let mut log = stored.unwrap_or_else(|| SourceLog { source: source.key(), run, ..SourceLog::default() });
    let end = log.offset.saturating_add(log.text.len() as u64);
    if let Some(repeated) = end.checked_sub(progress.log_offset) {
        let added = usize::try_from(repeated).ok().and_then(|repeated| progress.log.get(repeated..));
        log.text.push_str(added.unwrap_or_default());
    } else {
        // The leader has dropped the output in between.
        log.text.clone_from(&progress.log);
        log.offset = progress.log_offset;
    }
    keep_tail(&mut log.text, &mut log.offset);
    tx.put(log);
}

/// Deletes all but the newest `count` runs, with their output.
pub(super) fn keep_runs(tx: &mut Transaction<'_>, source: &mut SourceRecord, count: usize) {
    for run in source.runs.iter().skip(count) {
        tx.delete::<SourceLog>(&key(&source.key(), run.number));
    }
    source.runs.truncate(count);
}

/// Deletes the newest run, with its output.
pub(super) fn drop_newest_run(tx: &mut Transaction<'_>, source: &mut SourceRecord) {
    if !source.runs.is_empty() {
        let run = source.runs.remove(0);
        tx.delete::<SourceLog>(&key(&source.key(), run.number));
    }
}
