//! Which absolute paths are a service's data, and the settings that exempt others.

use quorate_model::volume::{contains, is_system_path, normalize, overlaps};

use super::{Context, literal};
use crate::settings::{SCRATCH_PATHS, SHARED_PATHS};
use crate::tree::Node;

const SETTINGS: [&str; 2] = [SHARED_PATHS, SCRATCH_PATHS];
/// Mounts below these get no `holdsData`, even if they are tracked.
const UNMARKED: [&str; 10] =
    ["/dev", "/etc", "/lib", "/proc", "/run", "/sys", "/tmp", "/var/lib/docker", "/var/log", "/var/run"];

pub(super) fn check_settings(cx: &mut Context<'_>) {
    for setting in SETTINGS {
        let paths = cx.setting(setting);
        let are_absolute = paths.is_list() && paths.items().iter().all(|path| path.text().starts_with('/'));
        if !paths.is_null() && !are_absolute {
            cx.report.error(paths, "expected a list of absolute paths, such as [/mnt/nfs]");
        }
    }
}

/// Whether the project or the service lists the path as shared or scratch.
fn is_exempt(cx: &Context<'_>, service: &Node, source: &str) -> bool {
    let path = normalize(source);
    SETTINGS.into_iter().any(|setting| {
        let mut listed =
            cx.setting(setting).items().iter().chain(service.at("x-quorate").at(setting).items());
        listed.any(|outer| contains(&normalize(outer.text()), &path))
    })
}

/// Whether a writable mount gets `holdsData`. That is part of the task, so a wider rule would restart unchanged services.
pub(super) fn holds_data(cx: &Context<'_>, service: &Node, source: &str) -> bool {
    let is_unmarked =
        source == "/" || source.ends_with(".sock") || UNMARKED.iter().any(|outer| contains(outer, source));
    !is_unmarked && !is_exempt(cx, service, source)
}

/// The entry of `placement.withData` for a path that may hold data which only one node has.
pub(super) fn tracked(cx: &Context<'_>, service: &Node, source: &str) -> Option<String> {
    (!is_system_path(source) && !is_exempt(cx, service, source)).then(|| normalize(source))
}

/// Gives a job those of the project's shared and scratch paths that concern it.
pub(super) fn declare(cx: &Context<'_>, job: &mut Node) {
    let sources =
        job.at("volumes").children().flat_map(|one| [one.at("source"), one.at("driverOptions.device")]);
    let mounted: Vec<String> =
        sources.map(Node::text).filter(|source| source.starts_with('/')).map(normalize).collect();
    for setting in SETTINGS {
        for listed in cx.setting(setting).items() {
            if mounted.iter().any(|path| overlaps(path, &normalize(listed.text()))) {
                job.push(setting, literal(listed));
            }
        }
    }
}
