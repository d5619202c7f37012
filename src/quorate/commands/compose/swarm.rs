//! Explains a plan in which a deployed service changes from Compose's rules to Swarm's.

use quorate_compose::{Project, SwarmSign};
use quorate_model::stack::CONTAINER_SERVICE_LABEL;
use quorate_wire::api::{DiffKind, FieldDiff, PlanStackResponse, StackChange};

use super::plan::service_of;

/// One note for all services that switch. Once they are deployed, no plan has the change, so the note does not return.
pub(super) fn switch_note(project: &Project, plan: &PlanStackResponse) -> Option<String> {
    let switch = |change: &StackChange| {
        let was_for_compose = change.plan.as_ref()?.diff.iter().any(removes_compose_label);
        let service = service_of(project, &change.name).filter(|_| was_for_compose)?;
        Some((service.name.as_str(), service.swarm_sign?))
    };
    let switched: Vec<(&str, SwarmSign)> = plan.changes.iter().filter_map(switch).collect();
    let (first, sign) = *switched.first()?;
    let names: Vec<&str> = switched.iter().map(|(name, _)| *name).collect();
    let (reason, remedy) = explain(sign, first);
    Some(format!(
        "Swarm's rules now apply to {}, because {reason}. So the plan changes more than you edited. \
         To keep Compose's rules, {remedy}",
        names.join(", ")
    ))
}

/// Only the container of a service that was written for Compose has this label.
fn removes_compose_label(field: &FieldDiff) -> bool {
    let label = field.path.strip_prefix("containers.app.options.containerLabels.");
    field.kind() == DiffKind::Removed && label == Some(CONTAINER_SERVICE_LABEL)
}

/// The reason and the remedy.
fn explain(sign: SwarmSign, service: &str) -> (String, &'static str) {
    const ADD_RESTART: &str = "add a restart policy, such as `restart: on-failure`";
    match sign {
        SwarmSign::EndpointMode => (format!("{service} has `deploy.endpoint_mode`"), "remove that key"),
        SwarmSign::OverlayNetwork => {
            ("the file has an overlay network".to_owned(), "remove `driver: overlay`")
        }
        SwarmSign::DeployKey => {
            (format!("{service} has Swarm's `deploy` keys and no `restart`"), ADD_RESTART)
        }
        SwarmSign::Version => {
            (format!("the file has `version` 3, and {service} has `deploy` and no `restart`"), ADD_RESTART)
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_compose::{Options, load_text};
    use quorate_wire::api::{PlanJobResponse, spec_diff};

    use super::*;

    /// The note when the keys of the service `web` change.
    fn note(before: &str, after: &str) -> Option<String> {
        let options = Options { project_name: Some("shop".to_owned()), ..Options::default() };
        let [old, new] = [before, after].map(|keys| {
            let text = format!("version: '3.8'\nservices:\n  web: {{image: a, {keys}}}\n");
            load_text("compose.yaml", &text, &options).unwrap()
        });
        let spec = &new.services[0].spec;
        let diff = spec_diff(Some(&old.services[0].spec), spec).unwrap();
        let job = PlanJobResponse { diff, ..PlanJobResponse::default() };
        let change = StackChange { name: spec.name.to_string(), plan: Some(job), ..StackChange::default() };
        switch_note(&new, &PlanStackResponse { changes: vec![change], ..PlanStackResponse::default() })
    }

    #[test]
    fn only_the_plan_that_switches_to_swarm_has_the_note() {
        assert_eq!(
            note("user: a", "deploy: {replicas: 2}").unwrap(),
            "Swarm's rules now apply to web, because the file has `version` 3, and web has `deploy` and no `restart`. \
             So the plan changes more than you edited. To keep Compose's rules, add a restart policy, such as \
             `restart: on-failure`"
        );
        assert_eq!(note("deploy: {replicas: 2}", "deploy: {replicas: 3}"), None);
        assert_eq!(note("user: a", "deploy: {replicas: 2}, restart: on-failure"), None);
    }
}
