//! Writes a spec as a job file that loads to the same spec.

mod fields;
mod layout;

use quorate_model::JobSpec;

use crate::grammar::ROOT;
use crate::{LoadOptions, load_text};

/// The job as YAML, without defaults and without what the managers add: image digests and the versions of secrets.
///
/// # Errors
/// Why no job file gives this spec. The API accepts a few that the format cannot express, such as those of runs.
pub fn export(spec: &JobSpec) -> Result<String, String> {
    let mut written = spec.clone();
    for container in written.containers.values_mut() {
        container.digest = None;
        container.options.pinned_versions.clear();
    }
    written.normalize();
    let refuse =
        |why: &str| format!("job {}/{} cannot be written as a job file: {why}", spec.namespace, spec.name);
    let text = layout::yaml(&fields::job(&written), &ROOT).map_err(|why| refuse(&why))?;
    // A file that differed would replace the job's tasks when it is applied.
    let loaded = load_text("job.yaml", &text, &LoadOptions::default())
        .map_err(|problems| refuse(problems.0.first().map_or("", |problem| &problem.message)))?;
    if loaded.jobs.iter().map(|job| &job.spec).eq([&written]) {
        Ok(text)
    } else {
        Err(refuse("it has a value that only the API can set"))
    }
}
