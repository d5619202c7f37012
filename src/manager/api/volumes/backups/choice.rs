//! The rule for choosing the backup that a restore takes. Pure logic.
//!
//! Unless it is told otherwise, a restore takes the newest backup that is this cluster's own, is not unverified, and has
//! the volume's data.

use std::{collections::BTreeSet, fmt, time::Duration};

use quorate_base::{Timestamp, id::ClusterId};
use quorate_state::{State, pb::VolumeRecord, volume::BackupStatus};
use quorate_wire::{
    api as pb,
    common::{moment, timestamp},
};

use super::catalog::Backup;
use crate::relay::copies::tags::{self, Saved};

/// How far a backup's date may be ahead of replicated time, which lags in an idle cluster.
const MAX_LEAD: Duration = Duration::from_secs(900);
/// For this long, a new volume is assumed to have only what its application has initialized.
const FRESH: Duration = Duration::from_secs(3600);
/// An application may replace all its files itself, so a restore gives up no more of the new ones than this unasked.
const MAX_SKIPPED: Duration = Duration::from_secs(24 * 3600);

/// What the caller asks for.
#[derive(Debug, Clone, Default)]
pub(crate) struct Wish {
    /// The latest time of the backup.
    pub(crate) at: Option<Timestamp>,
    /// The cluster that has made it, or the start or the end of its ID.
    pub(crate) cluster: String,
    pub(crate) allow_unverified: bool,
    /// Whether a fresh volume may get the data of a cluster that this one has replaced.
    pub(crate) adopt: bool,
}

/// A backup, and what the caller should know about it.
#[derive(Debug)]
pub(crate) struct Choice<'a> {
    pub(crate) backup: &'a Backup,
    pub(crate) warnings: Vec<String>,
}

/// Why no backup is taken.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Refusal {
    NoBackup,
    NoneAtThatTime { oldest: Timestamp },
    OtherClusters { clusters: Vec<String>, newest_id: String },
    OnlyUnverified { newest_id: String },
    DatedAhead,
    Refilled { former_id: String, newest_id: String },
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoBackup => write!(f, "it has no backup"),
            Self::NoneAtThatTime { oldest } => write!(f, "its oldest backup is from {oldest}"),
            Self::OtherClusters { clusters, newest_id } => {
                let names = Vec::from_iter(clusters.iter().map(|id| cluster_name(id))).join(" and ");
                write!(f, "its backups with data, up to {}, are those of {names}", short(newest_id))
            }
            Self::OnlyUnverified { newest_id } => {
                write!(f, "none of its backups, up to {}, could be read back", short(newest_id))
            }
            Self::DatedAhead => write!(f, "a backup is dated in the future, so the latest is unknown"),
            Self::Refilled { former_id, newest_id } => write!(
                f,
                "it once lost all its files; backup {} has those, and backup {} has the newest",
                short(former_id),
                short(newest_id)
            ),
        }
    }
}

/// A backup, and its description of the volume.
#[derive(Clone, Copy)]
struct Entry<'a> {
    backup: &'a Backup,
    saved: &'a Saved,
}

/// The backups of all volumes that have had one name.
pub(crate) struct History<'a> {
    /// Oldest first.
    entries: Vec<Entry<'a>>,
    /// The volume that has the name now.
    record: Option<&'a VolumeRecord>,
    cluster: String,
    cluster_created: Timestamp,
    now: Timestamp,
}

impl<'a> History<'a> {
    /// That of the volume `name`, among `backups`, which are sorted by time.
    pub(crate) fn of(view: &'a State, namespace: &str, name: &str, backups: &'a [Backup]) -> Self {
        Self {
            entries: entries(backups, name),
            record: view.volume(namespace, name),
            cluster: tags::cluster_id(view),
            cluster_created: view.cluster().map_or(Timestamp::EPOCH, creation_time),
            now: view.now(),
        }
    }

    /// The backup as it is listed.
    pub(crate) fn describe(&self, backup: &Backup) -> pb::VolumeBackup {
        let entry = self.entry(backup);
        let names = |wanted: fn(&Saved) -> bool| {
            Vec::from_iter(
                backup.volumes.iter().filter(|saved| wanted(saved)).map(|saved| saved.name.clone()),
            )
        };
        pb::VolumeBackup {
            id: backup.id.clone(),
            time: Some(timestamp(backup.time)),
            volumes: names(|_| true),
            of_earlier_volume: entry
                .is_some_and(|entry| self.is_own(entry) && self.is_of_earlier_volume(entry)),
            cluster: backup.cluster.clone(),
            of_other_cluster: entry.is_some_and(|entry| !self.is_own(entry)),
            unverified: backup.is_unverified,
            empty_volumes: names(|saved| saved.is_empty || saved.is_refilled),
        }
    }

    /// # Errors
    /// No backup can be taken without further instructions.
    pub(crate) fn choose(&self, wish: &Wish) -> Result<Choice<'a>, Refusal> {
        let mut pool = self.pool(wish)?;
        let oldest = pool.first().ok_or(Refusal::NoBackup)?.backup.time;
        pool.retain(|entry| wish.at.is_none_or(|at| entry.backup.time <= at));
        let newest = *pool.last().ok_or(Refusal::NoneAtThatTime { oldest })?;
        pool.retain(|entry| wish.allow_unverified || !entry.backup.is_unverified);
        if pool.is_empty() {
            return Err(Refusal::OnlyUnverified { newest_id: newest.backup.id.clone() });
        }
        let newest_with_files = pool.iter().copied().rfind(|entry| !entry.saved.is_empty);
        // A caller who names a time wants the files of that time.
        let is_doubtful = |entry: Entry<'a>| {
            wish.at.is_none() && (entry.saved.is_refilled || self.is_of_fresh_successor(entry))
        };
        let rank = |entry: &Entry<'a>| (entry.saved.is_empty, is_doubtful(*entry));
        let best = pool.iter().map(rank).min();
        pool.retain(|entry| Some(rank(entry)) == best);
        let chosen = self.latest(&pool)?;
        if let Some(Entry { backup, saved }) = newest_with_files
            && saved.is_refilled
            && backup.time.since(chosen.backup.time) > MAX_SKIPPED
        {
            return Err(Refusal::Refilled {
                former_id: chosen.backup.id.clone(),
                newest_id: backup.id.clone(),
            });
        }

        let mut warnings = self.warnings(chosen.backup);
        if let Some(flaw) = self.flaw(newest).filter(|_| newest.backup.id != chosen.backup.id) {
            warnings
                .push(format!("the newer backup {} is skipped, because {flaw}", short(&newest.backup.id)));
        }
        let is_former = |entry: &&Entry<'a>| entry.saved.created_ms < chosen.saved.created_ms;
        if let Some(former) = pool.iter().rfind(is_former).filter(|_| !chosen.saved.was_restored) {
            let id = short(&former.backup.id);
            warnings.push(format!(
                "volume {} was created anew; its former data is in backup {id}",
                chosen.saved.name
            ));
        }
        Ok(Choice { backup: chosen.backup, warnings })
    }

    /// What a caller who restores this backup should know.
    pub(crate) fn warnings(&self, backup: &Backup) -> Vec<String> {
        let Some(entry) = self.entry(backup) else { return Vec::new() };
        let id = short(&backup.id);
        let origin = if self.is_own(entry) {
            self.is_of_earlier_volume(entry).then(|| format!("an earlier volume {}", entry.saved.name))
        } else {
            Some(cluster_name(&backup.cluster))
        };
        let origin = origin.map(|origin| format!("backup {id} has the data of {origin}"));
        let doubt =
            backup.is_unverified.then(|| format!("backup {id} could not be read back, and may be damaged"));
        origin.into_iter().chain(doubt).collect()
    }

    /// The backups of the cluster whose data is restored.
    fn pool(&self, wish: &Wish) -> Result<Vec<Entry<'a>>, Refusal> {
        if !wish.cluster.is_empty() && !self.entries.is_empty() {
            let wanted = wish.cluster.to_uppercase();
            let mut named = self.entries.clone();
            named.retain(|entry| {
                entry.backup.cluster.starts_with(&wanted) || entry.backup.cluster.ends_with(&wanted)
            });
            return if clusters(&named).len() == 1 { Ok(named) } else { Err(other_clusters(&self.entries)) };
        }
        let (own, mut foreign): (Vec<Entry<'a>>, Vec<Entry<'a>>) =
            self.entries.iter().copied().partition(|entry| self.is_own(*entry));
        let has_data = |entry: &Entry<'a>| {
            entry.backup.volumes.iter().any(|saved| !saved.is_empty) && !self.is_of_fresh_successor(*entry)
        };
        if foreign.iter().any(has_data) {
            foreign.retain(has_data);
        } else if !own.is_empty() {
            foreign.clear();
        }
        if foreign.is_empty() || own.iter().any(has_data) {
            return Ok(own);
        }
        let is_replaced = foreign.iter().all(|entry| entry.backup.time <= self.cluster_created);
        let loses_nothing = self.record.is_none_or(|record| {
            let is_fresh = self.now.since(Timestamp::from_millis(record.created_ms)) < FRESH
                && self.status().is_none_or(|status| status.restored.is_none());
            record.nodes.is_empty() || (wish.adopt && is_fresh && is_replaced)
        });
        if loses_nothing && is_one_lineage(&foreign) { Ok(foreign) } else { Err(other_clusters(&foreign)) }
    }

    /// Whether this cluster has made the backup, or the volume's data descends from it.
    fn is_own(&self, Entry { backup, saved }: Entry<'_>) -> bool {
        let is_unnamed = backup.cluster.is_empty();
        let is_same_volume = self.record.is_some_and(|record| record.created_ms == saved.created_ms);
        if backup.cluster == self.cluster || (is_unnamed && is_same_volume) {
            return true;
        }
        // An ancestor that goes on making backups has parted from this cluster.
        let first_own = self.entries.iter().find(|entry| entry.backup.cluster == self.cluster);
        if first_own.is_some_and(|first| first.backup.time <= backup.time) {
            return false;
        }
        let Some(record) = self.record else { return is_unnamed };
        let is_older = backup.time.as_millis() <= record.created_ms;
        let is_source = self.status().and_then(|status| status.restored.as_ref()).is_some_and(|source| {
            let is_not_later = source.backup_time.as_ref().is_some_and(|time| backup.time <= moment(time));
            source.cluster == backup.cluster && (is_older || is_not_later)
        });
        // Restoring the cluster state keeps the volumes, and gives the cluster a new ID.
        is_same_volume || is_source || (is_unnamed && is_older)
    }

    fn is_of_earlier_volume(&self, entry: Entry<'_>) -> bool {
        let last_own =
            || self.entries.iter().rfind(|entry| self.is_own(**entry)).map(|last| last.saved.created_ms);
        Some(entry.saved.created_ms) != self.record.map(|record| record.created_ms).or_else(last_own)
    }

    /// Whether the schedule has saved a volume that had only just taken the name of one with data.
    fn is_of_fresh_successor(&self, Entry { backup, saved }: Entry<'_>) -> bool {
        let created = Timestamp::from_millis(saved.created_ms);
        let is_predecessor = |other: &Entry<'a>| {
            other.backup.time <= created
                && other.saved.created_ms != saved.created_ms
                && !other.saved.is_empty
        };
        let is_fresh = backup.is_scheduled && !saved.was_restored && backup.time.since(created) < FRESH;
        is_fresh && self.entries.iter().any(is_predecessor)
    }

    /// Why an older backup may be preferred.
    fn flaw(&self, entry: Entry<'_>) -> Option<String> {
        let name = &entry.saved.name;
        if entry.backup.is_unverified {
            Some("it could not be read back".to_owned())
        } else if entry.saved.is_empty {
            Some(format!("volume {name} was empty"))
        } else if entry.saved.is_refilled {
            Some(format!("volume {name} had lost all its earlier files"))
        } else {
            self.is_of_fresh_successor(entry)
                .then(|| format!("volume {name} had only just been created anew"))
        }
    }

    /// The backup that was made last. After a wrong clock, the dates alone do not show which.
    fn latest(&self, pool: &[Entry<'a>]) -> Result<Entry<'a>, Refusal> {
        let last = *pool.last().ok_or(Refusal::NoBackup)?;
        let last_past = pool.iter().rfind(|entry| entry.backup.time.since(self.now) <= MAX_LEAD);
        let Some(last_past) = last_past.filter(|entry| entry.backup.id != last.backup.id) else {
            return Ok(last);
        };
        let recorded = self.status().map(|status| status.backup_id.as_str()).filter(|id| !id.is_empty());
        let is_recorded = |entry: &Entry<'a>| recorded.is_some_and(|id| entry.backup.id.starts_with(id));
        [*last_past, last].into_iter().find(is_recorded).ok_or(Refusal::DatedAhead)
    }

    fn entry(&self, backup: &Backup) -> Option<Entry<'a>> {
        self.entries.iter().copied().find(|entry| entry.backup.id == backup.id)
    }

    fn status(&self) -> Option<&'a BackupStatus> {
        self.record?.backup.as_ref()
    }
}

/// A ULID starts with the milliseconds of its creation.
fn creation_time(id: ClusterId) -> Timestamp {
    Timestamp::from_millis((id.as_u128() >> 80) as u64)
}

fn entries<'a>(backups: &'a [Backup], name: &str) -> Vec<Entry<'a>> {
    backups.iter().filter_map(|backup| Some(Entry { backup, saved: backup.volume(name)? })).collect()
}

fn clusters<'a>(entries: &[Entry<'a>]) -> BTreeSet<&'a str> {
    entries.iter().map(|entry| entry.backup.cluster.as_str()).collect()
}

/// Whether each cluster has taken the data over from the one before, which then made no further backup.
fn is_one_lineage(entries: &[Entry<'_>]) -> bool {
    let pairs = entries.iter().zip(entries.iter().skip(1));
    let handovers: Vec<_> = pairs.filter(|(old, new)| old.backup.cluster != new.backup.cluster).collect();
    let are_inherited = handovers
        .iter()
        .all(|(old, new)| new.saved.was_restored || new.saved.created_ms == old.saved.created_ms);
    are_inherited && handovers.len() + 1 == clusters(entries).len()
}

fn other_clusters(entries: &[Entry<'_>]) -> Refusal {
    Refusal::OtherClusters {
        clusters: clusters(entries).into_iter().map(str::to_owned).collect(),
        newest_id: entries.last().map(|entry| entry.backup.id.clone()).unwrap_or_default(),
    }
}

fn cluster_name(id: &str) -> String {
    if id.is_empty() { "a cluster of an earlier release".to_owned() } else { format!("cluster {id}") }
}

/// As in restic's own listings.
fn short(id: &str) -> &str {
    id.get(..8).unwrap_or(id)
}

#[cfg(test)]
mod tests;
