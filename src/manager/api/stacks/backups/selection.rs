//! Combines the choices for single volumes into the backups that a stack is restored from. Pure logic.

use std::collections::BTreeSet;

use quorate_base::Timestamp;

/// The backup that the rule for one volume has chosen.
#[derive(Debug, Clone)]
pub(super) struct Candidate {
    pub(super) volume: String,
    /// Whether the stack mounts the volume whatever the backups contain. Only a backup shows that it has one of an image, or
    /// of a further replica.
    pub(super) is_declared: bool,
    /// Whether the backup has no files of the volume.
    pub(super) is_empty: bool,
    pub(super) id: String,
    pub(super) time: Timestamp,
    /// The cluster that made the backup, unless that is this one.
    pub(super) foreign_cluster: Option<String>,
    /// The names of all volumes in the backup.
    pub(super) contents: Vec<String>,
    pub(super) warnings: Vec<String>,
}

/// The backups for the volumes of one group, each with the volumes that are taken from it.
///
/// Volumes that were saved together are restored together. An empty one has no say in the choice: it would prefer the
/// backup of a stack that was deployed anew.
pub(super) fn of_group(mut candidates: Vec<Candidate>) -> Vec<(Candidate, Vec<String>)> {
    let mut parts = Vec::new();
    while let Some(best) = candidates.iter().max_by_key(|one| (!one.is_empty, one.time)).cloned() {
        let taken = candidates.extract_if(.., |one| best.contents.contains(&one.volume));
        let names = taken.map(|one| one.volume).collect();
        // A later backup would contain such a volume, had it still existed.
        candidates.retain(|one| one.is_declared && one.volume != best.volume);
        parts.push((best, names));
    }
    parts
}

/// Whose backups the candidates of a whole stack are.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Origin {
    Own,
    /// This cluster has saved no files of the stack, and one other has.
    Foreign(String),
    /// These other clusters, and perhaps this one too.
    Ambiguous(Vec<String>),
}

pub(super) fn origin<'a>(candidates: impl Iterator<Item = &'a Candidate>) -> Origin {
    let mut foreign = BTreeSet::new();
    let mut has_own_data = false;
    for candidate in candidates {
        foreign.extend(candidate.foreign_cluster.clone());
        has_own_data |= candidate.foreign_cluster.is_none() && !candidate.is_empty;
    }
    match Vec::from_iter(foreign).as_slice() {
        [] => Origin::Own,
        [only] if !has_own_data => Origin::Foreign(only.clone()),
        several => Origin::Ambiguous(several.to_vec()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn candidate(volume: &str, time: u64, contents: &[&str]) -> Candidate {
        Candidate {
            volume: volume.to_owned(),
            is_declared: true,
            is_empty: false,
            id: time.to_string(),
            time: Timestamp::from_millis(time),
            foreign_cluster: None,
            contents: contents.iter().map(ToString::to_string).collect(),
            warnings: Vec::new(),
        }
    }

    fn parts(candidates: Vec<Candidate>) -> Vec<String> {
        of_group(candidates)
            .iter()
            .map(|(backup, names)| format!("{}: {}", backup.id, names.join(" ")))
            .collect()
    }

    #[test]
    fn volumes_that_were_saved_together_are_restored_together() {
        let both = ["db", "spool"];
        let emptied_long_ago = candidate("spool", 1, &both);
        assert_eq!(parts(vec![candidate("db", 5, &both), emptied_long_ago]), ["5: db spool"]);
        let of_fresh_stack = Candidate { is_empty: true, ..candidate("spool", 9, &both) };
        assert_eq!(parts(vec![candidate("db", 5, &both), of_fresh_stack]), ["5: db spool"]);
    }

    #[test]
    fn only_a_declared_volume_is_fetched_from_an_older_backup() {
        let db = candidate("db", 5, &["db"]);
        let older = candidate("files", 2, &["db", "files"]);
        assert_eq!(parts(vec![db.clone(), older.clone()]), ["5: db", "2: files"]);
        assert_eq!(parts(vec![db, Candidate { is_declared: false, ..older }]), ["5: db"]);
    }

    #[test]
    fn the_data_of_two_clusters_is_never_mixed() {
        let own = candidate("db", 5, &[]);
        let empty = Candidate { is_empty: true, ..own.clone() };
        let [a, b] = ["a", "b"].map(|id| Candidate { foreign_cluster: Some(id.to_owned()), ..own.clone() });
        assert_eq!(origin([&own, &empty].into_iter()), Origin::Own);
        assert_eq!(origin([&a, &empty].into_iter()), Origin::Foreign("a".into()));
        assert_eq!(origin([&a, &own].into_iter()), Origin::Ambiguous(vec!["a".into()]));
        assert_eq!(origin([&a, &b].into_iter()), Origin::Ambiguous(vec!["a".into(), "b".into()]));
    }
}
