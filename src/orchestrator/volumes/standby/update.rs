//! One update of a set of standby copies: its order, its report, and the pause after a failure.

use std::time::Duration;

use quorate_model::{
    options::StandbyOptions,
    protection::{max_pause, standby_interval},
    recorded::errors::Phrase,
};
use quorate_state::{
    State,
    pb::{StandbyReport, VolumeRecord},
    volume::{
        CopyRole,
        groups::Group,
        policies,
        standby::{Set, emptied::is_emptied, shutdown},
        transfers::clip,
    },
};
use quorate_wire::{
    agent::{CopyResult, MirrorMode, MirrorOrder, NodeVolume, PauseOrder},
    status::{ApiError, Reason},
};

use super::lag::Schedule;
use crate::volumes::{
    Moment,
    mirror::{self, FAILED_NODE, Mirror},
    orders::{Order, Work},
};

const RETRY: Duration = Duration::from_secs(2);
const MAX_RETRY: Duration = Duration::from_secs(60);
/// An update that fails after its pause would otherwise keep the tasks paused for much of the time.
const PAUSES_BETWEEN_FAILURES: u32 = 20;
/// Bounds a log entry.
const MAX_WARNINGS: usize = 16;

/// Who waits for an update.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Occasion {
    /// Nobody. It waits for a permit, and gives way to the last update of a move or a shutdown.
    Schedule,
    /// A move, or a machine that is shutting down.
    Handover,
}

/// What a mirror of standby copies is judged by.
#[derive(Debug, Clone)]
pub struct Update {
    /// Who waits for it.
    pub occasion: Occasion,
    /// That of the volumes.
    pub namespace: String,
    pub(crate) schedule: Schedule,
    source_node: String,
    /// Each volume with its copy.
    pairs: Vec<(NodeVolume, NodeVolume)>,
    is_complete: bool,
    /// The shutdown for which the source had stopped its tasks before the update began, or 0.
    shutdown_revision: u64,
    /// That of the view in which it was ordered, or 0 in a cluster that does not record it.
    revision: u64,
    options: StandbyOptions,
}

impl Update {
    /// The order for a set whose update is due.
    pub(in crate::volumes) fn order<'a>(
        view: &'a State,
        namespace: &str,
        group: &Group<'a>,
        set: &Set<'a>,
    ) -> Order {
        let is_last = shutdown::progress(view, group, set).is_some();
        let occasion = if is_last { Occasion::Handover } else { Occasion::Schedule };
        // The pause after a failed update holds up neither the last update nor the copy's replacement.
        let key = format!("update {namespace}/{} {occasion:?}", set.names().join(" "));
        Order { key, work: Work::Mirror(Box::new(Self::mirror(view, namespace, group, set, occasion))) }
    }

    pub(in crate::volumes) fn mirror<'a>(
        view: &'a State,
        namespace: &str,
        group: &Group<'a>,
        set: &Set<'a>,
        occasion: Occasion,
    ) -> Mirror {
        let options = policies::standby(view, namespace, group);
        let source_node = group.node().unwrap_or_default();
        let is_complete = set.copied_ms().is_some();
        // Once the state knows that a volume was emptied, it holds the copies from before.
        let emptied = group.volumes.iter().copied().filter(|record| is_emptied(record));
        let pause = PauseOrder {
            allow_emptied: emptied.map(|record| record.spec().engine_name()).collect(),
            ..mirror::pause(view, group, &options.max_pause)
        };
        let reclaims = set.has_former_data();
        let settings = MirrorOrder {
            mode: MirrorMode::Paused.into(),
            pause: Some(pause),
            atomic: is_complete || reclaims,
            reclaims,
            ..MirrorOrder::default()
        };
        let with_copy =
            |volume: &NodeVolume| Some((volume.clone(), set.copy_of(&volume.name)?.spec().clone()));
        let pairs: Vec<_> = group.volumes.iter().filter_map(|record| with_copy(record.spec())).collect();
        let (volumes, copies) =
            pairs.iter().map(|(volume, copy)| (volume.engine_name(), copy.engine_name())).unzip();
        Mirror {
            limit_rate: if occasion == Occasion::Schedule { options.limit_rate } else { 0 },
            update: Some(Self {
                occasion,
                namespace: namespace.to_owned(),
                schedule: Schedule::of(view, namespace, group, set),
                source_node: source_node.to_owned(),
                pairs,
                is_complete,
                shutdown_revision: shutdown_revision(view, source_node),
                revision: view.applied().index.0,
                options,
            }),
            ..Mirror::new([(source_node, volumes), (set.node(), copies)], &settings)
        }
    }

    /// The name that stands for the copies.
    #[must_use]
    pub fn first_copy(&self) -> &str {
        self.pairs.first().map_or("", |(_, copy)| &copy.name)
    }

    /// False once a volume has moved or been replaced, a copy has been promoted, held or deleted, or a later update must
    /// take over.
    #[must_use]
    pub fn is_wanted(&self, view: &State) -> bool {
        let is_unchanged = |(volume, copy): &(NodeVolume, NodeVolume)| {
            let is_source = |now: &VolumeRecord| {
                now.spec().id == volume.id && (!now.frozen || self.occasion == Occasion::Handover)
            };
            let is_target =
                |now: &VolumeRecord| now.spec().role() == Some(CopyRole::Standby) && now.emptied_ms == 0;
            view.volume(&self.namespace, &volume.name).is_some_and(is_source)
                && view.volume(&self.namespace, &copy.name).is_some_and(is_target)
        };
        self.pairs.iter().all(is_unchanged)
            && shutdown_revision(view, &self.source_node) == self.shutdown_revision
    }

    pub(in crate::volumes) fn pause_after(&self, error: &ApiError) -> Duration {
        let interval = standby_interval(&self.options).unwrap_or_default();
        let has_paused =
            error.reason == Reason::TransferFailed && Phrase::PauseTooShort.is_in(&error.message);
        if self.occasion == Occasion::Handover || error.reason == Reason::AgentUnreachable {
            RETRY
        } else if has_paused {
            interval.max(max_pause(&self.options.max_pause) * PAUSES_BETWEEN_FAILURES)
        } else {
            interval.min(MAX_RETRY)
        }
    }

    /// `node` has the copies.
    pub(in crate::volumes) fn report(
        &self,
        node: &str,
        result: &Result<CopyResult, ApiError>,
        at: Moment,
        took: Duration,
    ) -> StandbyReport {
        let blank = StandbyReport {
            namespace: self.namespace.clone(),
            copies: self.pairs.iter().map(|(_, copy)| copy.name.clone()).collect(),
            shutdown_revision: self.shutdown_revision,
            update_ms: if self.is_complete { took.as_millis() as u64 } else { 0 },
            ..StandbyReport::default()
        };
        match result {
            Ok(done) if done.differs => StandbyReport {
                copied_ms: Some(0),
                error: mirror::differs(node).message,
                is_receiver_error: true,
                ..blank
            },
            Ok(done) => StandbyReport {
                copied_ms: Some(at.now.as_millis().saturating_sub(done.age_ms).max(1)),
                copied_revision: self.revision,
                pause_ms: done.pause_ms,
                unwritten: done.unwritten,
                warnings: done.warnings.iter().take(MAX_WARNINGS).map(|text| clip(text)).collect(),
                ..blank
            },
            Err(error) => StandbyReport {
                // The receiver says so if it has changed the copy, and cannot complete that.
                copied_ms: (error.reason == Reason::ArchiveInvalid).then_some(0),
                error: clip(&error.message),
                is_receiver_error: error.metadata.get(FAILED_NODE).is_some_and(|failed| failed == node),
                ..blank
            },
        }
    }
}

fn shutdown_revision(view: &State, node: &str) -> u64 {
    shutdown::of_node(view, node).map_or(0, |shutdown| shutdown.revision)
}
