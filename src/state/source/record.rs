//! The record of a source, and what follows from it alone.

use std::sync::LazyLock;

use quorate_model::{
    caps::{Cap, Usage},
    task::cut,
};
use quorate_proto::api::{SourceOptions, SourceRunState, SourceSettings};

use crate::{
    Resource,
    pb::{SourceRecord, SourceRunRecord},
};

/// How many runs a source keeps.
pub const MAX_RUNS: usize = 10;
/// After this many interrupted runs in a row, a source is stalled.
pub const MAX_INTERRUPTIONS: u32 = 6;
const MAX_MESSAGE_BYTES: usize = 2048;

impl Resource for SourceRecord {
    const KIND: u32 = 130;

    fn key(&self) -> String {
        format!("{}/{}", self.namespace, self.name)
    }

    fn capped(&self) -> Option<(&str, Usage)> {
        Some((&self.namespace, Usage::of(Cap::Sources, 1)))
    }
}

/// The settings of a source.
#[must_use]
pub fn settings(source: &SourceRecord) -> &SourceSettings {
    static UNSET: LazyLock<SourceSettings> = LazyLock::new(SourceSettings::default);
    source.settings.as_ref().unwrap_or(&UNSET)
}

/// The further settings of a source.
#[must_use]
pub fn options(source: &SourceRecord) -> &SourceOptions {
    static UNSET: LazyLock<SourceOptions> = LazyLock::new(SourceOptions::default);
    source.options.as_ref().unwrap_or(&UNSET)
}

/// Whether it is paused.
#[must_use]
pub fn is_paused(source: &SourceRecord) -> bool {
    !source.pause_reason.is_empty()
}

/// The run in progress.
#[must_use]
pub fn running(source: &SourceRecord) -> Option<&SourceRunRecord> {
    source.runs.first().filter(|run| run.state() == SourceRunState::Running)
}

/// Whether a lasting outage holds up the newest run's commit, which is then reported and retried slowly.
#[must_use]
pub fn is_stalled(source: &SourceRecord) -> bool {
    source.interruptions >= MAX_INTERRUPTIONS
}

/// A message as it is stored. Messages quote repositories and forges, and are shown in terminals.
#[must_use]
pub fn one_line(text: &str) -> String {
    let words = cut(text, MAX_MESSAGE_BYTES).split(|c: char| c == ' ' || c.is_control());
    words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ")
}
