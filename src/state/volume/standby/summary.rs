//! Describes a promotion: why it happens, which writes it loses, and where the replaced data stays.

use std::time::Duration;

use quorate_base::time::{Timestamp, format_duration};
use quorate_model::NodeStatus;

use super::{Set, automatic_cause, former::Fate, is_lost, shutdown};
use crate::{
    State, fencing,
    pb::{Promotion, PromotionCause, VolumePromote, VolumeRecord},
    volume::{self, groups::Group},
};

/// The record of each planned promotion and the fate of what it replaces, from the state before any of them. `by` is who
/// asked for them.
pub(super) fn of<'a>(
    state: &'a State,
    promote: &VolumePromote,
    planned: &[(String, &'a VolumeRecord)],
    by: &str,
) -> Vec<(Promotion, Fate)> {
    let group = Group::containing(state, &promote.namespace, &promote.name);
    let set = Set { copies: planned.iter().map(|(_, copy)| *copy).collect() };
    let cause = automatic_cause(state, &group).filter(|_| promote.automatic).unwrap_or(PromotionCause::User);
    let lossless = shutdown::is_lossless(state, &group, &set);
    let is_in_sync = set.is_in_sync() && set.lacks(&group).is_none() && set.matches(&group);
    let home = group.node().unwrap_or_default();
    let why = match cause {
        PromotionCause::NodeDown => format!("automatically, because node {home} is down"),
        PromotionCause::DataLost => format!("automatically, because data has vanished on node {home}"),
        PromotionCause::DiskFailed => {
            let fault = group.volumes.iter().map(|record| record.disk_fault()).max().unwrap_or_default();
            format!("automatically, because its disk on node {home} {}", fault.phrase())
        }
        PromotionCause::EngineLost => format!("automatically, because Docker is down on node {home}"),
        PromotionCause::Emptied => {
            "automatically, because a task failed after its data was emptied".to_owned()
        }
        PromotionCause::User | PromotionCause::Unspecified => format!("by {by}"),
    };
    let record = |(name, copy): &(String, &VolumeRecord)| {
        let replaced = state.volume(&promote.namespace, name).filter(|old| !old.nodes.is_empty());
        let loss = match replaced {
            None => "it has replaced no data".to_owned(),
            Some(_) if lossless => "no write was lost".to_owned(),
            Some(_) if is_in_sync => "no synced write was lost".to_owned(),
            Some(_) if shutdown::is_final(state, &group, &set) => {
                format!(
                    "no write was lost, unless {home} has started its tasks again without reaching a manager"
                )
            }
            Some(old) if !volume::is_ready(state, home) => {
                let writes = lost_writes(state, old, copy);
                format!("{writes} are lost, and if {home} is only cut off, those until its tasks stop")
            }
            Some(old) => format!("{} are lost", lost_writes(state, old, copy)),
        };
        let node = copy.home().unwrap_or_default();
        let fate_of =
            |old| if is_in_sync { Fate::Standby } else { Fate::of(state, promote, old, cause, lossless) };
        let fate = replaced.map_or(Fate::Kept, fate_of);
        let kept = replaced.filter(|_| matches!(fate, Fate::Seed | Fate::Kept));
        let whereabouts = kept.map(|old| whereabouts(old, fate)).unwrap_or_default();
        let promotion = Promotion {
            time_ms: state.now().as_millis(),
            cause: cause.into(),
            lossless: lossless || is_in_sync,
            kept: kept.map(|old| old.spec().id.clone()).unwrap_or_default(),
            message: format!("its copy on {node} was promoted {why}; {loss}{whereabouts}"),
        };
        (promotion, fate)
    };
    planned.iter().map(record).collect()
}

/// The writes that `old` has and `copy` lacks.
fn lost_writes(state: &State, old: &VolumeRecord, copy: &VolumeRecord) -> String {
    if copy.copied_ms == 0 {
        return "the copy's age is unknown, so any writes that it lacks".to_owned();
    }
    let from = Timestamp::from_millis(copy.copied_ms);
    let home = old.home().and_then(|home| volume::node(state, home));
    let down_since =
        home.filter(|node| node.status == NodeStatus::Down).map(|node| fencing::lost_at(node, &[copy]));
    let until = down_since.unwrap_or(state.now()).max(from);
    let span =
        format_duration(Duration::from_secs(until.as_millis().abs_diff(copy.copied_ms).div_ceil(1000)));
    format!("the writes of the {span} from {from} to {until}")
}

fn whereabouts(old: &VolumeRecord, fate: Fate) -> String {
    let Some((node, report)) = old.nodes.first_key_value() else { return String::new() };
    let data = if is_lost(old) { "what is left of the old data" } else { "the old data" };
    let path = if report.path.is_empty() { String::new() } else { format!(", in {}", report.path) };
    let outlook = if fate == Fate::Seed { ", unless it turns out to have no lost write" } else { "" };
    format!("; {data} is kept as volume {} on {node}{path}{outlook}", old.spec().id)
}
