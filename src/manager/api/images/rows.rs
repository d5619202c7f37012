//! The rows of `ListImageCopies`.

use quorate_model::{NodeId, image::PREFIX};
use quorate_state::{State, image::copies, pb::ImageCopy};
use quorate_wire::api as pb;

pub(super) fn describe(view: &State, copy: &ImageCopy) -> Option<pb::ImageCopy> {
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
