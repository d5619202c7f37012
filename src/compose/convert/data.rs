//! Secrets and configs.

use std::path::Path;

use quorate_model::secret::{DataKind, check_object};

use super::{Context, Draft, copy, encrypted};
use crate::tree::Node;
use crate::{Data, given};

const KINDS: [(DataKind, &str); 2] = [(DataKind::Secret, "secrets"), (DataKind::Config, "configs")];
const MAX_OBJECTS: usize = 2000;

pub(super) fn declare(cx: &mut Context<'_>) {
    let model = cx.model;
    for (kind, list) in KINDS {
        for (key, node) in model.root.at(list).entries() {
            if kind == DataKind::Secret && crate::load::is_build_secret(&model.root, key) {
                continue;
            }
            let external = node.at("external").is(true) || node.get("driver").is_some();
            let content = if external { None } else { content(cx, kind, node) };
            let name = node.at("name").text().to_owned();
            let labels = cx.labels(node.at("labels")).pairs();
            add(cx, node, Data { kind, name, content, external, labels, origin: node.origin.clone() });
        }
    }
}

fn content(cx: &mut Context<'_>, kind: DataKind, node: &Node) -> Option<Vec<u8>> {
    let is_edit = cx.files.given.is_edit();
    match (node.get("file"), node.entry("content"), node.get("environment")) {
        (Some(file), None, None) if is_edit && cx.files.given.file(Path::new(file.text())).is_none() => {
            return Some(given::placeholder(file.text()).into_bytes());
        }
        (None, None, Some(variable)) if is_edit => {
            return Some(given::placeholder(variable.text()).into_bytes());
        }
        (Some(file), None, None) => {
            return match encrypted::read(cx, kind, node) {
                Some(outcome) => outcome.ok(),
                None => cx.files.content(Path::new(file.text()), file, cx.report),
            };
        }
        (None, Some(content), _) => return Some(content.text().as_bytes().to_vec()),
        (None, None, Some(variable)) => {
            let place =
                if cx.files.enabled { "in the environment or in .env" } else { "with the file's variables" };
            let message = format!("variable {} is not set: set it {place}", variable.text());
            if cx.files.allow_missing {
                cx.report.warn(variable, message);
            } else {
                cx.report.error(variable, message);
            }
        }
        _ => cx.report.error(node, "needs exactly one source, such as file, environment or external"),
    }
    None
}

/// Adds a secret or config to the project, unless it has that one already.
pub(super) fn add(cx: &mut Context<'_>, at: &Node, data: Data) {
    if cx.project.data.len() >= MAX_OBJECTS {
        return cx.report.error(
            at,
            format!("a project may have at most {MAX_OBJECTS} secrets, configs and mounted files"),
        );
    }
    if let Err(invalid) =
        check_object(data.kind, &data.name, &data.labels, data.content.as_ref().map_or(1, Vec::len))
    {
        return cx.report.error(at, invalid.to_string());
    }
    match cx.project.data.iter().find(|known| (known.kind, &known.name) == (data.kind, &data.name)) {
        Some(known) if known.content == data.content => {}
        Some(known) => {
            cx.report.error(at, format!("{} has the same name but other content", known.origin.key()))
        }
        None => cx.project.data.push(data),
    }
}

pub(super) fn refer(cx: &Context<'_>, draft: &mut Draft<'_>) {
    for (_, list) in KINDS {
        for item in draft.service.at(list).items() {
            let mut reference = item.mapping();
            copy(cx.model.find(list, item.at("source").text()), &mut reference, &[("name", "name")]);
            copy(
                item,
                &mut reference,
                &[("target", "target"), ("mode", "mode"), ("uid", "uid"), ("gid", "gid")],
            );
            draft.job.push(list, reference);
        }
    }
}
