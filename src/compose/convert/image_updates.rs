//! The `imageUpdates` of `x-quorate`. A job does not show yet that its image will be built, so that is checked here.

use super::Context;
use crate::tree::Node;

const KEY: &str = "imageUpdates";

/// Leaves the top-level default out for a service that cannot follow a tag, and refuses a built service's own setting.
/// Call it before the service's `x-quorate` is applied.
pub(super) fn restrict(cx: &mut Context<'_>, job: &mut Node, service: &Node) {
    let is_built = service.get("build").is_some();
    let is_fixed = job.at("image").text().contains('@') || job.at("imagePull.policy").text() == "never";
    let is_batch = service.get("x-quorate.type").unwrap_or(job.at("type")).text().ends_with("batch");
    if is_built || is_fixed || is_batch {
        job.retain(&|key, _| key != KEY);
    }
    if let Some(own) = service.at("x-quorate").get(KEY).filter(|_| is_built) {
        cx.report.error(own, "a built image has no tag to follow: remove imageUpdates, or remove build");
    }
}
