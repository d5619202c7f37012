//! The command that gives a source the permissions that a commit needs.

use quorate_wire::agent::{SourceDeployment, SourceWork};

use crate::commands::compose::prepare::BUILD_PERMISSION;

/// The permissions of a source without policies, apart from those of `submitter`.
const DEFAULT_RULE: &str = "{verbs: [write, delete], resources: [secret]}";

/// `missing` has each permission as `VERB RESOURCE`.
pub(super) fn advice(work: &SourceWork, deployment: &SourceDeployment, missing: &[String]) -> Option<String> {
    if missing.is_empty() {
        return None;
    }
    let SourceWork { namespace, name, .. } = work;
    let (builds, others): (Vec<&String>, Vec<&String>) =
        missing.iter().partition(|one| *one == BUILD_PERMISSION);
    let parts = others.iter().filter_map(|permission| permission.split_once(' '));
    let mut rules: Vec<String> =
        parts.map(|(verb, resource)| format!("{{verbs: [{verb}], resources: [{resource}]}}")).collect();
    // `--policy` replaces all that the source has, so that is repeated.
    let mut policies = deployment.policies.clone();
    if policies.is_empty() {
        policies.push("submitter".to_owned());
        rules.push(DEFAULT_RULE.to_owned());
    }
    // The number keeps a later advice from replacing this policy.
    let policy = format!("source-{namespace:.20}-{name:.30}-{}", policies.len());
    policies.push(policy.clone());
    let scope = if namespace == "default" { String::new() } else { format!(" -n {namespace}") };
    let allow_build = if builds.is_empty() { "" } else { " --allow-build" };
    Some(format!(
        "the source lacks {}. If you trust the repository, run: echo '{{name: {policy}, rules: [{}]}}' | quorate auth policy apply - \
         && quorate source update {name}{scope} --policy {}{allow_build}",
        missing.join(", "),
        rules.join(", "),
        policies.join(" --policy "),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_adds_every_permission_and_keeps_those_that_the_source_has() {
        let work = SourceWork { namespace: "team".into(), name: "edge".into(), ..SourceWork::default() };
        let missing = ["use host-mount", "use host-port", BUILD_PERMISSION].map(str::to_owned);
        let first = advice(&work, &SourceDeployment::default(), &missing).unwrap();
        assert!(
            ["[host-mount]", "[host-port]", "[secret]"].iter().all(|rule| first.contains(rule)),
            "{first}"
        );
        assert!(
            first.ends_with("edge -n team --policy submitter --policy source-team-edge-1 --allow-build"),
            "{first}"
        );

        let policies = vec!["submitter".to_owned(), "source-team-edge-1".to_owned()];
        let second =
            advice(&work, &SourceDeployment { policies, ..Default::default() }, &missing[..1]).unwrap();
        assert!(second.ends_with("--policy source-team-edge-1 --policy source-team-edge-2"), "{second}");
        assert_eq!(advice(&work, &SourceDeployment::default(), &[]), None);
    }
}
