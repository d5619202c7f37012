//! Rewrites a parsed job into its canonical tree, guided by the grammar.
//!
//! Afterwards, variables are substituted, short forms are spelled out, unknown and `x-` keys are gone, and each scalar
//! has its type. An invalid value is reported and replaced by null, so it causes no further errors. Nodes keep their
//! source positions.

mod collections;
mod command;
mod constraint;
mod ports;
mod records;
mod restart;
mod scalar;
mod volumes;

use quorate_model::Name;

pub(crate) use ports::parse_range;

use crate::document::fields::{self, expected, join};
use crate::document::{Entry, Node, Report, Value};
use crate::grammar::{CONTAINER, Key, Mapping, ROOT, Type};
use crate::variables::Interpolator;

/// An error is about the node that was being resolved; [`Resolver::check`] adds the path and position.
type Outcome = Result<(), String>;

/// Resolves the jobs of one file.
pub(crate) struct Resolver<'a> {
    variables: Interpolator<'a>,
    pub(crate) errors: Report,
    pub(crate) warnings: Report,
}

impl<'a> Resolver<'a> {
    pub(crate) fn new(variables: Interpolator<'a>) -> Self {
        Self { variables, errors: Report::default(), warnings: Report::default() }
    }

    /// Resolves one document in place.
    pub(crate) fn job(&mut self, root: &mut Node) {
        if !root.is_mapping() {
            return self.errors.push(root.at, expected("a mapping", root));
        }
        self.variables.start_job(root, &mut self.errors);
        let short_restart = !root.field("restart").is_mapping();
        self.check(root, "", |this, root| this.container(root, "", &ROOT));
        if short_restart {
            restart::limit_total_attempts(root);
        }
        volumes::declare_inline(root, &mut self.errors);
        // An empty group would be dropped as unset, and the job would take no payload.
        if let Some(Entry { node, .. }) = root.get_mut("payload")
            && node.field("maxSize").as_integer::<u64>().unwrap_or(0) == 0
        {
            let at = node.at;
            node.set_default("required", Node { value: Value::boolean(false), at });
        }
    }

    /// Runs `resolve`. If it fails, reports the error and clears the node.
    fn check(&mut self, node: &mut Node, path: &str, resolve: impl FnOnce(&mut Self, &mut Node) -> Outcome) {
        if self.errors.is_full() {
            node.value = Value::Null;
        } else if let Err(message) = resolve(self, node) {
            self.errors.push(node.at, format!("{path}: {message}"));
            node.value = Value::Null;
        }
    }

    /// Resolves the value of `key`, or an item of it, as a `ty`.
    fn value(&mut self, node: &mut Node, path: &str, ty: &Type, key: &Key) -> Outcome {
        match ty {
            Type::Group(mapping) => self.mapping(node, path, mapping),
            Type::Records(item) => self.records(node, path, item),
            Type::Restart(mapping) => self.restart(node, path, mapping, key),
            Type::List(item) => self.list(node, path, |this, node, path| this.value(node, path, item, key)),
            Type::Command => self.command(node, path, key),
            Type::Constraint => self.constraint(node, path, key),
            Type::Hosts => self.hosts(node, path, key),
            Type::Map(item, keys) => self.map(node, path, item, keys, key),
            Type::Env => self.map(node, path, &Type::Scalar, &[], key),
            Type::Ulimit if node.is_mapping() => self.ulimit(node, path),
            Type::Ports => self.ports(node, path, key),
            Type::Volumes => self.volumes(node, path, key),
            Type::Mounts => self.list(node, path, |this, node, path| this.mount(node, path, key)),
            Type::Containers => {
                self.named(node, path, |this, node, path| this.container(node, path, &CONTAINER))
            }
            Type::Variables => {
                self.warn_about_references(node);
                Ok(())
            }
            _ => {
                if node.as_str().is_some() {
                    node.value = Value::Text(self.text(node, path, key)?);
                }
                scalar::convert(node, ty).map(|value| node.value = value)
            }
        }
    }

    /// A scalar as a string, with variables substituted.
    fn text(&mut self, node: &Node, path: &str, key: &Key) -> Result<String, String> {
        let output = self.variables.interpolate(&fields::scalar(node)?, key.scope, key.template)?;
        if let Some(warning) = output.warning {
            self.warnings.push(node.at, format!("{path}: {warning}"));
        }
        Ok(output.text)
    }

    fn warn_about_references(&mut self, variables: &Node) {
        for Entry { key, node, .. } in variables.entries() {
            if node.as_str().is_some_and(|text| text.contains("${")) {
                self.warnings
                    .push(node.at, format!("variables.{key}: a default is literal and cannot use variables"));
            }
        }
    }

    fn container(&mut self, node: &mut Node, path: &str, mapping: &Mapping) -> Outcome {
        let string_command = node.field("command").as_str().is_some();
        records::move_env_references(node);
        self.mapping(node, path, mapping)?;
        if string_command {
            command::keep_entrypoint(node);
        }
        Ok(())
    }

    fn mapping(&mut self, node: &mut Node, path: &str, mapping: &Mapping) -> Outcome {
        if let Some(first) = mapping.keys.first().filter(|_| mapping.shorthand && !node.is_mapping()) {
            node.value = Value::Table(vec![Entry::new(first.name, node.clone())]);
        }
        let Value::Table(entries) = &mut node.value else {
            let names: Vec<&str> = mapping.keys.iter().map(|key| key.name).collect();
            return Err(format!("{}; its fields are {}", expected("a mapping", node), names.join(", ")));
        };
        entries.retain_mut(|entry| {
            let Some(key) = mapping.key(&entry.key) else {
                if !entry.key.starts_with("x-") && !self.errors.is_full() {
                    self.errors.push(entry.key_at, mapping.unknown_key(path, &entry.key));
                }
                return false;
            };
            let path = join(path, key.name);
            if entry.node.value == Value::Null && !matches!(key.ty, Type::Variables) {
                self.errors.push(entry.key_at, format!("{path} has no value: set one or remove it"));
            } else {
                self.check(&mut entry.node, &path, |this, node| this.value(node, &path, &key.ty, key));
            }
            true
        });
        for Key { name, example, .. } in
            mapping.keys.iter().filter(|key| key.required && is_missing(node, key))
        {
            self.errors
                .push(node.at, format!("{} is missing: add it, as in `{name}: {example}`", join(path, name)));
        }
        Ok(())
    }

    /// Resolves a mapping whose keys are names that the user chose.
    fn named(
        &mut self,
        node: &mut Node,
        path: &str,
        resolve: impl Fn(&mut Self, &mut Node, &str) -> Outcome,
    ) -> Outcome {
        if !node.is_mapping() {
            return Err(expected("a mapping with names as keys", node));
        }
        for entry in node.entries_mut() {
            let path = join(path, &entry.key);
            match Name::parse(&path, &entry.key) {
                Ok(_) => self.check(&mut entry.node, &path, |this, node| resolve(this, node, &path)),
                Err(invalid) => {
                    self.errors.push(entry.key_at, invalid.to_string());
                    entry.node.value = Value::Null;
                }
            }
        }
        Ok(())
    }
}

/// An empty option counts as missing: its whole group would otherwise be dropped as unset.
fn is_missing(mapping: &Node, key: &Key) -> bool {
    let is_empty = |node: &Node| node.as_str() == Some("") || node.value == Value::List(Vec::new());
    mapping.get(key.name).is_none_or(|entry| key.since > 1 && is_empty(&entry.node))
}
