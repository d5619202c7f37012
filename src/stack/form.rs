//! Chooses how a project's files reach its tasks.

use quorate_compose::{Cluster, Form, Project};
use quorate_model::JobSpec;
use quorate_model::capability::{OVERLAY, VOLUME_FILES};

const WITHOUT_ROOT: &str = "an agent does not run as root, so mounted files are copied as configs: without links, times or deletions";

/// How to convert for a cluster with these capabilities, and a warning if its files cannot travel as uploads.
#[must_use]
pub fn choose_form(
    project: &Project,
    capabilities: &[String],
    deployed: &[JobSpec],
) -> (Cluster, Option<&'static str>) {
    let has = |wanted: &str| capabilities.iter().any(|capability| capability == wanted);
    // A stack keeps its form when a less capable node joins.
    let takes_files = has(VOLUME_FILES) || deployed.iter().any(|spec| spec.project_files().next().is_some());
    let needs_configs = !project.uploads.is_empty() && !takes_files;
    let cluster = Cluster {
        form: if needs_configs { Form::FilesAsConfigs } else { Form::Current },
        has_overlay: Some(has(OVERLAY)),
        jobs: deployed.iter().map(|spec| spec.name.to_string()).collect(),
        ..Cluster::default()
    };
    (cluster, needs_configs.then_some(WITHOUT_ROOT))
}
