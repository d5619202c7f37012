//! Builds a container.

use quorate_model::template::for_each_template;
use quorate_model::{ContainerSpec, ImagePull, Limits, Mount, Resources, RuntimeKind, StopPolicy};

use super::{duration, name, options, string, string_map, strings};
use crate::document::fields::join;
use crate::document::{Node, Report};

/// Builds the container at `path`, which is empty in the short form.
pub(super) fn build(node: &Node, path: &str, errors: &mut Report) -> Box<ContainerSpec> {
    let stop = StopPolicy::default();
    let runtime = node.field("runtime").as_str().and_then(RuntimeKind::from_word).unwrap_or_default();
    let mut container = Box::new(ContainerSpec {
        runtime,
        image: string(node.field("image")),
        digest: None,
        pull: match node.field("imagePull.policy").as_str() {
            Some("always") => ImagePull::Always,
            Some("never") => ImagePull::Never,
            _ => ImagePull::IfMissing,
        },
        command: strings(node.field("command")),
        args: strings(node.field("args")),
        env: string_map(node.field("env")),
        user: string(node.field("user")),
        workdir: string(node.field("workdir")),
        mounts: node.field("mounts").items().iter().filter_map(mount).collect(),
        reserve: Resources {
            cpu_millis: node.field("resources.reserve.cpu").as_integer().unwrap_or(0),
            memory_bytes: node.field("resources.reserve.memory").as_integer().unwrap_or(0),
        },
        limit: limits(node.field("resources.limit"), &join(path, "resources.limit"), errors),
        stop: StopPolicy {
            signal: string(node.field("stop.signal")).unwrap_or_else(|| StopPolicy::default_signal(runtime)),
            grace: duration(node.field("stop.grace")).unwrap_or(stop.grace),
        },
        options: options::build(node, errors),
    });
    finish_templates(&mut container);
    container
}

fn mount(node: &Node) -> Option<Mount> {
    Some(Mount {
        volume: name(node.field("volume"))?,
        target: string(node.field("target"))?,
        read_only: node.field("readOnly").is_true(),
    })
}

fn limits(node: &Node, path: &str, errors: &mut Report) -> Limits {
    let mut limit = |key: &str| {
        let amount = node.field(key).as_integer();
        // The model reads 0 as "no limit", which is the opposite of what it looks like.
        if amount == Some(0) {
            errors.push(
                node.field(key).at,
                format!("{path}.{key}: must be greater than 0; remove it for no limit"),
            );
        }
        amount.unwrap_or(0)
    };
    Limits { cpu_millis: limit("cpu"), memory_bytes: limit("memory"), pids: limit("pids") }
}

/// Template fields arrive escaped. They stay so only if the agent has a runtime variable to expand.
fn finish_templates(container: &mut ContainerSpec) {
    let mut expand = false;
    for_each_template(container, |_, text| expand |= text.split("$$").any(|part| part.contains('$')));
    if !expand {
        for_each_template(container, |_, text| *text = text.replace("$$", "$"));
    }
    container.options.expand_variables = expand;
}
