//! Reports what an edit of a deployed stack cannot keep as it is.

use super::Context;
use crate::given;
use crate::tree::{Node, Value};

/// A placeholder may only be part of a secret or config, or of a build, none of which an edit sends again.
pub(super) fn check_values(cx: &mut Context<'_>) {
    if !cx.files.given.is_edit() {
        return;
    }
    let mut root = cx.model.visible();
    for config in root.each_mut("configs") {
        config.remove("content");
    }
    for service in root.each_mut("services") {
        service.remove("environment");
        service.remove("build");
        for hook in service.each_mut("pre_start") {
            hook.remove("environment");
        }
    }
    let mut pending = vec![&root];
    while let Some(node) = pending.pop() {
        if given::is_placeholder(node.text()) {
            cx.report.error(node, given::refusal(node.text()));
        }
        pending.extend(node.children());
    }
}

/// Warns of each edited file that containers see through a mount. Compose files are read for the jobs instead.
pub(super) fn warn_of_mounted_files(cx: &mut Context<'_>) {
    for upload in &cx.project.uploads {
        for name in cx.files.given.edited_below(&upload.path) {
            if !cx.report.sources.compose_files.iter().any(|file| file == name) {
                let at = Node::new(Value::Null, upload.origin.clone());
                let remedy = "deliver it with `quorate compose up`, or make it a config";
                cx.report.warn(&at, format!("the mounted copy of {name} stays as it is deployed: {remedy}"));
            }
        }
    }
}
