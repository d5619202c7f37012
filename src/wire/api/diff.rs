//! Diffs and field-mask merges of specs, computed on their JSON form.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{
    ContainerOptions, Invalid, JobSpec, PortOptions, TaskOptions, VolumeOptions,
    options::{Kind, Options},
};
use serde_json::{Map, Value, json};

use super::size::{MAX_ITEMS_BYTES, fit_diff};
use crate::{
    ApiError, Reason,
    generated::api::{self as pb},
};

/// The maximum number of paths in a mask.
const MAX_PATHS: usize = 256;
/// The only job option whose change replaces tasks.
const SINGLE_INSTANCE: &str = "jobOptions.onNodeLoss.singleInstance";
/// The job types, which exclude each other.
const KINDS: [&str; 4] = ["service", "batch", "global", "globalBatch"];

/// What differs between the stored specification and a new one, by path. See [`fit_diff`] for very large ones.
///
/// # Errors
/// `INTERNAL` when a specification cannot be written as JSON.
pub fn spec_diff(old: Option<&JobSpec>, new: &JobSpec) -> Result<Vec<pb::FieldDiff>, ApiError> {
    let before = old.map(tree).transpose()?.unwrap_or_default();
    let after = tree(new)?;
    let replacing: BTreeSet<&String> = match old {
        Some(old) => {
            before.keys().chain(after.keys()).filter(|key| replaces(old, &before, &after, key)).collect()
        }
        None => BTreeSet::new(),
    };
    let mut was = flat(&before);
    let mut is = flat(&after);
    // A type such as `global` has no fields, so a change of type needs an entry of its own.
    if old.is_some() {
        for (leaves, tree) in [(&mut was, &before), (&mut is, &after)] {
            let kind = KINDS.iter().find(|kind| tree.contains_key(**kind));
            leaves.extend(kind.map(|kind| ("type".to_owned(), json!(kind).to_string())));
        }
    }
    let paths: BTreeSet<&String> = was.keys().chain(is.keys()).collect();
    let differing = paths.into_iter().filter(|path| was.get(*path) != is.get(*path));
    let mut diff = differing
        .map(|path| {
            let was = was.get(path);
            let is = is.get(path);
            let kind = match (was, is) {
                (None, _) => pb::DiffKind::Added,
                (_, None) => pb::DiffKind::Removed,
                _ => pb::DiffKind::Changed,
            };
            let top = path.split(['.', '[']).next().unwrap_or_default();
            pb::FieldDiff {
                kind: kind.into(),
                path: path.clone(),
                old: was.cloned().unwrap_or_default(),
                new: is.cloned().unwrap_or_default(),
                replaces_tasks: replacing.iter().any(|key| *key == top)
                    && (top != "jobOptions" || path == SINGLE_INSTANCE),
            }
        })
        .collect();
    fit_diff(&mut diff, MAX_ITEMS_BYTES);
    Ok(diff)
}

/// Whether changing only this section replaces tasks.
fn replaces(old: &JobSpec, before: &Map<String, Value>, after: &Map<String, Value>, key: &str) -> bool {
    let mut mixed = before.clone();
    put(&mut mixed, key, after.get(key).cloned());
    !keeps_tasks(old, mixed)
}

fn put(tree: &mut Map<String, Value>, key: &str, value: Option<Value>) {
    match value {
        Some(value) => tree.insert(key.to_owned(), value),
        None => tree.remove(key),
    };
}

/// A partial change that is not a valid spec, such as a mount without its volume, is not blamed for a replacement.
fn keeps_tasks(old: &JobSpec, mixed: Map<String, Value>) -> bool {
    let read = serde_json::from_value::<pb::JobSpec>(Value::Object(mixed)).ok();
    match read.map(JobSpec::try_from) {
        Some(Ok(mixed)) => old.satisfies(&mixed),
        // A job without its kind: counts alone differ.
        Some(Err(_)) | None => true,
    }
}

/// The specification with the fields that `paths` name taken from `sent`; the others stay as in `stored`.
///
/// # Errors
/// `ARGUMENT_INVALID` with each path that names no field.
pub fn merge_spec(stored: &JobSpec, sent: &pb::JobSpec, paths: &[String]) -> Result<pb::JobSpec, ApiError> {
    let refuse = |why: Invalid| ApiError::invalid(Reason::ArgumentInvalid, "the request", why.into());
    if paths.len() > MAX_PATHS {
        return Err(refuse(Invalid::new("update_mask", format!("more than {MAX_PATHS} paths"))));
    }
    let mut merged = Value::Object(tree(stored)?);
    let sent = object(sent)?;
    for (i, path) in paths.iter().enumerate() {
        let at = format!("update_mask.paths[{i}]");
        let keys = keys(path).map_err(|why| refuse(Invalid::new(at.clone(), why)))?;
        if !is_field(&keys) {
            return Err(refuse(Invalid::new(at, format!("unknown job field {path:?}"))));
        }
        let value = keys.iter().try_fold(&sent, |tree, key| tree.get(key)).cloned();
        replace(&mut merged, &keys, value);
    }
    let merged: pb::JobSpec = serde_json::from_value(merged).map_err(|error| {
        refuse(Invalid::new("update_mask", format!("the result is not a valid job: {error}")))
    })?;
    // The default kind would scale the job to one replica.
    if merged.kind.is_none() {
        let missing = Invalid::new("type", "required: service, batch, global or globalBatch");
        return Err(ApiError::invalid(Reason::JobInvalid, "the job", missing.into()));
    }
    Ok(merged)
}

/// Whether the keys name a field, determined by trying to parse a value of each JSON type there.
fn is_field(keys: &[String]) -> bool {
    let values = [json!(0), json!(""), json!("0s"), json!(false), json!([]), json!({}), Value::Null];
    values.into_iter().any(|value| {
        let nest = |inner, key: &String| Value::Object(Map::from_iter([(key.clone(), inner)]));
        let probe = keys.iter().rev().fold(value, nest);
        serde_json::from_value::<pb::JobSpec>(probe).is_ok()
    })
}

/// Sets or removes the value at the keys.
fn replace(tree: &mut Value, keys: &[String], value: Option<Value>) {
    let Some((last, way)) = keys.split_last() else { return };
    let mut at = tree;
    for key in way {
        let Value::Object(map) = at else { return };
        at = map.entry(key.clone()).or_insert_with(|| Value::Object(Map::new()));
    }
    if let Value::Object(map) = at {
        if keys.len() == 1 && value.is_some() && KINDS.contains(&last.as_str()) {
            map.retain(|key, _| !KINDS.contains(&key.as_str()));
        }
        // A field that has its default is not written as JSON.
        put(map, last, value);
    }
}

/// The keys of a path as JSON spells them; keys of maps stay as they are.
fn keys(path: &str) -> Result<Vec<String>, String> {
    let maps = ["labels", "ports", "volumes", "containers", "env"];
    let mut keys: Vec<String> = Vec::new();
    for part in path.split('.') {
        if part.is_empty() || part.contains(['[', ']']) {
            return Err(format!(
                "invalid path {path:?}: fields are separated by dots, and lists are replaced whole"
            ));
        }
        if is_option_map(&keys) {
            // Keys of labels and sysctls contain dots.
            keys.push(path.split('.').skip(keys.len()).collect::<Vec<_>>().join("."));
            break;
        }
        let in_map = keys.last().is_some_and(|before| maps.contains(&before.as_str()));
        keys.push(if in_map { part.to_owned() } else { camel(part) });
    }
    Ok(keys)
}

/// Whether the keys lead to a mapping defined in `options.proto`.
fn is_option_map(keys: &[String]) -> bool {
    let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
    let (fields, rest) = match keys.as_slice() {
        ["taskOptions", rest @ ..] => (TaskOptions::FIELDS, rest),
        ["containers", _, "options", rest @ ..] => (ContainerOptions::FIELDS, rest),
        ["ports", _, "options", rest @ ..] => (PortOptions::FIELDS, rest),
        ["volumes", _, "named", "options", rest @ ..] => (VolumeOptions::FIELDS, rest),
        _ => return false,
    };
    let root = Kind::Group(fields);
    let kind = rest.iter().try_fold(&root, |kind, key| match kind {
        Kind::Group(fields) => fields.iter().find(|field| field.name == *key).map(|field| &field.kind),
        _ => None,
    });
    kind == Some(&Kind::Map)
}

fn camel(snake: &str) -> String {
    let mut parts = snake.split('_');
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |mut text, part| {
        let mut letters = part.chars();
        text.extend(letters.next().map(|c| c.to_ascii_uppercase()));
        text.push_str(letters.as_str());
        text
    })
}

fn tree(spec: &JobSpec) -> Result<Map<String, Value>, ApiError> {
    match object(&pb::JobSpec::from(spec))? {
        Value::Object(map) => Ok(map),
        _ => Ok(Map::new()),
    }
}

fn object(spec: &pb::JobSpec) -> Result<Value, ApiError> {
    serde_json::to_value(spec).map_err(|error| {
        ApiError::new(Reason::Internal, format!("the job cannot be written as JSON: {error}"))
    })
}

/// The leaves of a tree by their paths, each as JSON.
fn flat(tree: &Map<String, Value>) -> BTreeMap<String, String> {
    let mut out = BTreeMap::new();
    let mut left: Vec<(String, &Value)> = tree.iter().map(|(key, value)| (key.clone(), value)).collect();
    while let Some((path, value)) = left.pop() {
        match value {
            Value::Object(map) => {
                left.extend(map.iter().map(|(key, value)| (format!("{path}.{key}"), value)))
            }
            Value::Array(list) => {
                left.extend(list.iter().enumerate().map(|(i, value)| (format!("{path}[{i}]"), value)));
            }
            leaf => {
                out.insert(path, leaf.to_string());
            }
        }
    }
    out
}
