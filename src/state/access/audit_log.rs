//! The audit log: two bounded tables that share one sequence of numbers.

use std::{ops::Range, time::Duration};

use prost::Message as _;
use quorate_base::Timestamp;
use quorate_model::proto::timestamp;
use quorate_proto::{
    api::{AuditEvent, AuditResult},
    state::{AuditContext, AuditRecord, AuditRefusal},
};

use crate::{Envelope, Receipt, Rejection, Request, Resource, State, apply::Transaction};

/// How long events are kept.
pub const MAX_AGE: Duration = Duration::from_secs(90 * 24 * 3600);
/// How many changes and other actions are kept.
pub const MAX_ACTIONS: usize = 100_000;
/// How many refusals are kept.
pub const MAX_REFUSALS: usize = 10_000;
/// The maximum length of a text field in bytes.
const MAX_TEXT: usize = 256;
/// Bounds the work of one append when many events expire together.
const MAX_EVICTIONS: usize = 256;

/// One of the two tables.
pub(super) trait Table: Resource {
    const CAPACITY: usize;

    fn new(record: AuditRecord) -> Self;
    fn record(&self) -> Option<&AuditRecord>;
}

impl Resource for AuditRecord {
    const KIND: u32 = 22;

    fn key(&self) -> String {
        key(self.sequence)
    }
}

impl Table for AuditRecord {
    const CAPACITY: usize = MAX_ACTIONS;

    fn new(record: AuditRecord) -> Self {
        record
    }

    fn record(&self) -> Option<&AuditRecord> {
        Some(self)
    }
}

impl Resource for AuditRefusal {
    const KIND: u32 = 23;

    fn key(&self) -> String {
        self.record.as_ref().map(Resource::key).unwrap_or_default()
    }
}

impl Table for AuditRefusal {
    const CAPACITY: usize = MAX_REFUSALS;

    fn new(record: AuditRecord) -> Self {
        Self { record: Some(record) }
    }

    fn record(&self) -> Option<&AuditRecord> {
        self.record.as_ref()
    }
}

fn key(sequence: u64) -> String {
    format!("{sequence:016x}")
}

/// Shortens a caller's text and replaces control characters, so that it is safe to store and to print.
#[must_use]
pub fn clip(text: &str) -> String {
    let kept = &text[..text.floor_char_boundary(MAX_TEXT)];
    let is_unsafe =
        |c: char| c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let clipped = kept.replace(is_unsafe, "?");
    if kept.len() < text.len() { clipped + "..." } else { clipped }
}

/// Records the outcome of a command. A replayed retry is not recorded again.
pub(crate) fn record_command(
    tx: &mut Transaction<'_>,
    envelope: &Envelope,
    outcome: &Result<Receipt, Rejection>,
) {
    if let Some(context) = &envelope.audit {
        record_outcome(tx, context, envelope.request.as_ref(), outcome);
    }
}

/// Records the outcome of a command, or of one of its parts.
pub(crate) fn record_outcome(
    tx: &mut Transaction<'_>,
    context: &AuditContext,
    request: Option<&Request>,
    outcome: &Result<Receipt, Rejection>,
) {
    let (result, message) = match outcome {
        Ok(Receipt::Job { unchanged: true, .. } | Receipt::Resource { unchanged: true, .. }) => {
            (AuditResult::Ok, "unchanged".to_owned())
        }
        Ok(Receipt::Job { version, .. }) => (AuditResult::Ok, format!("version {version}")),
        Ok(_) => (AuditResult::Ok, String::new()),
        Err(rejection) => (AuditResult::Failed, reason(rejection)),
    };
    let event = AuditEvent {
        user: tx.edit.by.to_string(),
        credential_id: context.credential_id.clone(),
        source: context.source.clone(),
        action: context.action.clone(),
        namespace: context.namespace.clone(),
        target: context.target.clone(),
        detail: context.detail.clone(),
        result: result.into(),
        message,
        request_id: request.map(|request| request.id.to_string()).unwrap_or_default(),
        ..AuditEvent::default()
    };
    append::<AuditRecord>(tx, event);
}

/// These words are replicated, so they must not change. `Display` may be reworded, and may quote a spec's values.
fn reason(rejection: &Rejection) -> String {
    clip(match rejection {
        Rejection::Operation { message, .. } => message,
        Rejection::JobNotFound { .. } | Rejection::TaskNotFound { .. } | Rejection::Gone { .. } => {
            "not found"
        }
        Rejection::EtagMismatch { .. } | Rejection::TaskMoved { .. } => "etag mismatch",
        Rejection::JobInvalid(_) | Rejection::Invalid(_) => "invalid",
        _ => "not possible in the current state",
    })
}

/// Numbers and stores an event, and evicts those beyond the retention.
pub(super) fn append<T: Table>(tx: &mut Transaction<'_>, event: AuditEvent) {
    // The newest event is never evicted, so numbers are not reused.
    let sequence = newest::<AuditRecord>(tx.state).max(newest::<AuditRefusal>(tx.state)).unwrap_or(0) + 1;
    let now = tx.state.now();
    let event = AuditEvent { sequence, time: Some(timestamp(now)), revision: tx.edit.at.0, ..event };
    tx.put(T::new(AuditRecord {
        sequence,
        time_millis: now.as_millis(),
        event: event.encode_to_vec().into(),
    }));
    evict::<AuditRecord>(tx);
    evict::<AuditRefusal>(tx);
}

fn newest<T: Table>(state: &State) -> Option<u64> {
    let (_, stored) = state.resources.get(&T::KIND)?.get_max()?;
    Some(stored.downcast::<T>()?.record()?.sequence)
}

fn evict<T: Table>(tx: &mut Transaction<'_>) {
    for _ in 0..MAX_EVICTIONS {
        let Some(table) = tx.state.resources.get(&T::KIND) else { return };
        let Some((key, oldest)) = table.get_min() else { return };
        let recent = oldest.downcast().and_then(T::record).is_some_and(|record| {
            tx.state.after_running(Timestamp::from_millis(record.time_millis), MAX_AGE) >= tx.state.now()
        });
        if recent && table.len() <= T::CAPACITY {
            return;
        }
        let key = key.clone();
        tx.delete::<T>(&key);
    }
}

fn records<T: Table>(
    state: &State,
    sequences: Range<u64>,
    newest_first: bool,
) -> impl Iterator<Item = &AuditRecord> {
    let table = state.resources.get(&T::KIND).filter(|_| !sequences.is_empty());
    let keys: Range<std::sync::Arc<str>> = key(sequences.start).into()..key(sequences.end).into();
    let mut range = table.map(|table| table.range(keys)).into_iter().flatten();
    let ordered = std::iter::from_fn(move || if newest_first { range.next_back() } else { range.next() });
    ordered.filter_map(|(_, stored)| stored.downcast::<T>()?.record())
}

impl State {
    /// The retained audit events with these sequence numbers, in order.
    pub fn audit_events(
        &self,
        sequences: Range<u64>,
        newest_first: bool,
    ) -> impl Iterator<Item = AuditEvent> {
        let mut actions = records::<AuditRecord>(self, sequences.clone(), newest_first).peekable();
        let mut refusals = records::<AuditRefusal>(self, sequences, newest_first).peekable();
        let merged = std::iter::from_fn(move || {
            let refusal = refusals.peek().map(|refusal| refusal.sequence);
            let action = actions
                .next_if(|action| refusal.is_none_or(|other| (action.sequence > other) == newest_first));
            action.or_else(|| refusals.next())
        });
        merged.filter_map(|record| AuditEvent::decode(&record.event[..]).ok())
    }
}
