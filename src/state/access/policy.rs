//! The built-in policies, policy validation, and the bindings of credentials to policies.

use std::{collections::BTreeSet, sync::LazyLock};

use prost::Message as _;
use quorate_model::{Invalid, InvalidList, Name};
use quorate_proto::api::{Policy, PolicyRule};

use super::{Grants, Permission, invalid, permission::is_cluster_wide};
use crate::{ErrorKind, Rejection, State};

/// The maximum encoded size of a policy.
pub const MAX_BYTES: usize = 8 << 10;
/// The maximum number of policies of one credential.
pub const MAX_BINDINGS: usize = 16;

static BUILT_IN: LazyLock<[(Policy, Grants); 4]> = LazyLock::new(|| {
    let policy = |name: &str, description: &str, rules: &[(&str, &str)]| {
        let words = |text: &str| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
        let rule = |(verbs, resources): &(&str, &str)| PolicyRule {
            verbs: words(verbs),
            resources: words(resources),
            namespaces: Vec::new(),
        };
        let rules: Vec<_> = rules.iter().map(rule).collect();
        let grants = Grants::of(&rules);
        (Policy { name: name.to_owned(), description: description.to_owned(), rules, built_in: true }, grants)
    };
    let read = ("read", "job task log deployment secret config network volume source node cluster");
    [
        policy("admin", "Do everything, including root on every node", &[("*", "* host-*")]),
        policy(
            "operator",
            "Manage jobs, secrets and nodes; exec and debug",
            &[
                ("*", "job task log deployment secret config network volume source node debug"),
                ("read", "cluster audit"),
            ],
        ),
        policy(
            "submitter",
            "Run and manage jobs with existing secrets",
            &[
                read,
                ("write delete", "job task deployment config network"),
                ("write", "volume"),
                ("use", "secret config volume"),
            ],
        ),
        policy("reader", "Read jobs, logs, nodes and cluster status", &[read]),
    ]
});

/// The policies that every cluster has.
pub fn built_in() -> impl Iterator<Item = &'static Policy> {
    BUILT_IN.iter().map(|(policy, _)| policy)
}

pub(super) fn is_built_in(name: &str) -> bool {
    built_in().any(|policy| policy.name == name)
}

pub(super) fn not_found(name: &str) -> Rejection {
    Rejection::new(ErrorKind::NotFound, format!("there is no policy {name}"))
}

/// Splits `POLICY` or `POLICY:NAMESPACE`.
pub(super) fn split_binding(binding: &str) -> (&str, Option<&str>) {
    binding.split_once(':').map_or((binding, None), |(policy, namespace)| (policy, Some(namespace)))
}

/// Checks the policies of a new credential.
///
/// # Errors
/// There are none or too many, or one is malformed or does not exist.
pub fn check_bindings(state: &State, bindings: &[String]) -> Result<(), Rejection> {
    if bindings.is_empty() || bindings.len() > MAX_BINDINGS {
        return Err(invalid(format!(
            "specify 1 to {MAX_BINDINGS} policies, each as POLICY or POLICY:NAMESPACE"
        )));
    }
    for binding in bindings {
        let (name, namespace) = split_binding(binding);
        for (what, text) in [("policy", name)].into_iter().chain(namespace.map(|text| ("namespace", text))) {
            Name::parse(what, text).map_err(|error| invalid(error.to_string()))?;
        }
        if !is_built_in(name) && state.get::<Policy>(name).is_none() {
            return Err(not_found(name));
        }
    }
    Ok(())
}

impl State {
    /// What a credential with these bindings may do. An unknown policy allows nothing.
    #[must_use]
    pub fn grants(&self, bindings: &[String]) -> Grants {
        let mut grants = Grants::default();
        for (name, namespace) in bindings.iter().map(|binding| split_binding(binding)) {
            let bound = crate::source::role::resolve(self, name).unwrap_or_else(|| self.policy_grants(name));
            grants.add(&bound, namespace);
        }
        grants
    }

    /// What a built-in or stored policy allows.
    pub(crate) fn policy_grants(&self, name: &str) -> Grants {
        match BUILT_IN.iter().find(|(policy, _)| policy.name == name) {
            Some((_, built_in)) => built_in.clone(),
            None => self.get::<Policy>(name).map(|policy| Grants::of(&policy.rules)).unwrap_or_default(),
        }
    }
}

/// Validates a policy and returns it in canonical spelling.
///
/// # Errors
/// Every invalid field. A word that would grant nothing is an error too.
pub fn accept(mut policy: Policy) -> Result<Policy, InvalidList> {
    if policy.encoded_len() > MAX_BYTES {
        let why = format!("the policy is larger than {} KiB: split it", MAX_BYTES >> 10);
        return Err(Invalid::new("rules", why).into());
    }
    let mut errors = InvalidList::default();
    errors.0.extend(Name::parse("name", &policy.name).err());
    policy.description = policy.description.split_whitespace().collect::<Vec<_>>().join(" ");
    if policy.description.contains(char::is_control) {
        errors.push("description", "must not contain control characters");
    }
    if policy.rules.is_empty() {
        errors.push("rules", "at least one rule is required");
    }
    for (index, rule) in policy.rules.iter_mut().enumerate() {
        rule.verbs.iter_mut().chain(&mut rule.resources).for_each(|word| *word = canonical(word));
        check_rule(&format!("rules[{index}]"), rule, &mut errors);
    }
    errors.into_result().map(|()| Policy { built_in: false, ..policy })
}

/// Parses one permission, without wildcards.
///
/// # Errors
/// The resource is unknown or does not have the verb.
pub fn permission(verb: &str, resource: &str) -> Result<Permission, Invalid> {
    let verb = canonical(verb);
    let resource = canonical(resource);
    let candidates = matching(|one| one.resource() == resource);
    if candidates.is_empty() {
        return Err(Invalid::new("resource", unknown_resource(&resource)));
    }
    let found = candidates.iter().copied().find(|one| one.verb() == verb);
    found.ok_or_else(|| Invalid::new("verb", wrong_verb(&verb, &resource, &candidates)))
}

/// Accepts any case, and plurals of resources.
fn canonical(word: &str) -> String {
    let word = word.trim().to_ascii_lowercase();
    let singulars = [("s", ""), ("es", ""), ("ies", "y")].into_iter();
    let mut singulars =
        singulars.filter_map(|(plural, end)| Some(format!("{}{end}", word.strip_suffix(plural)?)));
    singulars.find(|singular| Permission::ALL.iter().any(|one| one.resource() == singular)).unwrap_or(word)
}

fn matching(wanted: impl Fn(Permission) -> bool) -> Vec<Permission> {
    Permission::ALL.iter().copied().filter(|one| wanted(*one)).collect()
}

fn check_rule(path: &str, rule: &PolicyRule, errors: &mut InvalidList) {
    for (field, words) in [("verbs", &rule.verbs), ("resources", &rule.resources)] {
        if words.is_empty() {
            errors.push(format!("{path}.{field}"), "must not be empty");
        }
    }
    let before = errors.0.len();
    let all = matching(|one| rule.resources.iter().any(|resource| one.has_resource(resource)));
    for (index, verb) in rule.verbs.iter().enumerate() {
        if !all.is_empty() && !all.iter().any(|one| one.has_verb(verb)) {
            errors.push(format!("{path}.verbs[{index}]"), wrong_verb(verb, "this rule's resources", &all));
        }
    }
    let verbs_valid = errors.0.len() == before && !rule.verbs.is_empty();
    for (index, resource) in rule.resources.iter().enumerate() {
        let own = matching(|one| one.has_resource(resource));
        let why = if own.is_empty() {
            unknown_resource(resource)
        } else if verbs_valid && !own.iter().any(|one| rule.verbs.iter().any(|verb| one.has_verb(verb))) {
            format!("no verb of this rule applies to {resource}: use {}", distinct(&own, Permission::verb))
        } else if !is_cluster_wide(rule) && !own.iter().any(|one| one.is_namespaced()) {
            format!("{resource} is cluster-wide: move it to a rule without namespaces")
        } else {
            continue;
        };
        errors.push(format!("{path}.resources[{index}]"), why);
    }
    for (index, namespace) in rule.namespaces.iter().enumerate().filter(|(_, namespace)| *namespace != "*") {
        errors.0.extend(Name::parse(&format!("{path}.namespaces[{index}]"), namespace).err());
    }
}

fn unknown_resource(word: &str) -> String {
    let word: String = word.chars().take(40).collect();
    format!("unknown resource {word:?}: use {}", distinct(Permission::ALL, Permission::resource))
}

fn wrong_verb(word: &str, resource: &str, candidates: &[Permission]) -> String {
    let word: String = word.chars().take(40).collect();
    format!("{word:?} is not a verb of {resource}: use {}", distinct(candidates, Permission::verb))
}

fn distinct(permissions: &[Permission], word: fn(Permission) -> &'static str) -> String {
    let mut seen = BTreeSet::new();
    permissions.iter().copied().map(word).filter(|word| seen.insert(*word)).collect::<Vec<_>>().join(", ")
}
