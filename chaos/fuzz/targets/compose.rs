//! Compose files, loaded without file access and converted for each kind of cluster.

#![no_main]

use libfuzzer_sys::fuzz_target;
use quorate_compose::{Cluster, Form, Options, Project, is_compose, load_isolated};
use quorate_fuzz::{check_errors, check_job, within_memory};
use quorate_jobfile::LoadOptions;

/// The loader limits expansion to 32 MiB by its own estimate, and keeps several copies.
const MAX_MEMORY: usize = 256 << 20;

fuzz_target!(|data: &[u8]| {
    let Ok(text) = str::from_utf8(data) else { return };
    let options = Options {
        project_name: Some("shop".into()),
        environment: [("SET".into(), "1".into()), ("EMPTY".into(), String::new())].into(),
        ..Options::default()
    };
    let loaded = within_memory(MAX_MEMORY, || load_isolated("compose.yaml", text, &options));
    let project = match loaded {
        Ok(project) => project,
        Err(problems) => return check_errors(&problems.0, data),
    };
    let has_services = !project.services.is_empty();
    let may_be_job_file = text.contains("apiVersion");
    let has_literal_key = text.contains("services");
    assert!(is_compose(text) || !has_services || may_be_job_file || !has_literal_key, "not recognised");
    check(&project);
    let form = if data.len().is_multiple_of(2) { Form::Current } else { Form::FilesAsConfigs };
    match project.for_cluster(&Cluster { form, ..Cluster::default() }) {
        Ok(project) => project.services.iter().for_each(|service| check_job(&service.spec)),
        Err(problems) => check_errors(&problems.0, data),
    }
});

/// The jobs are valid, and the output of `compose convert` describes the same ones.
fn check(project: &Project) {
    if project.services.is_empty() {
        return;
    }
    project.services.iter().for_each(|service| check_job(&service.spec));
    let converted = project.to_yaml();
    let exceeds_file_limit = converted.len() > 1 << 20;
    if exceeds_file_limit {
        return;
    }
    let options = LoadOptions { namespace: Some(project.namespace.clone()), ..LoadOptions::default() };
    let file = quorate_jobfile::load_text("jobs.yaml", &converted, &options)
        .unwrap_or_else(|problems| panic!("the converted file is invalid: {problems}\n{converted}"));
    let read: Vec<_> = file.jobs.iter().map(|job| &job.spec).collect();
    let expected: Vec<_> = project.services.iter().map(|service| &service.spec).collect();
    assert_eq!(read, expected, "the converted file describes other jobs");
}
