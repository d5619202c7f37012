//! What the result of a lookup means for a record.

use quorate_base::time::Timestamp;
use quorate_state::{
    State,
    image_update::{deployed_digests, in_phase, is_under_way},
    pb::{ImageUpdate, ImageUpdatePhase as Phase},
    volume::transfers::clip,
};

use super::watch::Watch;

/// What a tag names in its registry.
#[derive(Debug, Clone, Default)]
pub struct Found {
    /// The digest.
    pub digest: String,
    /// Its platforms, unless the state has them already.
    pub platforms: Vec<String>,
}

/// The first error stays, because the text of one problem can differ from one lookup to the next.
pub(super) fn with_error(watch: &Watch<'_>, error: &str) -> ImageUpdate {
    let mut update = watch.update.clone();
    if update.check_error.is_empty() {
        update.check_error = clip(error);
    }
    update
}

pub(super) fn with_digest(view: &State, watch: &Watch<'_>, found: &Found, now: Timestamp) -> ImageUpdate {
    let known = ImageUpdate { check_error: String::new(), ..watch.update.clone() };
    let unpinned = watch.specs().into_iter().find(|spec| spec.digests_of(&known.tag).next().is_none());
    if let Some(spec) = unpinned {
        let error =
            format!("job {} has no digest to compare with, until its image is pulled once", spec.name);
        return with_error(watch, &error);
    }
    let is_known = known.digest == found.digest;
    // A deployed digest that no longer runs is for `progress` to judge.
    let is_decided = is_known && matches!(known.phase(), Phase::Deployed | Phase::Refused);
    if is_decided || is_under_way(&known) {
        return known;
    }
    let Some(outdated) = deployed_digests(view, &known).into_iter().find(|one| *one != found.digest) else {
        // Unless a user has just deployed the known digest, the tag has left it.
        return if is_known { known } else { in_phase(&known, Phase::Unspecified, "") };
    };
    let mut update = ImageUpdate { digest: found.digest.clone(), previous_digest: outdated, ..known };
    if !is_known {
        update.platforms.clone_from(&found.platforms);
        update.backups.clear();
        update.versions.clear();
    }
    if update.refused_digests.contains(&found.digest) || watch.has_returned_from(&found.digest) {
        in_phase(&update, Phase::Refused, "it has failed or was rolled back before")
    } else if watch.deploys() && watch.is_on_schedule(now) {
        in_phase(&update, Phase::Waiting, "")
    } else if is_known && update.phase() == Phase::Blocked {
        update
    } else {
        in_phase(&update, Phase::Available, "")
    }
}
