//! Keeps what the builder reads inside the root directory.

use super::Context;
use crate::files::is_url;
use crate::tree::Node;

/// The contexts that are no local paths. Other URLs, such as `oci-layout://`, can be.
const REMOTE: [&str; 8] =
    ["https://", "http://", "git://", "ssh://", "git@", "github.com/", "docker-image://", "service:"];

pub(super) fn confine(cx: &mut Context<'_>, build: &Node) {
    let files = cx.files;
    if files.root.is_none() {
        return;
    }
    let context = build.at("context");
    let others = build.at("additional_contexts").children().chain(build.at("ssh").children());
    for node in others.chain([context]).filter(|node| !node.is_empty()) {
        if is_url(node.text()) && !REMOTE.iter().any(|start| node.text().starts_with(start)) {
            cx.report.error(
                node,
                "this URL can lead outside the repository: use a relative path, or a Git or HTTP URL",
            );
        }
        // The builder prefers a directory that is named like the URL, and splits a list of SSH keys at commas.
        let mut paths = node.text().split(',').chain([node.text()]);
        if !paths.all(|path| files.admit(&files.working_directory.join(path), node, cx.report)) {
            return;
        }
    }
    let directory = files.working_directory.join(context.text());
    let named = build.get("dockerfile");
    let dockerfile = named.map_or("Dockerfile", Node::text);
    let ignore_file = format!("{dockerfile}.dockerignore");
    for name in [dockerfile, ignore_file.as_str(), "dockerfile", ".dockerignore"] {
        if !files.admit(&directory.join(name), named.unwrap_or(context), cx.report) {
            break;
        }
    }
    for cache in build.at("cache_from").items() {
        if cache.text().to_ascii_lowercase().contains("type=local") {
            cx.report.error(cache, "a local cache can be outside the repository: use one in a registry");
        }
    }
}
