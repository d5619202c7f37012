//! Swarm's templates and node attributes.

use quorate_model::template::escape;

use super::{Context, Draft, deploy, literal};
use crate::tree::Node;

/// The text with Swarm's placeholders as runtime variables. Other `{{…}}` belong to the application.
pub(super) fn template(cx: &mut Context<'_>, draft: &Draft<'_>, node: &Node) -> Node {
    let mut out = String::new();
    let mut rest = node.text();
    while let Some((before, (action, after))) =
        rest.split_once("{{").and_then(|(before, inner)| Some((before, inner.split_once("}}")?)))
    {
        out += &escape(before);
        let value = placeholder(cx, draft, node, action).filter(|value| cx.report.afford(node, value.len()));
        if value.is_none() && [".Service.", ".Node.", ".Task."].iter().any(|scope| action.contains(scope)) {
            cx.report.unsupported(
                node,
                "only plain placeholders such as {{.Task.Slot}} are expanded; the rest stays as written",
            );
        }
        out += &value.unwrap_or_else(|| escape(&["{{", action, "}}"].concat()));
        rest = after;
    }
    node.with(out + &escape(rest))
}

fn placeholder(cx: &mut Context<'_>, draft: &Draft<'_>, at: &Node, action: &str) -> Option<String> {
    let service = format!("{}_{}", cx.model.name, draft.name);
    let slot = if deploy::is_global(draft.service) { "${node.name}" } else { "${task.number}" };
    Some(match action.split_whitespace().collect::<Vec<_>>()[..] {
        [".Service.Name"] => service,
        [".Service.ID"] => {
            cx.report.warn(
                at,
                "{{.Service.ID}} is the job's name, which is not random: do not use it as a password",
            );
            "${job.name}".to_owned()
        }
        [".Node.ID"] => "${node.name}".to_owned(),
        [".Node.Hostname"] => "${node.hostname}".to_owned(),
        [".Node.Platform.OS"] => "${node.os}".to_owned(),
        [".Node.Platform.Architecture"] => "${node.arch}".to_owned(),
        [".Task.ID"] => "${task.id}".to_owned(),
        [".Task.Slot"] => slot.to_owned(),
        [".Task.Name"] => format!("{service}.{slot}.${{task.id}}"),
        ["index", ".Service.Labels", key] => escape(match key.trim_matches(['"', '`']) {
            "com.docker.stack.namespace" => &cx.model.name,
            "com.docker.stack.image" => draft.service.at("image").text(),
            key => draft.service.at("deploy.labels").entry(key).map_or("", Node::text),
        }),
        _ => return None,
    })
}

pub(super) fn placement(cx: &mut Context<'_>, Draft { service, job, .. }: &mut Draft<'_>) {
    let placement = service.at("deploy.placement");
    for node in placement.at("constraints").items() {
        let split =
            ["==", "!="].into_iter().find_map(|operator| Some((operator, node.text().split_once(operator)?)));
        let Some((operator, (left, right))) = split else {
            cx.report.error(node, "expected == or !=, as in node.role == manager");
            continue;
        };
        let name = attribute(cx, node, left);
        let lower = right.trim().to_ascii_lowercase();
        let value = match (name.as_str(), lower.as_str()) {
            ("node.arch", "amd64") => "x86_64",
            ("node.arch", "arm64") => "aarch64",
            ("node.arch" | "node.os", lower) => lower,
            _ => right.trim(),
        };
        job.push("placement.constraints", literal(&node.with(format!("{name} {operator} {value}"))));
    }
    for node in placement.at("preferences").items().iter().filter_map(|preference| preference.get("spread")) {
        job.push("placement.spread", literal(&node.with(attribute(cx, node, node.text()))));
    }
    if let Some(limit) = placement.get("max_replicas_per_node").filter(|limit| limit.int() != Some(0)) {
        job.set("placement.maxPerNode", limit.clone());
    }
}

/// Swarm ignores the case of an attribute, apart from a label's key.
fn attribute(cx: &mut Context<'_>, at: &Node, text: &str) -> String {
    let (text, lower) = (text.trim(), text.trim().to_ascii_lowercase());
    let label = |prefix: &str| lower.starts_with(prefix).then(|| &text[prefix.len()..]);
    if let Some(key) = label("engine.labels.") {
        cx.report.warn(at, format!("engine labels are not read: give the nodes the label {key}"));
        return format!("node.labels.{key}");
    }
    if lower == "node.id" {
        cx.report.warn(at, "node.id is compared with the node's name, not with an ID from Swarm");
        return "node.name".to_owned();
    }
    label("node.labels.")
        .map_or_else(|| lower.replace("node.platform.", "node."), |key| format!("node.labels.{key}"))
}
