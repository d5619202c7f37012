//! Protects the data of deployed jobs that release 0.2.0 converted.
//!
//! That release kept some of a project's paths in other places, such as a volume below a directory of the node. An unchanged
//! file can therefore give such a job other data.

use quorate_compose::{FORM_LABEL, Project};
use quorate_jobfile::document::Problem;
use quorate_model::{JobSpec, Name, Volume};

use crate::service_of;

/// An error for each path at which such a job would find something else than its data, unless it is in `recreate`.
#[must_use]
pub fn moved_data(project: &Project, deployed: &[JobSpec], recreate: &[String]) -> Vec<Problem> {
    let mut problems = Vec::new();
    for stored in deployed {
        let is_exempt = stored.labels.contains_key(FORM_LABEL) || recreate.contains(&stored.name.to_string());
        let Some(service) = service_of(project, stored.name.as_str()).filter(|_| !is_exempt) else {
            continue;
        };
        let wanted = mounts(&service.spec);
        for old in mounts(stored) {
            let Some(data) = old.data else { continue };
            let is_replaced = |new: &Mounted<'_>| {
                (new.container, new.target) == (old.container, old.target) && new.source != old.source
            };
            if wanted.iter().any(is_replaced) {
                let (name, target) = (&service.name, old.target);
                let message = format!(
                    "{name} has its data for {target} in {data}, and would no longer find it there: mount that by \
                     its name, or go on without it with quorate compose up --force-recreate {name}"
                );
                problems.push(service.problem("mounts", &message));
            }
        }
    }
    problems
}

struct Mounted<'a> {
    container: &'a Name,
    target: &'a str,
    /// The volume or the path of the node.
    source: Option<&'a str>,
    /// The same, if it may hold data of the stack.
    data: Option<&'a str>,
}

fn mounts(spec: &JobSpec) -> Vec<Mounted<'_>> {
    let mut all = Vec::new();
    for (name, container) in &spec.containers {
        for mount in &container.mounts {
            let (source, holds_data) = match spec.volumes.get(&mount.volume) {
                Some(Volume::Named { source, .. }) => (Some(source.as_str()), true),
                Some(Volume::Bind { source }) => (Some(source.as_str()), !mount.read_only),
                Some(Volume::Tmpfs { .. }) | None => (None, false),
            };
            let data = source.filter(|_| holds_data);
            all.push(Mounted { container: name, target: &mount.target, source, data });
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use quorate_compose::{Options, load_isolated};

    use super::*;

    fn load(mounts: &str) -> Project {
        let text = format!(
            "{{name: shop, services: {{db: {{image: a, volumes: [{mounts}]}}}}, volumes: {{data: {{}}}}}}"
        );
        load_isolated("compose.yaml", &text, &Options::default()).unwrap()
    }

    fn without_form(mounts: &str) -> [JobSpec; 1] {
        let mut spec = load(mounts).services.remove(0).spec;
        spec.labels.remove(FORM_LABEL);
        [spec]
    }

    #[test]
    fn other_data_at_the_same_path_is_refused() {
        for (before, after, is_refused) in [
            ("'data:/data'", "'data:/data'", false),
            ("'data:/data'", "'/srv/data:/data'", true),
            ("'/srv/data:/data'", "'data:/data'", true),
            ("'/srv/data:/data:ro'", "'data:/data:ro'", false),
            ("'data:/data'", "'data:/var/data'", false),
        ] {
            let problems = moved_data(&load(after), &without_form(before), &[]);
            assert_eq!(problems.len(), usize::from(is_refused), "{before} to {after}");
        }
    }

    #[test]
    fn a_recreated_job_and_one_with_a_form_may_get_other_data() {
        let project = load("'/srv/data:/data'");
        let deployed = without_form("'data:/data'");
        let refusal = moved_data(&project, &deployed, &[]).remove(0).to_string();
        assert!(refusal.contains("in shop_data") && refusal.contains("--force-recreate db"), "{refusal}");
        assert!(moved_data(&project, &deployed, &["shop-db".to_owned()]).is_empty());
        assert!(moved_data(&project, &[load("'data:/data'").services.remove(0).spec], &[]).is_empty());
    }
}
