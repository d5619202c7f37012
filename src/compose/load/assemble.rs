//! Combines files into one tree: overrides, `include` and `extends`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use quorate_jobfile::document::Source;

use super::canonical::{Canonical, NO_HOME};
use super::interpolate::{self, Environment};
use super::{defaults, discover, merge, yaml};
use crate::files::{Files, is_url};
use crate::keys::SERVICE;
use crate::report::Report;
use crate::tree::Node;

/// The longest chain of `include` and `extends`.
const MAX_CHAIN: usize = 32;

pub(super) struct Assembler<'a> {
    files: &'a Files,
    environment: &'a Environment,
    report: &'a mut Report,
    /// The files and services that are being resolved.
    chain: Vec<String>,
    /// The files that `extends` has read.
    bases: BTreeMap<PathBuf, Rc<Node>>,
}

impl<'a> Assembler<'a> {
    pub(super) fn new(files: &'a Files, environment: &'a Environment, report: &'a mut Report) -> Self {
        Self { files, environment, report, chain: Vec::new(), bases: BTreeMap::new() }
    }

    /// Merges the documents of one project, whose relative paths start at `directory`.
    pub(super) fn project(&mut self, documents: Vec<Node>, directory: &Path) -> Node {
        let mut project = Node::default();
        for mut document in documents {
            self.prepare(&mut document, directory);
            let includes = document.remove("include").unwrap_or_default();
            let included: Vec<Node> = includes.items().iter().filter_map(|one| self.include(one)).collect();
            let extending =
                document.at("services").entries().filter(|(_, service)| service.get("extends").is_some());
            let extended: Vec<(String, Node)> = extending
                .filter_map(|(name, service)| {
                    Some((name.to_owned(), self.extend(&document, &included, service)?))
                })
                .collect();
            for (name, service) in extended {
                *document.slot("services").slot(&name) = service;
            }
            for part in included {
                merge::group(&mut project, part, "");
            }
            merge::group(&mut project, document, "");
            merge::drop_tags(&mut project);
            if !self.report.afford(&project, project.weight() / 16) {
                break;
            }
        }
        defaults::of_project(&mut project, directory, self.environment, self.report);
        project
    }

    fn prepare(&mut self, document: &mut Node, directory: &Path) {
        discover::refuse_encrypted(document, self.report);
        interpolate::tree(document, self.environment, self.report);
        // A value whose variable is missing would only cause further errors.
        if self.report.check().is_err() {
            *document = document.mapping();
        }
        let home = match self.files.root {
            Some(_) => {
                Err("~ is outside the repository: use a relative path, or an absolute one to mount a node's")
            }
            None => self.environment.get("HOME").map(String::as_str).ok_or(NO_HOME),
        };
        Canonical { directory, home, report: self.report }.group(document, "");
    }

    fn read(&mut self, path: &Node) -> Option<Arc<Source>> {
        if is_url(path.text()) {
            self.report.error(path, "remote files are not supported: download it and give its path");
            return None;
        }
        self.files.source(Path::new(path.text()), path, self.report)
    }

    /// The chain with one more link, unless that makes a cycle.
    fn longer_chain(&mut self, at: &Node, link: String) -> Option<Vec<String>> {
        if let Some(start) = self.chain.iter().position(|earlier| *earlier == link) {
            self.report.error(at, format!("cycle: {} -> {link}", self.chain[start..].join(" -> ")));
        } else if self.chain.len() >= MAX_CHAIN {
            self.report.error(at, format!("include and extends are nested more than {MAX_CHAIN} deep"));
        } else if !self.report.is_full() {
            return Some([self.chain.clone(), vec![link]].concat());
        }
        None
    }

    fn include(&mut self, include: &Node) -> Option<Node> {
        let paths = include.at("path").items();
        let Some(first) = paths.first().map(|path| Path::new(path.text())) else {
            self.report.error(include, "path is missing");
            return None;
        };
        let chain = self.longer_chain(include, self.files.show(first))?;
        let directory =
            include.get("project_directory").map(|path| Path::new(path.text())).or(first.parent());
        let directory = directory.unwrap_or(first);
        let mut documents = Vec::new();
        for path in paths {
            let source = self.read(path)?;
            documents.extend(yaml::parse(&source, self.report));
        }
        if !self.files.admit(directory, include, self.report) {
            return None;
        }
        let env_files = include.at("env_file").items();
        let environment =
            discover::environment(self.files, self.environment, env_files, directory, self.report);
        let mut inner = Assembler { chain, ..Assembler::new(self.files, &environment, self.report) };
        let mut project = inner.project(documents, directory);
        if let Some(defaults) = project.remove("x-quorate") {
            self.report.unsupported(&defaults, "it is ignored in an included file; set it on the services");
        }
        Some(project).filter(Node::is_map)
    }

    /// A service of `document`, merged over what it extends. The document's own services hide those that it has `included`.
    fn extend(&mut self, document: &Node, included: &[Node], service: &Node) -> Option<Node> {
        let mut own = self.report.afford(service, service.weight()).then(|| service.clone())?;
        let Some(extends) = own.remove("extends").filter(Node::is_map) else { return Some(own) };
        let other = match extends.get("file") {
            Some(file) => Some(self.base_file(file)?),
            None => None,
        };
        let included = if other.is_some() { &[] } else { included };
        let document = other.as_deref().unwrap_or(document);
        let name = extends.at("service").text();
        let mut parts = std::iter::once(document).chain(included.iter().rev());
        let Some(base) = parts.find_map(|part| part.at("services").entry(name)) else {
            self.report.error(&extends, format!("there is no service {name:?} to extend"));
            return None;
        };
        let file = base.origin.at.as_ref().map_or("", |(source, _)| &source.name);
        self.chain = self.longer_chain(&extends, format!("{name} in {file}"))?;
        let base = self.extend(document, included, base);
        self.chain.pop();
        let mut base = base?;
        merge::drop_tags(&mut base);
        base.origin = own.origin.clone();
        base.tag = std::mem::take(&mut own.tag);
        merge::group(&mut base, own, SERVICE);
        Some(base)
    }

    fn base_file(&mut self, file: &Node) -> Option<Rc<Node>> {
        let path = Path::new(file.text());
        if !self.bases.contains_key(path) {
            let source = self.read(file)?;
            let mut merged = Node::default();
            for mut document in yaml::parse(&source, self.report) {
                self.prepare(&mut document, path.parent().unwrap_or(path));
                merge::group(&mut merged, document, "");
            }
            self.report.check().ok()?;
            self.bases.insert(path.to_owned(), Rc::new(merged));
        }
        self.bases.get(path).cloned()
    }
}
