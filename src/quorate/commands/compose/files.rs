//! The project's files in `compose up`: reads them, names their uploads in the jobs, sends them and reports conflicts.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use quorate_compose::{Data, Project, Upload};
use quorate_model::image::PREFIX;
use quorate_model::options::{DataReference, FilesOptions};
use quorate_model::secret::DataKind;
use quorate_model::{JobSpec, quantity};
use quorate_wire::api::{CheckImageRequest, ListTasksRequest, TaskEventKind};

use super::deployed::Deployed;
use super::plan;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::pages;
use crate::cli::print::say;
use crate::cli::wait::display::Display;
use crate::commands::job::warn;
use crate::project_files::{self, Tree, has_same_content};
use crate::render::style::Tint;
use crate::render::words::printable;

/// Where a container would find the secrets with confidential files. The agent unpacks them instead.
const SEALED_DIR: &str = "/run/quorate/sealed";

/// A directory or file that was read.
pub(super) struct Read {
    upload: Upload,
    version: String,
    tree: Tree,
}

/// The directory in which this machine remembers what it has read.
pub(super) fn cache_dir() -> Option<PathBuf> {
    quorate_daemon_shared::user_files::user_dir("XDG_CACHE_HOME", ".cache")
        .map(|directory| directory.join("files"))
}

/// Reads what the project's jobs mount, except the paths in `data`.
pub(super) async fn read(
    context: &Context,
    project: &Project,
    data: BTreeSet<String>,
) -> Result<Vec<Read>, Failure> {
    let mounted: BTreeSet<&str> = project
        .services
        .iter()
        .flat_map(|service| service.spec.project_files())
        .map(|files| files.source.as_str())
        .collect();
    let uploads: Vec<Upload> =
        project.uploads.iter().filter(|upload| mounted.contains(upload.source.as_str())).cloned().collect();
    let cache = cache_dir();
    let now = context.now();
    let scan = move || {
        let scan_one = |upload: Upload| {
            if data.contains(&upload.source) {
                return (Ok(Tree::nothing()), upload);
            }
            (project_files::scan(&upload.path, &upload.skipped, cache.as_deref(), now), upload)
        };
        uploads.into_iter().map(scan_one).collect::<Vec<_>>()
    };
    let scanned = tokio::task::spawn_blocking(scan)
        .await
        .map_err(|error| Failure::new(exit::ERROR, error.to_string()))?;
    let mut all = Vec::new();
    let mut problems = Vec::new();
    for (tree, upload) in scanned {
        match tree {
            Ok(tree) => {
                tree.warnings.iter().for_each(|warning| warn(&context.global, &printable(warning)));
                let version = format!("{PREFIX}{}/{}:{}", project.namespace, upload.name, tree.tag());
                all.push(Read { upload, version, tree });
            }
            Err(why) => problems.push(upload.origin.problem(why)),
        }
    }
    plan::undeployable(project, exit::INVALID, problems).map(|()| all)
}

/// Makes the jobs refer to the uploads. A job that is not to be recreated keeps its upload if only times have changed.
pub(super) async fn apply(
    context: &Context,
    project: &mut Project,
    all: &[Read],
    deployed: &Deployed,
    recreate: &[String],
) -> Result<(), Failure> {
    for service in &mut project.services {
        let stored = deployed
            .spec(service.spec.name.as_str())
            .filter(|_| !recreate.contains(&service.spec.name.to_string()));
        for one in all {
            if !service.spec.project_files().any(|files| files.source == one.upload.source) {
                continue;
            }
            let versions = stored.into_iter().flat_map(JobSpec::project_files).map(|files| &files.version);
            let mut alike = versions
                .filter(|version| **version != one.version && has_same_content(version, &one.version));
            let version = match alike.next() {
                Some(version) if is_uploaded(context, project.namespace.as_str(), version).await? => version,
                _ => &one.version,
            };
            refer(&mut service.spec, one, version);
        }
    }
    for Read { upload, tree, .. } in all {
        project.data.extend(tree.secret().map(|value| Data {
            kind: DataKind::Secret,
            name: upload.secret.clone(),
            content: Some(value),
            external: false,
            labels: BTreeMap::new(),
            origin: upload.origin.clone(),
        }));
    }
    Ok(())
}

async fn is_uploaded(context: &Context, namespace: &str, version: &str) -> Result<bool, Failure> {
    let request = CheckImageRequest {
        namespace: namespace.to_owned(),
        reference: version.to_owned(),
        listings: Vec::new(),
    };
    Ok(context.client.check_image(request).await?.present)
}

fn refer(spec: &mut JobSpec, Read { upload, tree, .. }: &Read, version: &str) {
    let secret = if tree.secret().is_some() { upload.secret.clone() } else { String::new() };
    for options in spec.containers.values_mut().map(|container| &mut container.options) {
        let mut is_mounted = false;
        let mounted = options.mount_options.iter_mut().filter_map(|mount| mount.files.as_mut());
        for files in mounted.filter(|files| files.source == upload.source) {
            *files = FilesOptions {
                version: version.to_owned(),
                size: tree.size(),
                secret: secret.clone(),
                ..files.clone()
            };
            is_mounted = true;
        }
        if is_mounted && !secret.is_empty() {
            let target = format!("{SEALED_DIR}/{}", upload.name);
            options.secrets.push(DataReference { name: secret.clone(), target, ..DataReference::default() });
        }
    }
}

/// Sends the uploads that the jobs use and the cluster lacks.
pub(super) async fn push(context: &Context, project: &Project, all: &[Read]) -> Result<(), Failure> {
    let used: BTreeSet<&str> = project.services.iter().flat_map(|service| service.spec.uploads()).collect();
    for Read { upload, version, tree } in all.iter().filter(|one| used.contains(one.version.as_str())) {
        let source = printable(&upload.source);
        let mut display = Display::new(context);
        let mut progress = |sent: u64, total: u64| {
            let percent = sent * 10 / total.max(1) * 10;
            display.line(context, format!("sending {} of {source}: {percent}%", quantity::memory(total)));
        };
        let sent =
            project_files::send(&context.client, project.namespace.as_str(), version, tree, &mut progress)
                .await;
        display.frame(context, Vec::new());
        sent.map_err(|failure| failure.detail(format!("{source} was not sent, and nothing was deployed")))?;
    }
    Ok(())
}

/// Prints the files that the newest tasks did not get. No output format hides them.
pub(super) async fn report_conflicts(context: &Context, project: &Project) -> Result<(), Failure> {
    let mut conflicts = BTreeSet::new();
    let has_writable_files =
        |spec: &JobSpec| spec.project_files().next().is_some() && spec.has_local_volume();
    for service in project.services.iter().filter(|service| has_writable_files(&service.spec)) {
        let request = ListTasksRequest {
            namespace: project.namespace.to_string(),
            job: service.spec.name.to_string(),
            include_ended: service.spec.kind.is_batch(),
            ..ListTasksRequest::default()
        };
        let tasks = pages::tasks(context, request).await?.tasks;
        let newest = tasks.iter().map(|task| task.job_version).max();
        for task in tasks.iter().filter(|task| Some(task.job_version) == newest) {
            let events = task.events.iter().filter(|event| event.kind() == TaskEventKind::Conflict);
            conflicts.extend(events.map(|event| (event.detail.clone(), task.node.clone())));
        }
    }
    let level = context.global.style().tint(Tint::Warn, "warning:");
    for (path, node) in &conflicts {
        say(&format!("{level} conflict in {}: the version on {node} stays", printable(path)));
    }
    if !conflicts.is_empty() {
        say("  a container has changed these too. To deliver an ordinary file, move the container's aside,");
        say(
            "  then run quorate compose up --force-recreate SERVICE. Change a database only through its own tools",
        );
    }
    Ok(())
}
