//! The rows of `ListImageCopies`: the copies of a namespace's images, then the tags that get none.

use std::collections::BTreeSet;

use quorate_model::{Name, NodeId, image::PREFIX};
use quorate_state::{Resource as _, State, Stored, image::copies, pb::ImageCopy};
use quorate_wire::api as pb;

/// Begins the key of a tag. No namespace, and so no key of a copy, begins like this.
const TAG_KEY: char = '~';
const UNPINNED: &str = "not copied, because the tag has no digest; pull it to pin it";

#[derive(Clone, Copy)]
pub(super) enum Row<'a> {
    Copy(&'a ImageCopy),
    Unpinned(&'a str),
}

impl Row<'_> {
    pub(super) fn key(self) -> String {
        match self {
            Self::Copy(copy) => copy.key(),
            Self::Unpinned(tag) => format!("{TAG_KEY}{tag}"),
        }
    }

    pub(super) fn describe(self, view: &State) -> Option<pb::ImageCopy> {
        match self {
            Self::Copy(copy) => describe_copy(view, copy),
            Self::Unpinned(tag) => Some(pb::ImageCopy {
                image: tag.to_owned(),
                problem: UNPINNED.to_owned(),
                ..Default::default()
            }),
        }
    }
}

/// The tags without a digest of the jobs that want tasks. Those of a job that must survive are copied all the same.
pub(super) fn unpinned_tags<'a>(view: &'a State, namespace: &'a Name) -> BTreeSet<&'a str> {
    let jobs = view.jobs_by_name(Some(namespace), None).filter(|job| job.status.wants_tasks());
    let containers = jobs
        .filter_map(|job| job.spec())
        .filter(|spec| !spec.survives_node_loss())
        .flat_map(|spec| spec.containers.values());
    containers.filter(|one| one.digest.is_none()).filter_map(|one| one.image_tag()).collect()
}

/// The rows that follow the one with `key`.
pub(super) fn after<'a>(
    view: &'a State,
    prefix: &'a str,
    unpinned: &'a BTreeSet<&'a str>,
    key: Option<&'a str>,
) -> impl Iterator<Item = Row<'a>> {
    let last_tag = key.and_then(|key| key.strip_prefix(TAG_KEY));
    let records = last_tag.is_none().then(|| view.scan(ImageCopy::KIND, prefix, key)).into_iter().flatten();
    let tags = unpinned.iter().copied().filter(move |tag| last_tag.is_none_or(|last| *tag > last));
    records.filter_map(Stored::downcast::<ImageCopy>).map(Row::Copy).chain(tags.map(Row::Unpinned))
}

fn describe_copy(view: &State, copy: &ImageCopy) -> Option<pb::ImageCopy> {
    let is_away = copies::holder(view, copy).is_none();
    let is_exportable = !copy.configuration.is_empty() || copy.image.starts_with(PREFIX);
    let problem = match copy.problem.as_str() {
        "" if is_away => "the node or its engine is down",
        "" if !is_exportable => "only for its own tasks, because the engine cannot export it",
        reported => reported,
    };
    Some(pb::ImageCopy {
        image: copy.image.clone(),
        platform: copy.platform.clone(),
        node: view.node(NodeId(copy.node))?.name.to_string(),
        problem: problem.to_owned(),
        released: copy.released_ms != 0,
    })
}
