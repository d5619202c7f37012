//! Checks one file against the table of keys, and gives each value its canonical form.

use std::path::Path;

use quorate_base::format_duration;
use quorate_jobfile::document::did_you_mean;
use quorate_model::options::format::file_mode;

use super::{extension, scalar, short};
use crate::files::{is_url, join};
use crate::keys::{self, Key, Shape};
use crate::report::Report;
use crate::tree::{Node, Tag, Value};

pub(super) const NO_HOME: &str = "~ needs the variable HOME";

pub(super) struct Canonical<'a> {
    /// The base of relative paths.
    pub(super) directory: &'a Path,
    /// What `~` stands for, or why it cannot be used.
    pub(super) home: Result<&'a str, &'static str>,
    pub(super) report: &'a mut Report,
}

impl Canonical<'_> {
    /// Resolves a mapping whose keys have this `prefix` in the table.
    pub(super) fn group(&mut self, node: &mut Node, prefix: &str) {
        if node.is_null() || node.tag == Tag::Reset {
            node.value = node.mapping().value;
        } else if !node.is_map() {
            return self.report.error(node, "expected a mapping");
        }
        node.retain(&|name, value| !extension::is_foreign(name, value));
        // The older spelling `external: {name: NAME}`.
        if let Some(name) = node.get("external.name").cloned() {
            node.set("external", name.with(true));
            node.set("name", name);
        }
        for (name, child) in node.entries_mut() {
            let result = match keys::find(prefix, name) {
                _ if self.report.is_full() => return,
                Some(_) if child.is_null() || child.tag == Tag::Reset => Ok(()),
                Some(key) => self.value(child, key),
                None if prefix == keys::PRE_START && keys::find(keys::SERVICE, name).is_some() => Ok(()),
                None => Err(unknown(prefix, name)),
            };
            if let Err(message) = result {
                self.report.error(child, message);
            }
        }
        if prefix == "services.*.volumes[]." {
            self.mount_paths(node);
        }
    }

    fn value(&mut self, node: &mut Node, key: &Key) -> Result<(), String> {
        if let Some(long) = short::value(key, node)? {
            node.value = long;
        }
        match key.shape {
            Shape::Any => {}
            Shape::Group if key.in_service() == "develop" => self.watched_paths(node),
            Shape::Group => self.group(node, &key.prefix()),
            Shape::Named => self.named(node, key)?,
            Shape::Records => self.records(node, key),
            Shape::Pairs => self.pairs(node, key),
            Shape::Hosts => hosts(node, self.report)?,
            Shape::Command if !node.is_list() => {
                let (words, operator) = scalar::words(&node.scalar()?)?;
                if let Some(operator) = operator {
                    self.report.warn(
                        node,
                        format!("as in Compose, the command ends before {operator}: wrap it in sh -c"),
                    );
                }
                node.value = Value::List(words.into_iter().map(|word| node.with(word)).collect());
            }
            Shape::Command | Shape::Texts | Shape::Paths => {
                let mut items = one_or_many(node);
                if matches!(key.in_service(), "dns" | "dns_opt") {
                    // As in Compose, a variable that is not set names no server or option.
                    items.retain(|item| !item.is_empty());
                }
                for item in &mut items {
                    let shape = if key.shape == Shape::Paths { Shape::Path } else { Shape::Text };
                    self.scalar(item, shape).unwrap_or_else(|message| self.report.error(item, message));
                }
                node.value = Value::List(items);
            }
            shape => self.scalar(node, shape)?,
        }
        Ok(())
    }

    fn scalar(&mut self, node: &mut Node, shape: Shape) -> Result<(), String> {
        let text = node.scalar()?;
        node.value = match shape {
            Shape::Bool => scalar::flag(&text)?.into(),
            Shape::Int => Value::Int(
                text.trim().parse().map_err(|_| format!("expected a whole number, found {text:?}"))?,
            ),
            Shape::Size => scalar::size(&text)?.into(),
            Shape::Duration => format_duration(scalar::duration(&text)?).into(),
            Shape::Mode => {
                let mode = file_mode(&node.int().map_or(text, |number| format!("{number:o}")));
                format!("{:04o}", mode.ok_or("expected octal permissions with a leading zero, such as 0440")?)
                    .into()
            }
            Shape::Path if !is_url(&text) => {
                node.relative |= !text.starts_with(['/', '~']);
                let path = match text.strip_prefix('~') {
                    Some(rest) => {
                        self.report.record_variable("HOME", self.home?);
                        join(Path::new(self.home?), rest.trim_start_matches('/'))
                    }
                    None => join(self.directory, &text),
                };
                path.display().to_string().into()
            }
            _ => text.into(),
        };
        Ok(())
    }

    fn named(&mut self, node: &mut Node, key: &Key) -> Result<(), String> {
        if !node.is_map() {
            return Err("expected a mapping with names as keys".to_owned());
        }
        for (name, child) in node.entries_mut() {
            if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c)) {
                self.report.error(child, "a name may have only letters, digits and ._-");
            }
            self.group(child, &key.prefix());
        }
        Ok(())
    }

    fn records(&mut self, node: &mut Node, key: &Key) {
        let mut records = Vec::new();
        for item in one_or_many(node) {
            if item.is_map() {
                records.push(item);
                continue;
            }
            match short::item(key, &item) {
                Ok(long) if self.report.afford(&item, long.iter().map(Node::weight).sum()) => {
                    records.extend(long)
                }
                Ok(_) => return,
                Err(message) => self.report.error(&item, message),
            }
        }
        records.iter_mut().for_each(|record| self.group(record, &key.prefix()));
        node.value = Value::List(records);
    }

    fn pairs(&mut self, node: &mut Node, key: &Key) {
        if !node.is_map() {
            let mut pairs = node.mapping();
            for item in one_or_many(node) {
                match item.scalar().as_deref().map(|text| (text, text.split_once('='))) {
                    Ok((_, Some((name, value)))) => *pairs.slot(name) = item.with(value),
                    // What `${VARIABLE:+NAME=VALUE}` leaves of a label that is switched off.
                    Ok(("", None)) if key.in_service() == "labels" => {}
                    Ok((name, None)) => *pairs.slot(name) = item.with(Value::Null),
                    Err(_) => self.report.error(&item, "expected NAME=VALUE: quote it if it has \": \""),
                }
            }
            node.value = pairs.value;
        }
        let inherits = matches!(key.in_service(), "environment" | "build.args");
        let has_paths = matches!(key.in_service(), "build.additional_contexts" | "build.ssh");
        for value in node.children_mut().into_iter().filter(|value| value.tag != Tag::Reset) {
            if !value.is_null() {
                let names_other_thing = value.text().contains("://") || value.text().starts_with("service:");
                let is_path = has_paths && !value.text().is_empty() && !names_other_thing;
                self.scalar(value, if is_path { Shape::Path } else { Shape::Text })
                    .unwrap_or_else(|message| self.report.error(value, message));
            } else if !inherits {
                value.value = "".into();
            }
        }
    }

    /// Resolves what depends on the file's directory. [`checked_develop`] does the rest, and reports the mistakes.
    fn watched_paths(&mut self, develop: &mut Node) {
        for rule in develop.each_mut("watch") {
            rule.retain(&|name, value| name != "path" || !value.is_empty());
            let _reported_later = rule.entry_mut("path").map(|path| self.scalar(path, Shape::Path));
        }
    }

    fn mount_paths(&mut self, mount: &mut Node) {
        if mount.at("type").text() == "bind" && mount.get("source").is_some() {
            let source = mount.slot("source");
            self.scalar(source, Shape::Path).unwrap_or_else(|message| self.report.error(source, message));
        }
        if let Some(target) = mount.entry_mut("target") {
            target.value = join(Path::new(""), target.text()).display().to_string().into();
        }
    }
}

/// A service's `develop` in its canonical form.
pub(crate) fn checked_develop(service: &Node, directory: &Path, report: &mut Report) -> Node {
    let mut develop = service.at("develop").clone();
    for rule in develop.each_mut("watch") {
        if let Some(older_spelling) = rule.remove("x-initialSync") {
            rule.put_default("initial_sync", older_spelling.value);
        }
    }
    Canonical { directory, home: Err(NO_HOME), report }.group(&mut develop, "services.*.develop.");
    develop
}

fn one_or_many(node: &Node) -> Vec<Node> {
    if node.is_list() {
        return node.items().iter().filter(|item| item.tag != Tag::Reset).cloned().collect();
    }
    vec![Node { tag: Tag::Merge, ..node.clone() }]
}

fn hosts(node: &mut Node, report: &mut Report) -> Result<(), String> {
    let mut entries = Vec::new();
    // The engine copies the names into a line of /etc/hosts, so several may be separated by spaces.
    let mut add = |at: &Node, names: &str, address: &str| {
        for name in names.trim().split(' ') {
            let entry = at.with(format!("{name}={}", address.trim_matches(['[', ']'])));
            // Names and addresses multiply.
            if !report.afford(at, entry.weight()) {
                return Err("too many hosts".to_owned());
            }
            entries.push(entry);
        }
        Ok(())
    };
    for (host, addresses) in node.entries() {
        for address in one_or_many(addresses) {
            add(&address, host, &address.scalar()?)?;
        }
    }
    for item in if node.is_map() { Vec::new() } else { one_or_many(node) } {
        let (host, addresses) =
            item.text().split_once(['=', ':']).ok_or("expected entries such as db=192.0.2.10")?;
        addresses.split(',').try_for_each(|address| add(&item, host, address))?;
    }
    node.value = Value::List(entries);
    Ok(())
}

fn unknown(prefix: &str, name: &str) -> String {
    if let Some(advice) = extension::advice_on_key(prefix, name) {
        return format!("unknown key; {advice}");
    }
    match did_you_mean(name, keys::names(prefix)) {
        _ if name.contains(|c: char| c.is_whitespace() && !c.is_ascii()) => {
            "unknown key: it has a non-ASCII space; replace that with a plain one".to_owned()
        }
        _ if name == "apiVersion" => {
            "this is not a Compose file: submit a job file with `quorate run`".to_owned()
        }
        Some(known) => format!("unknown key; did you mean {known:?}?"),
        None => match extension::advice_on_field(prefix, name) {
            Some(advice) => format!("unknown key: {advice}"),
            None => "unknown key: check its indentation, or start it with x- to have it ignored".to_owned(),
        },
    }
}
