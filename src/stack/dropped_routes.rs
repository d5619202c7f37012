//! Keeps a label that cannot be converted from taking a deployed site down.

use quorate_compose::{Project, RouteLoss, SERVICE_LABEL, UnconvertedRouter};
use quorate_jobfile::document::Problem;
use quorate_model::{JobSpec, explain::abbreviate, options::Route};

use crate::service_of;

const REMEDY: &str =
    "Correct the label; to remove a route on purpose, delete its router's labels or set traefik.enable=false";

/// An error at each label whose failure would remove a route of the `deployed` jobs.
#[must_use]
pub fn dropped_routes(project: &Project, deployed: &[JobSpec], removes_orphans: bool) -> Vec<Problem> {
    let refusal = |router: &UnconvertedRouter| {
        let new = &service_of(project, router.job.as_str())?.spec;
        let mut lost = Vec::new();
        for old in deployed.iter().filter(|old| is_replaced(project, old, removes_orphans)) {
            let dropped = old.job_options.routes.iter().filter(|route| !is_kept(project, route));
            lost.extend(dropped.filter(|route| explains(router, new, old, route)).map(address));
        }
        let message =
            format!("{}. This would remove the live route {}. {REMEDY}", router.reason, abbreviate(&lost));
        (!lost.is_empty()).then(|| router.origin.problem(message))
    };
    project.unconverted_routers.iter().filter_map(refusal).collect()
}

fn is_replaced(project: &Project, old: &JobSpec, removes_orphans: bool) -> bool {
    service_of(project, old.name.as_str()).is_some()
        || (removes_orphans && !project.inactive.contains(&old.name))
}

fn is_kept(project: &Project, old: &Route) -> bool {
    let mut routes = project.services.iter().flat_map(|service| &service.spec.job_options.routes);
    routes.any(|new| new.selector() == old.selector())
}

/// Whether a router of the job `new` was meant to serve a route that the job `old` loses.
fn explains(router: &UnconvertedRouter, new: &JobSpec, old: &JobSpec, route: &Route) -> bool {
    let is_same_job = new.name == old.name;
    // The route may be moving to another service, or its service may have been renamed.
    let mut words = router.rules.split(|c: char| !c.is_alphanumeric() && !"-_.*".contains(c));
    let names_host = !route.host.is_empty()
        && words.any(|word| word.trim_end_matches('.').eq_ignore_ascii_case(&route.host));
    match router.loss {
        RouteLoss::All => is_same_job || names_host,
        RouteLoss::Sidecar => old.labels.get(SERVICE_LABEL) == Some(&router.service),
        RouteLoss::Named => names_host,
        RouteLoss::Unnamed => is_same_job && new.job_options.routes.len() < old.job_options.routes.len(),
    }
}

fn address(route: &Route) -> String {
    let host = if route.host.is_empty() { "*" } else { &route.host };
    format!("{host}{}{}", route.path, route.selector().qualifier())
}

#[cfg(test)]
mod tests {
    use quorate_compose::{Options, load_isolated};

    use super::*;

    const RULE: &str = "traefik.http.routers.a.rule: 'Host(`shop.test`)'";
    const UNKNOWN: &str = "traefik.http.routers.a.middlewares: headers@file";
    const EMPTY: &str = "traefik.http.routers.b.rule: 'Host(``)'";

    fn project(service: &str, labels: &[&str]) -> Project {
        let labels = labels.join(", ");
        let text =
            format!("name: shop\nservices:\n  {service}: {{image: a, expose: [80], labels: {{{labels}}}}}\n");
        load_isolated("compose.yaml", &text, &Options::default()).unwrap()
    }

    fn is_refused(service: &str, labels: &[&str], removes_orphans: bool) -> bool {
        let live = project("web", &[RULE]).services.remove(0).spec;
        !dropped_routes(&project(service, labels), &[live], removes_orphans).is_empty()
    }

    #[test]
    fn a_failed_label_cannot_remove_a_route() {
        assert!(is_refused("web", &[RULE, UNKNOWN], false));
        assert!(is_refused("web", &[RULE, "traefik.enable: ''"], false));
        assert!(is_refused("web", &[EMPTY], false));
        assert!(is_refused("web", &["traefik.tcp.routers.a.rule: 'HostSNI(`Shop.test`)'"], false));
        assert!(is_refused("renamed", &[RULE, UNKNOWN], true));
    }

    #[test]
    fn a_service_that_becomes_a_sidecar_must_hand_over_its_labels() {
        let live = [project("web", &[RULE]).services.remove(0).spec];
        for (labels, refusals) in [("", 1), (RULE, 0)] {
            let vpn = format!("vpn: {{image: a, expose: [80], labels: {{{labels}}}}}");
            let web = format!("web: {{image: a, network_mode: 'service:vpn', labels: {{{RULE}}}}}");
            let text = format!("name: shop\nservices:\n  {vpn}\n  {web}\n");
            let next = load_isolated("compose.yaml", &text, &Options::default()).unwrap();
            assert_eq!(dropped_routes(&next, &live, true).len(), refusals);
        }
    }

    #[test]
    fn a_user_can_remove_or_change_a_route() {
        assert!(!is_refused("web", &[], false));
        assert!(!is_refused("web", &["traefik.leftover: a"], false));
        assert!(!is_refused("web", &[RULE, UNKNOWN, "traefik.enable: 'false'"], false));
        assert!(!is_refused("web", &[RULE, "traefik.enable: '0'"], false));
        assert!(!is_refused("web", &[&RULE.replace("shop", "other"), EMPTY], false));
        assert!(!is_refused("web", &["traefik.tcp.routers.ssh.rule: 'HostSNI(`*`)'"], false));
    }

    #[test]
    fn a_label_that_removes_nothing_is_not_refused() {
        assert!(dropped_routes(&project("web", &[RULE, UNKNOWN]), &[], true).is_empty());
        assert!(!is_refused("renamed", &[RULE, UNKNOWN], false));
    }
}
