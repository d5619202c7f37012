//! Records the routers that get no route, so that a deployment can tell a failure from a removal on purpose.

use crate::convert::{Context, Draft};
use crate::tree::Node;
use crate::{RouteLoss, UnconvertedRouter};

/// `labels` are those that have no effect because of the one `at`.
pub(super) fn record(
    cx: &mut Context<'_>,
    draft: &Draft<'_>,
    loss: RouteLoss,
    labels: &Node,
    at: &Node,
    reason: &str,
) {
    let mut rules = Vec::new();
    collect_rules(labels, &mut rules);
    if rules.is_empty() || is_turned_off(labels) {
        return;
    }
    let router = UnconvertedRouter {
        job: cx.job_of(draft.name),
        service: draft.name.to_owned(),
        loss,
        rules: rules.join(" "),
        reason: reason.to_owned(),
        origin: at.origin.clone(),
    };
    cx.project.unconverted_routers.push(router);
}

/// Not if it is empty, which is usually a variable that someone forgot to set.
fn is_turned_off(labels: &Node) -> bool {
    let enable = labels.at("enable").text().trim();
    ["0", "f", "no", "off"].iter().any(|word| enable.eq_ignore_ascii_case(word))
}

/// Also finds a rule whose key is misspelt or misplaced.
fn collect_rules<'a>(labels: &'a Node, rules: &mut Vec<&'a str>) {
    for (key, value) in labels.entries() {
        if key == "rule" || value.text().contains("(`") {
            rules.push(value.text());
        }
        collect_rules(value, rules);
    }
}
