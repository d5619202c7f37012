//! The texts before and after a takeover.

use std::collections::BTreeSet;

use quorate_model::quantity::memory;
use quorate_wire::api::{StackTakeover, TakeoverData, TakeoverTreatment as Treatment};
use quorate_wire::common::{ComposeMount, TakeoverPhase, TakeoverStatus};

use crate::render::words::printable;

fn size(source: &ComposeMount) -> String {
    let unit = if source.size_bytes < 1 << 20 { 1 << 10 } else { 1 << 20 };
    let bytes = memory(source.size_bytes.next_multiple_of(unit));
    if source.partly_counted { format!("over {bytes}") } else { bytes }
}

fn line(data: &TakeoverData, data_directories: &BTreeSet<String>) -> Option<String> {
    let source = data.source.as_ref()?;
    let what = source.title();
    let volume = &data.volume;
    Some(match data.treatment() {
        Treatment::Copy if data.directory.is_empty() || data_directories.contains(&data.directory) => {
            format!("copy   {what} ({}) to the cluster volume {volume}", size(source))
        }
        Treatment::Copy => {
            format!(
                "copy   {what} ({}) to the cluster volume {volume}, where up delivers your edits",
                size(source)
            )
        }
        Treatment::InPlace => format!("use    {what} in place"),
        Treatment::Filled => format!("leave  {what}, since the cluster volume {volume} has data already"),
        Treatment::Sent => format!("send   {} from this machine, in place of {what}", data.directory),
        Treatment::Unused => format!("leave  {what} ({}), which the file does not use", size(source)),
        Treatment::Unspecified => return None,
    })
}

/// What was found, and what becomes of it.
pub(super) fn plan(takeover: &StackTakeover, data_directories: &BTreeSet<String>) -> String {
    let project = takeover.project.clone().unwrap_or_default();
    let node = &takeover.node;
    let phase = takeover.status.as_ref().map(TakeoverStatus::phase);
    if matches!(phase, Some(TakeoverPhase::Switching | TakeoverPhase::Switched)) {
        return printable(&format!(
            "Going on with the takeover of the Docker Compose project {} on {node}",
            project.name
        ));
    }
    let place =
        if project.directory.is_empty() { String::new() } else { format!(", in {}", project.directory) };
    let mut lines =
        vec![format!("Node {node} has the Docker Compose project {}{place}. A takeover will:", project.name)];
    lines.extend(
        takeover.data.iter().filter_map(|data| line(data, data_directories)).map(|line| format!("  {line}")),
    );
    for (is_running, verb, remark) in [(true, "stop ", ""), (false, "keep ", " stopped")] {
        let containers = project.containers.iter().filter(|container| container.running == is_running);
        let names: Vec<&str> = containers.map(|container| container.name.as_str()).collect();
        if !names.is_empty() {
            lines.push(format!("  {verb}  {}{remark}, also after a reboot", names.join(", ")));
        }
    }
    lines.push(
        "The old data stays. If the stack does not become healthy, the project is started again.".to_owned(),
    );
    let is_directory = |data: &&TakeoverData| data.source.as_ref().is_some_and(|source| !source.single_file);
    let directories = takeover.data.iter().filter(is_directory).map(|data| &data.directory);
    let taken = directories.filter(|one| data_directories.contains(*one));
    let taken: Vec<&str> = taken.map(String::as_str).collect();
    if !taken.is_empty() {
        lines.push(format!(
            "Files that are put into {} later do not reach the containers. Mount an inbox by its absolute path instead.",
            taken.join(" or ")
        ));
    }
    if project.containers.is_empty() {
        lines.push(
            "It has no containers, so only its named volumes are known, and none of its directories."
                .to_owned(),
        );
    }
    lines.iter().map(|line| printable(line)).collect::<Vec<_>>().join("\n") + "\n"
}

/// What is left of a project that was taken over.
pub(super) fn leftovers(takeover: &StackTakeover, status: &TakeoverStatus) -> String {
    let name = takeover.project.as_ref().map_or("", |project| &project.name);
    let mut text = printable(&format!(
        "took over the Docker Compose project {name}; its containers stay stopped on {}",
        takeover.node
    ));
    if !status.copies.is_empty() {
        text += "\n  its old data stays there until you delete it:";
    }
    for copy in &status.copies {
        let place = if copy.docker_volume.is_empty() {
            copy.path.clone()
        } else {
            format!("Docker volume {}", copy.docker_volume)
        };
        text += &format!("\n    {}", printable(&place));
    }
    text
}

/// What a return to the project has done.
pub(super) fn after_return(project: &str, status: &TakeoverStatus) -> Vec<String> {
    let data = if status.wiped_paths.is_empty() {
        "all that was written"
    } else {
        "its own data where the stack had wiped that"
    };
    let mut lines = vec![format!("the stack was removed, and {project} was started again, with {data}")];
    let kept = status.kept_paths.iter().map(|path| format!("its data from before the switch is in {path}"));
    let wiped = status
        .wiped_paths
        .iter()
        .map(|path| format!("what the stack has left of a wiped volume is in {path}"));
    lines.extend(kept.chain(wiped).map(|line| printable(&line)));
    lines
}

#[cfg(test)]
mod tests {
    use quorate_wire::common::{ComposeContainer, ComposeProject};

    use super::*;

    #[test]
    fn the_plan_names_each_container_and_all_data() {
        let container =
            |name: &str, running| ComposeContainer { name: name.to_owned(), running, ..Default::default() };
        let data = |treatment: Treatment, path: &str, directory: &str| TakeoverData {
            treatment: treatment.into(),
            source: Some(ComposeMount { path: path.to_owned(), size_bytes: 3 << 20, ..Default::default() }),
            volume: "shop_db".to_owned(),
            directory: directory.to_owned(),
            holds_data: true,
        };
        let takeover = StackTakeover {
            node: "n1".to_owned(),
            project: Some(ComposeProject {
                name: "shop".to_owned(),
                directory: "/srv/shop".to_owned(),
                containers: vec![container("shop-db-1", true), container("shop-\u{1b}[2Jseed-1", false)],
                unmounted_volumes: Vec::new(),
            }),
            status: None,
            data: vec![
                data(Treatment::Copy, "/srv/shop/db", "./db"),
                data(Treatment::Unused, "/srv/old", ""),
            ],
        };
        let text = plan(&takeover, &["./db".to_owned()].into());
        for expected in [
            "Node n1 has the Docker Compose project shop, in /srv/shop.",
            "copy   /srv/shop/db (3MiB) to the cluster volume shop_db\n",
            "leave  /srv/old (3MiB), which the file does not use",
            "stop   shop-db-1, also after a reboot",
            "seed-1 stopped, also after a reboot",
            "Files that are put into ./db later",
        ] {
            assert!(text.contains(expected), "{expected:?} is not in {text}");
        }
        assert!(!text.contains('\u{1b}'));
    }
}
