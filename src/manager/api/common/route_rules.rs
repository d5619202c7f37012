//! Keeps a job from turning to rules while some gateways would refuse its requests.

use quorate_model::{
    ClusterVersion, Invalid, JobSpec, NodeStatus, capability::spec_capability, explain::abbreviate,
};
use quorate_state::State;
use quorate_wire::common::HttpRoute;

/// Names the live nodes whose gateways do not know rules, if there are any.
pub(crate) fn outdated_nodes(view: &State) -> Option<String> {
    let capability = spec_capability(ClusterVersion::V3.0);
    let live = view.nodes().filter(|node| node.status != NodeStatus::Down);
    let outdated = live.filter(|node| !node.facts.capabilities.contains(&capability));
    let names: Vec<String> = outdated.map(|node| node.name.to_string()).collect();
    (!names.is_empty()).then(|| abbreviate(&names))
}

/// A job that has rules already can still be updated.
pub(super) fn check(view: &State, spec: &JobSpec) -> Result<(), Invalid> {
    let has_rules = |spec: &JobSpec| spec.http_routes().iter().any(HttpRoute::has_rules);
    let stored = view.job_named(&spec.namespace, &spec.name).and_then(|job| job.spec());
    if !has_rules(spec) || stored.is_some_and(|stored| has_rules(stored)) {
        return Ok(());
    }
    match outdated_nodes(view) {
        Some(nodes) => {
            Err(Invalid::new("routes", format!("rules need a newer gateway: upgrade {nodes} first")))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::{JobKind, NodeFacts, Port, Resources, capability};
    use quorate_state::{
        access::{Permission, spec::missing},
        lab::{self, Lab},
    };
    use serde_json::{Value, from_value, json};

    use super::*;

    fn routed(rules: Value) -> JobSpec {
        let mut spec = lab::spec("web", JobKind::Service { replicas: 1 }).unwrap();
        spec.ports.insert("http".parse().unwrap(), Port { container: 80, ..Port::default() });
        spec.job_options.routes.push(from_value(json!({"rules": rules})).unwrap());
        spec
    }

    #[test]
    fn only_rules_wait_for_the_upgrade_of_live_nodes() {
        let mut lab = Lab::newest();
        let facts = || lab::facts(Resources { cpu_millis: 1000, memory_bytes: 1 << 30 });
        lab.node_with(1, NodeFacts { capabilities: capability::supported(), ..facts() }).unwrap();
        let with_rules = routed(json!([{"compress": true}]));
        assert_eq!(check(&lab.state, &with_rules), Ok(()));

        lab.node_with(2, NodeFacts { capabilities: [spec_capability(2)].into(), ..facts() }).unwrap();
        assert!(check(&lab.state, &with_rules).unwrap_err().reason.ends_with("upgrade n2 first"));
        assert_eq!(check(&lab.state, &routed(json!([]))), Ok(()));
    }

    #[test]
    fn a_list_of_users_needs_the_permission_to_use_secrets() {
        let spec = routed(json!([{"basicAuth": {"secret": "staff"}}]));
        let needed =
            missing(&Lab::newest().state, &spec, |permission, _| permission != Permission::UseSecret);
        assert_eq!(needed.unwrap().field, "routes[0].rules[0].basicAuth.secret");
    }
}
