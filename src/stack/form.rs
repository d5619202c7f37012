//! Chooses the form of a project's jobs, and leaves those that an earlier release deployed as they are until their services
//! change.
//!
//! This release makes other jobs from the same file. Applying those would replace every task for no change of the user's.

use std::collections::BTreeSet;

use quorate_compose::{Cluster, Diagnostic, Edition, FORM_LABEL, Form, Level, Project, Service};
use quorate_model::capability::{OVERLAY, VOLUME_FILES, spec_capability};
use quorate_model::options::Route;
use quorate_model::{ClusterVersion, JobSpec};
use quorate_wire::api::{StackAction, StackChange, StackSpec};

use crate::{oversized_data, service_of, stack_spec};

/// Whether release 0.2.0 made the job, or this one in that release's form.
#[must_use]
pub fn is_released(spec: &JobSpec) -> bool {
    !spec.labels.contains_key(FORM_LABEL)
}

/// Whether the job is of [`Edition::Previous`].
#[must_use]
pub fn is_previous(spec: &JobSpec) -> bool {
    has_edition(spec, Edition::Previous)
}

fn has_edition(spec: &JobSpec, edition: Edition) -> bool {
    spec.labels.get(FORM_LABEL).is_some_and(|label| label == edition.label())
}

/// How to convert for a cluster with these capabilities, and a warning if it gets less than this release can do.
#[must_use]
pub fn choose_form(
    project: &Project,
    capabilities: &[String],
    deployed: &[JobSpec],
) -> (Cluster, Option<&'static str>) {
    // A stack keeps its form when a less capable node joins.
    let is_current =
        capabilities.contains(&spec_capability(ClusterVersion::V3.0)) || !deployed.iter().all(is_released);
    let takes_files = capabilities.iter().any(|capability| capability == VOLUME_FILES)
        || deployed.iter().any(|spec| spec.project_files().next().is_some());
    let is_latest = capabilities.contains(&spec_capability(ClusterVersion::V4.0))
        || deployed.iter().any(|spec| has_edition(spec, Edition::Latest));
    let (form, warning) = if !is_current {
        let why = "the stack behaves as under release 0.2.0 until every manager and node is upgraded";
        (Form::Released, Some(why))
    } else if !project.uploads.is_empty() && !takes_files {
        let why = "an agent does not run as root, so mounted files are copied as configs: without links, times or deletions";
        (Form::FilesAsConfigs, Some(why))
    } else {
        let would_differ =
            project.services.iter().any(|service| service.spec.required_version() > ClusterVersion::V3);
        let why = "the stack behaves as under the previous release until every manager and node is upgraded";
        (Form::Current, (!is_latest && would_differ).then_some(why))
    };
    let cluster = Cluster {
        form,
        edition: if is_latest { Edition::Latest } else { Edition::Previous },
        has_overlay: Some(capabilities.iter().any(|capability| capability == OVERLAY)),
        jobs: deployed.iter().map(|spec| spec.name.to_string()).collect(),
        ..Cluster::default()
    };
    (cluster, warning)
}

/// Replaces the jobs of `project` by those of `released` that would keep their tasks. `released` has the candidates.
/// `plan` returns the cluster's plan for a stack, or `None` if it refuses the stack's objects.
///
/// # Errors
/// Those of `plan`.
pub async fn keep_released<E, F>(
    project: &mut Project,
    released: &Project,
    plan: impl Fn(StackSpec) -> F,
) -> Result<(), E>
where
    F: Future<Output = Result<Option<Vec<StackChange>>, E>>,
{
    let names: Vec<String> = released.services.iter().map(|service| service.spec.name.to_string()).collect();
    let whole = undisturbed(released, &names, &plan).await?;
    let kept = match whole {
        Some(kept) => kept,
        None => {
            // One job that the old form cannot express must not restart the others.
            let mut kept = Vec::new();
            for name in names.chunks(1) {
                kept.extend(undisturbed(released, name, &plan).await?.unwrap_or_default());
            }
            kept
        }
    };
    let kept = only(released, &kept);
    for service in &mut project.services {
        let Some(old) = service_of(&kept, service.spec.name.as_str()) else { continue };
        if is_previous(&old.spec) {
            project.diagnostics.extend(keep_previous(service, old));
        } else {
            let routes = std::mem::take(&mut service.spec.job_options.routes);
            service.clone_from(old);
            project.diagnostics.extend(add_routes(service, routes));
        }
    }
    for data in kept.data {
        if !project.data.iter().any(|known| (known.kind, &known.name) == (data.kind, &data.name)) {
            project.data.push(data);
        }
    }
    Ok(())
}

/// Leaves a job in the previous edition. Returns a warning if it lacks something for that.
fn keep_previous(service: &mut Service, old: &Service) -> Option<Diagnostic> {
    let mut latest = service.spec.clone();
    latest.labels.insert(FORM_LABEL.to_owned(), Edition::Previous.label().to_owned());
    let differs = latest != old.spec;
    // What only managers act on costs no task, unless it moves one.
    if differs && latest.runs_like(&old.spec) && latest.placement_group() == old.spec.placement_group() {
        return None;
    }
    service.clone_from(old);
    // Its paths are tracked all the same.
    let options = &mut service.spec.job_options;
    options.shared_paths.clone_from(&latest.job_options.shared_paths);
    options.scratch_paths.clone_from(&latest.job_options.scratch_paths);
    if !latest.data_neighbors().is_empty() {
        options.placement.get_or_insert_default().with_data = latest.data_neighbors().to_vec();
    }
    differs.then(|| withheld(service, "what this release adds, such as hooks and sharing a node,"))
}

/// Gives a job in the old form the routes that only this release converts. Returns a warning if its tasks lack the ports.
fn add_routes(service: &mut Service, routes: Vec<Route>) -> Option<Diagnostic> {
    let mut routed = service.spec.clone();
    routed.job_options.routes = routes;
    if routed.validate().is_ok() {
        service.spec = routed;
        return None;
    }
    Some(withheld(service, "its new routes"))
}

fn withheld(service: &Service, what: &str) -> Diagnostic {
    let name = &service.name;
    let message =
        format!("{name} keeps its tasks, so it gets {what} only with compose up --force-recreate {name}");
    let problem = service.problem("name", &message);
    Diagnostic { level: Level::Warning, key: format!("services.{name}"), problem, is_repeated: false }
}

/// The project with only these jobs, and the secrets and configs that they use.
fn only(project: &Project, jobs: &[String]) -> Project {
    let mut part = project.clone();
    part.services.retain(|service| jobs.contains(&service.spec.name.to_string()));
    let containers = part.services.iter().flat_map(|service| service.spec.containers.values());
    let mut used: BTreeSet<String> =
        containers.flat_map(|one| one.references()).map(|one| one.name().to_owned()).collect();
    let routes = part.services.iter().flat_map(|service| &service.spec.job_options.routes);
    used.extend(routes.filter_map(|route| Some(route.tls.as_ref()?.secret.clone())));
    part.data.retain(|data| used.contains(&data.name));
    part
}

/// Those of the jobs whose tasks would stay. `None` if the cluster refuses the jobs.
async fn undisturbed<E, F>(
    released: &Project,
    jobs: &[String],
    plan: &impl Fn(StackSpec) -> F,
) -> Result<Option<Vec<String>>, E>
where
    F: Future<Output = Result<Option<Vec<StackChange>>, E>>,
{
    let part = only(released, jobs);
    if oversized_data(&part).is_some() {
        return Ok(None);
    }
    let Some(changes) = plan(stack_spec(&part)).await? else { return Ok(None) };
    let keeps_tasks = |change: &StackChange| match change.action() {
        // Without a plan the job is not written: only its exited or paused replicas are started.
        StackAction::Update => change.plan.as_ref().is_none_or(|plan| plan.replaces == 0 && plan.keeps > 0),
        action => action == StackAction::Unchanged,
    };
    let kept = changes.into_iter().filter(|change| change.kind == "job" && keeps_tasks(change));
    Ok(Some(kept.map(|change| change.name).collect()))
}

#[cfg(test)]
mod tests {
    use quorate_compose::{Options, load_isolated};

    use super::*;

    const PROTECTED: &str = "traefik.http.routers.a.middlewares=office, \
                             traefik.http.middlewares.office.ipallowlist.sourcerange=10.0.0.0/8";

    /// A routed service in the old form, and its routes in the current one.
    fn convert(ports: &str, labels: &str) -> (Service, Vec<Route>) {
        let router = "'traefik.http.routers.a.rule=Host(`a.test`)', traefik.http.services.a.loadbalancer.server.port=80";
        let text = format!("services: {{web: {{image: a, ports: [{ports}], labels: [{router}, {labels}]}}}}");
        let options = Options { project_name: Some("shop".to_owned()), ..Options::default() };
        let project = load_isolated("compose.yaml", &text, &options).unwrap();
        let in_form =
            |form| project.for_cluster(&Cluster { form, ..Cluster::default() }).unwrap().services.remove(0);
        (in_form(Form::Released), in_form(Form::Current).spec.job_options.routes)
    }

    fn load(services: &str) -> Project {
        load_isolated("compose.yaml", &format!("name: shop\nservices: {{{services}}}"), &Options::default())
            .unwrap()
    }

    #[test]
    fn a_job_of_the_previous_edition_stays_and_warns_only_of_what_it_lacks() {
        let tool = "tool: {image: a, volumes: ['/var/run/docker.sock:/var/run/docker.sock']}";
        for (other, warns) in [(tool, true), ("web: {image: a}", false)] {
            let mut project = load(&format!("db: {{image: a}}, {other}"));
            let old =
                project.for_cluster(&Cluster { edition: Edition::Previous, ..Cluster::default() }).unwrap();
            let service = &mut project.services[0];
            assert_eq!(keep_previous(service, &old.services[0]).is_some(), warns);
            assert_eq!(service.spec, old.services[0].spec);
            assert!(is_previous(&service.spec) && service.spec.placement_group().is_none());
        }
    }

    #[test]
    fn a_path_below_etc_becomes_data_without_new_tasks() {
        let tool = ", tool: {image: a, volumes: ['/var/run/docker.sock:/var/run/docker.sock']}";
        for other in ["", tool] {
            let mut project = load(&format!("db: {{image: a, volumes: ['/etc/myapp/:/config']}}{other}"));
            let old =
                project.for_cluster(&Cluster { edition: Edition::Previous, ..Cluster::default() }).unwrap();
            assert!(old.services[0].spec.data_neighbors().is_empty());
            let service = &mut project.services[0];
            keep_previous(service, &old.services[0]);
            assert!(service.spec.runs_like(&old.services[0].spec));
            assert_eq!(service.spec.data_neighbors(), ["/etc/myapp"]);
        }
    }

    #[test]
    fn the_latest_edition_needs_an_upgraded_cluster_and_outlasts_an_older_node() {
        let project = load("db: {image: a}");
        let edition = |version, deployed: &[JobSpec]| {
            let capabilities: Vec<String> = (2..=version).map(spec_capability).collect();
            choose_form(&project, &capabilities, deployed).0.edition
        };
        assert_eq!(edition(3, &[]), Edition::Previous);
        assert_eq!(edition(4, &[]), Edition::Latest);
        assert_eq!(edition(3, std::slice::from_ref(&project.services[0].spec)), Edition::Latest);
    }

    #[test]
    fn a_kept_job_gets_its_routes_with_their_rules_and_nothing_else() {
        let (mut service, routes) = convert("'8080:80'", PROTECTED);
        let mut expected = service.spec.clone();
        assert!(expected.job_options.routes.is_empty());
        assert_eq!(routes[0].rules[0].allow, ["10.0.0.0/8"]);
        expected.job_options.routes.clone_from(&routes);

        assert!(add_routes(&mut service, routes).is_none());
        assert_eq!(service.spec, expected);
    }

    #[test]
    fn a_kept_job_without_the_port_stays_as_it_is_with_a_warning() {
        let (mut service, routes) = convert("", PROTECTED);
        let before = service.spec.clone();

        let warning = add_routes(&mut service, routes).unwrap();
        assert!(warning.problem.to_string().contains("--force-recreate web"));
        assert_eq!(service.spec, before);
    }

    #[test]
    fn a_kept_job_loses_a_route_that_this_release_withholds() {
        let (mut service, routes) = convert("", "traefik.http.router.a.middlewares=office");
        assert_eq!(service.spec.job_options.routes.len(), 1);

        assert!(add_routes(&mut service, routes).is_none());
        assert!(service.spec.job_options.routes.is_empty());
    }
}
