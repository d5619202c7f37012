//! Keeps a job from turning to newer route settings while some gateways would refuse its requests.

use quorate_model::{
    ClusterVersion, Invalid, JobSpec, NodeStatus, capability::spec_capability, explain::abbreviate,
    network::gateway_version,
};
use quorate_state::State;

/// Names the live nodes whose gateways cannot serve routes of a [`gateway_version`], if there are any.
pub(crate) fn outdated_nodes(view: &State, version: u32) -> Option<String> {
    if version < ClusterVersion::V3.0 {
        return None;
    }
    let capability = spec_capability(version);
    let live = view.nodes().filter(|node| node.status != NodeStatus::Down);
    let outdated = live.filter(|node| !node.facts.capabilities.contains(&capability));
    let names: Vec<String> = outdated.map(|node| node.name.to_string()).collect();
    (!names.is_empty()).then(|| abbreviate(&names))
}

/// What makes routes need a [`gateway_version`].
pub(crate) fn features(version: u32) -> &'static str {
    if version > ClusterVersion::V3.0 { "patterns, exact paths and TLS to tasks" } else { "rules" }
}

/// A job that has such settings already can still be updated.
pub(super) fn check(view: &State, spec: &JobSpec) -> Result<(), Invalid> {
    let needed = gateway_version(&spec.http_routes());
    let stored = view.job_named(&spec.namespace, &spec.name).and_then(|job| job.spec());
    if stored.is_some_and(|stored| gateway_version(&stored.http_routes()) >= needed) {
        return Ok(());
    }
    let Some(nodes) = outdated_nodes(view, needed) else { return Ok(()) };
    Err(Invalid::new("routes", format!("{} need a newer gateway: upgrade {nodes} first", features(needed))))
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
    fn only_newer_settings_wait_for_the_upgrade_of_live_nodes() {
        let mut lab = Lab::newest();
        let facts = || lab::facts(Resources { cpu_millis: 1000, memory_bytes: 1 << 30 });
        lab.node_with(1, NodeFacts { capabilities: capability::supported(), ..facts() }).unwrap();
        let with_rules = routed(json!([{"compress": true}]));
        assert_eq!(check(&lab.state, &with_rules), Ok(()));

        let mut exact = routed(json!([]));
        exact.job_options.routes[0].exact_path = true;
        assert_eq!(check(&lab.state, &exact), Ok(()));
        lab.node_with(3, NodeFacts { capabilities: [2, 3].map(spec_capability).into(), ..facts() }).unwrap();
        assert!(check(&lab.state, &exact).unwrap_err().reason.ends_with("upgrade n3 first"));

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
