//! The setting `imageUpdates`: what happens when the tag of a job's image moves.

pub use quorate_proto::common::ImageUpdateOptions;

use crate::{ContainerSpec, InvalidList, JobSpec, registry::canonical_tag};

/// The action that deploys a new image.
pub const DEPLOY: &str = "deploy";
/// When tags are checked unless a job says otherwise.
pub const DEFAULT_SCHEDULE: &str = "0 4 * * *";

impl ContainerSpec {
    /// Whether its image is a spelling of this canonical tag.
    #[must_use]
    pub fn has_tag(&self, tag: &str) -> bool {
        self.image_tag().is_some_and(|own| canonical_tag(own) == tag)
    }
}

impl JobSpec {
    /// The digests that its containers have pinned for a canonical tag.
    pub fn digests_of<'a>(&'a self, tag: &'a str) -> impl Iterator<Item = &'a str> {
        let tagged = self.containers.values().filter(move |container| container.has_tag(tag));
        tagged.filter_map(|container| container.digest.as_deref())
    }

    /// The same spec with another digest for a canonical tag.
    #[must_use]
    pub fn with_digest(&self, tag: &str, digest: &str) -> Self {
        let mut spec = self.clone();
        for container in spec.containers.values_mut().filter(|container| container.has_tag(tag)) {
            container.digest = Some(digest.to_owned());
        }
        spec
    }
}

/// Checks all but the schedule: see [`crate::batch::Schedule::of_image_updates`].
pub(crate) fn check(spec: &JobSpec, out: &mut InvalidList) {
    const PATH: &str = "imageUpdates";
    if spec.job_options.image_updates.is_none() {
        return;
    }
    if spec.kind.is_batch() {
        out.push(
            PATH,
            "applies only to services and global jobs, because a batch cannot be rolled back: remove it",
        );
    } else if spec.containers.values().all(|container| container.image_tag().is_none()) {
        out.push(
            PATH,
            "an image that is built, named by digest or never pulled has no tag to follow: name a tag in a registry, or \
             remove this",
        );
    }
}
