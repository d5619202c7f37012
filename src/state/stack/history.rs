//! The bounded list of a stack's revisions.

use prost::Message as _;
use quorate_model::{
    Name,
    caps::{Cap, Usage},
};

use super::{contents, fingerprints, health, repin};
use crate::{
    Resource, State,
    apply::Transaction,
    feature::Feature,
    pb::{StackApply, StackRevision},
    source::stacks::{commit_of, forget_revisions, is_needed},
};

/// How many revisions a stack keeps.
pub const MAX_REVISIONS: usize = 10;

impl Resource for StackRevision {
    const KIND: u32 = 120;

    fn key(&self) -> String {
        format!("{}/{}/{:010}", self.namespace, self.stack, self.number)
    }

    fn capped(&self) -> Option<(&str, Usage)> {
        Some((&self.namespace, Usage::of(Cap::HistoryBytes, self.encoded_len() as u64)))
    }
}

impl State {
    /// The retained revisions of a stack, oldest first.
    pub fn stack_revisions<'a>(
        &'a self,
        namespace: &Name,
        stack: &str,
    ) -> impl DoubleEndedIterator<Item = &'a StackRevision> + use<'a> {
        self.list(&format!("{namespace}/{stack}/"))
    }

    /// The newest revision of a stack. One whose jobs were submitted one by one has none.
    #[must_use]
    pub fn stack_revision(&self, namespace: &Name, stack: &str) -> Option<&StackRevision> {
        self.stack_revisions(namespace, stack).next_back()
    }
}

/// The revision that a rollback restores unless it names one.
#[must_use]
pub fn rollback_target<'a>(state: &'a State, namespace: &Name, stack: &str) -> Option<&'a StackRevision> {
    let current = state.stack_revision(namespace, stack)?;
    let earlier = || state.stack_revisions(namespace, stack).rev().skip(1);
    let healthy = || earlier().filter(|revision| revision.was_healthy);
    let differs = |revision: &&StackRevision| {
        revision.number != current.restores && !contents::are_same(revision, current)
    };
    // Changing nothing is better than returning to the broken revision that the last rollback left.
    healthy().find(differs).or_else(|| healthy().next()).or_else(|| earlier().next())
}

/// Gives every stack its first revision. It changes no job.
pub(crate) fn adopt_all(tx: &mut Transaction<'_>) {
    let view = tx.state.clone();
    for (namespace, stack) in view.stack_names(None, None) {
        adopt(tx, &namespace, &stack);
    }
}

/// Records the jobs of a stack that has no revision, under the name of whoever edited one last.
pub(crate) fn adopt(tx: &mut Transaction<'_>, namespace: &Name, stack: &str) {
    if tx.state.stack_revision(namespace, stack).is_none()
        && let Some(found) = contents::unrecorded(tx.state, namespace, stack)
        && let Some(last) = tx.state.stack_services(namespace, stack).max_by_key(|job| job.edited).cloned()
    {
        tx.put(StackRevision {
            number: 1,
            author: last.edited_by.to_string(),
            created_ms: last.edited_at.as_millis(),
            adopted: true,
            changed_jobs: contents::changed_jobs(&[], &found.jobs),
            ..found
        });
    }
}

/// Adds a revision if the stack differs from its newest, or gets new files. `before` is the state without `change`.
pub(super) fn record(tx: &mut Transaction<'_>, before: &State, namespace: &Name, change: &StackApply) {
    let previous = before.stack_revision(namespace, &change.stack);
    let is_by_hand =
        tx.state.has(Feature::SelectiveDeploys) && change.origin.is_none() && change.restores == 0;
    if is_by_hand && change.sources.is_none() && repin::record_pull(tx, before, namespace, &change.stack) {
        return;
    }
    // The files are sealed, so only the leader can compare them. It leaves out those that are not to be stored.
    let has_new_files = is_by_hand && change.sources.is_some();
    let found = if has_new_files {
        Some(contents::snapshot(tx.state, namespace, &change.stack)).filter(|found| !found.jobs.is_empty())
    } else {
        contents::unrecorded(tx.state, namespace, &change.stack)
    };
    let Some(found) = found else {
        if let Some(newest) = previous.filter(|_| !change.fingerprints.is_empty()) {
            let fingerprints = fingerprints::after(change, &newest.jobs, &[newest]);
            tx.put(StackRevision { fingerprints, ..newest.clone() });
        }
        return;
    };
    if let Some(previous) = previous {
        tx.put(health::concluded(before, previous));
    }
    let restored = before.stack_revisions(namespace, &change.stack).find(|one| one.number == change.restores);
    let earlier: Vec<&StackRevision> = restored.into_iter().chain(previous).collect();
    let added = StackRevision {
        number: previous.map_or(1, |previous| previous.number.saturating_add(1)),
        author: tx.edit.by.to_string(),
        created_ms: tx.state.now().as_millis(),
        restores: change.restores,
        commit: restored.map_or_else(|| commit_of(before, change), |restored| restored.commit.clone()),
        sources: restored.map_or(&change.sources, |restored| &restored.sources).clone(),
        changed_jobs: contents::changed_jobs(previous.map_or(&[], |previous| &previous.jobs), &found.jobs),
        fingerprints: fingerprints::after(change, &found.jobs, &earlier),
        ..found
    };
    append(tx, namespace, added);
}

/// Stores a new revision, and makes room for it.
pub(super) fn append(tx: &mut Transaction<'_>, namespace: &Name, added: StackRevision) {
    tx.put(added.clone());
    keep_count(tx, namespace, &added.stack);
    keep_size(tx, namespace, added);
}

/// A series of failed attempts must not push out the last revision that worked.
fn keep_count(tx: &mut Transaction<'_>, namespace: &Name, stack: &str) {
    let all = || tx.state.stack_revisions(namespace, stack);
    let last_healthy = all().rfind(|revision| revision.was_healthy).map(|revision| revision.number);
    let oldest =
        all().find(|revision| Some(revision.number) != last_healthy && !is_needed(tx.state, revision));
    if let Some(key) = oldest.filter(|_| all().count() > MAX_REVISIONS).map(StackRevision::key) {
        tx.delete::<StackRevision>(&key);
    }
}

/// A full history never refuses a deployment. The namespace loses its oldest revisions, and at last the new sources. The
/// newest revision of each stack stays, and is no larger than its jobs were. So do those that its source needs.
fn keep_size(tx: &mut Transaction<'_>, namespace: &Name, added: StackRevision) {
    let limit = tx.state.cap(namespace.as_str(), Cap::HistoryBytes);
    let fits = |state: &State| state.cap_bound(namespace.as_str())[Cap::HistoryBytes] <= limit;
    if fits(tx.state) {
        return;
    }
    let view = tx.state.clone();
    let stacks = view.stack_names(Some(namespace), None);
    let mut earlier: Vec<&StackRevision> =
        stacks.flat_map(|(_, stack)| view.stack_revisions(namespace, &stack).rev().skip(1)).collect();
    earlier.retain(|revision| !is_needed(&view, revision));
    earlier.sort_by_key(|revision| (revision.was_healthy, revision.created_ms, revision.number));
    for revision in earlier {
        tx.delete::<StackRevision>(&revision.key());
        if fits(tx.state) {
            return;
        }
    }
    tx.put(StackRevision { sources: None, ..added });
}

/// Deletes the revisions of a stack.
pub(super) fn forget(state: &mut State, namespace: &Name, stack: &str) {
    let keys: Vec<String> = state.stack_revisions(namespace, stack).map(StackRevision::key).collect();
    for key in keys {
        state.delete_unwatched::<StackRevision>(&key);
    }
    forget_revisions(state, namespace.as_str(), stack);
}
