//! Traefik rules, alone and as the label of a Compose service.

#![no_main]

#[expect(dead_code, reason = "rules use only a part of it")]
#[path = "../../../src/compose/convert/traefik/pattern.rs"]
mod pattern;
#[expect(dead_code, reason = "the converter uses more of it")]
#[path = "../../../src/compose/convert/traefik/rule.rs"]
mod rule;

use std::collections::BTreeSet;

use libfuzzer_sys::fuzz_target;
use quorate_compose::{Level, Options, load_isolated};
use quorate_fuzz::{check_job, within_memory};
use rule::Match;
use serde_json::json;

const MAX_MEMORY: usize = 2 << 20;
const MAX_MATCHES: usize = 64;

fuzz_target!(|data: &[u8]| {
    let Ok(text) = str::from_utf8(data) else { return };
    if let Some(matches) = within_memory(MAX_MEMORY, || rule::parse(text)) {
        check_matches(&matches);
        check_routes("traefik.http.routers.a.rule", text, &matches);
    }
    if let Some(matches) = within_memory(MAX_MEMORY, || rule::parse_legacy(text)) {
        check_matches(&matches);
        check_routes("traefik.frontend.rule", text, &matches);
    }
});

/// The matches are bounded. Those of literal hosts and prefixes can be written as a rule that means the same.
fn check_matches(matches: &[Match]) {
    assert!((1..=MAX_MATCHES).contains(&matches.len()), "{} matches", matches.len());
    if matches.iter().any(|one| one.is_extended) {
        return;
    }
    let write = |Match { host, path, .. }: &Match| match host.as_str() {
        "" => format!("PathPrefix(`{path}/`)"),
        _ => format!("Host(`{host}`) && PathPrefix(`{path}/`)"),
    };
    let written = matches.iter().map(write).collect::<Vec<_>>().join(" || ");
    let keys = |matches: &[Match]| matches.iter().map(Match::key).collect::<Vec<_>>();
    let parsed = rule::parse(&written);
    assert_eq!(parsed.as_deref().map(keys), Some(keys(matches)), "after writing as {written}");
}

/// The service gets exactly the rule's routes, or none and a diagnostic.
fn check_routes(label: &str, rule: &str, matches: &[Match]) {
    // Compose would take a single dollar sign for a variable.
    let rule = rule.replace('$', "$$");
    let file = json!({"services": {"a": {"image": "a", "expose": [80], "labels": {label: rule}}}});
    let options = Options { project_name: Some("shop".into()), ..Options::default() };
    let Ok(project) = load_isolated("compose.yaml", &file.to_string(), &options) else { return };
    let spec = &project.services[0].spec;
    check_job(spec);
    let routes = spec.http_routes();
    let published: BTreeSet<_> =
        routes.iter().map(|one| (&*one.host, one.path.trim_end_matches('/'))).collect();
    let expected: BTreeSet<_> = matches.iter().map(|one| (&*one.host, &*one.path)).collect();
    let is_reported = project.diagnostics.iter().any(|one| one.level == Level::Unsupported);
    let is_withheld = published.is_empty() && is_reported;
    assert!(published == expected || is_withheld, "the rule {expected:?} became the routes {published:?}");
}
