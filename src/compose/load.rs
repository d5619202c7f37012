//! Loads a project as Compose does. The result corresponds to the output of `docker compose config`.

mod assemble;
mod canonical;
mod defaults;
pub(crate) mod discover;
pub(crate) mod dotenv;
mod env_file;
mod extension;
mod interpolate;
pub(crate) mod merge;
pub(crate) mod scalar;
mod select;
mod short;
pub(crate) mod yaml;

use std::path::PathBuf;

use quorate_jobfile::document::{Problems, Source};

use crate::Options;
use crate::files::Files;
use crate::report::Report;
use crate::tree::{NULL, Node};

pub(crate) use canonical::checked_develop;
pub(crate) use select::is_build_secret;

const RESOURCES: [&str; 4] = ["networks", "volumes", "secrets", "configs"];
/// The fields of `x-quorate.backup` that name a secret.
pub(crate) const BACKUP_SECRETS: [&str; 2] = ["passwordSecret", "credentialsSecret"];
const MAX_SERVICES: usize = 500;
/// Shown for a decrypted variable. It has the form of ciphertext, so that deploying the output is refused.
pub(crate) const WITHHELD: &str = "ENC[AES256_GCM,data:hidden,iv:,tag:]";

/// A loaded project.
#[derive(Clone)]
pub(crate) struct Model {
    pub(crate) name: String,
    pub(crate) directory: PathBuf,
    /// All services, so that a job does not depend on the selection, and the resources of the selected ones.
    pub(crate) root: Node,
    /// Dependencies first.
    pub(crate) selected: Vec<String>,
    /// The variables of the caller and of `.env`.
    pub(crate) environment: interpolate::Environment,
    /// The tree before the selection, if that left a service out.
    whole: Option<Node>,
}

impl Model {
    /// A service or resource, or null.
    pub(crate) fn find(&self, kind: &str, name: &str) -> &Node {
        self.root.at(kind).entry(name).unwrap_or(&NULL)
    }

    /// The secrets of all services, whether or not they are selected.
    pub(crate) fn all_secrets(&self) -> &Node {
        self.whole.as_ref().unwrap_or(&self.root).at("secrets")
    }

    pub(crate) fn is_selected(&self, service: &str) -> bool {
        self.selected.iter().any(|name| name == service)
    }

    /// Selects these services too, whatever their profiles. `None` if that adds none.
    pub(crate) fn with_services(&self, names: &[&str], files: &Files, report: &mut Report) -> Option<Self> {
        let root = self.whole.as_ref()?;
        let all = root.at("services");
        let added = names.iter().filter(|name| all.entry(name).is_some() && !self.is_selected(name));
        let named: Vec<String> =
            self.selected.iter().cloned().chain(added.map(ToString::to_string)).collect();
        if named.len() == self.selected.len() {
            return None;
        }
        let selected = select::services(all, &named, Vec::new(), report);
        let mut model = Self { root: root.clone(), selected, ..self.clone() };
        model.narrow(files, report);
        Some(model)
    }

    /// Drops the resources that no selected service uses, and reads the files of those services.
    fn narrow(&mut self, files: &Files, report: &mut Report) {
        select::resources(&mut self.root, &self.selected, report);
        for name in &self.selected {
            defaults::read_files(self.root.slot("services").slot(name), &self.environment, files, report);
        }
        // A proxy's job depends on the labels of unselected services too. Their mistakes are reported once they are selected.
        let mut unreported = Report::default();
        for (name, service) in self.root.slot("services").entries_mut() {
            if service.get("label_file").is_some() && !self.selected.iter().any(|selected| selected == name) {
                defaults::read_files(service, &self.environment, files, &mut unreported);
            }
        }
    }

    /// The visible tree, without the decrypted values of any `environment`.
    pub(crate) fn to_json(&self) -> serde_json::Value {
        fn withhold(node: &mut Node) {
            for value in node.each_mut("environment").into_iter().filter(|value| value.is_decrypted()) {
                value.value = WITHHELD.into();
            }
            node.children_mut().into_iter().for_each(withhold);
        }
        let mut root = self.visible();
        root.each_mut("services").into_iter().for_each(withhold);
        root.to_json()
    }

    /// The decrypted values in fields that cannot refer to a secret.
    pub(crate) fn exposed_values(&self) -> Vec<Node> {
        let mut root = self.visible();
        for service in root.each_mut("services") {
            service.remove("environment");
            for hook in service.each_mut("pre_start") {
                hook.remove("environment");
            }
        }
        let mut exposed = Vec::new();
        let mut pending = vec![&root];
        while let Some(node) = pending.pop() {
            if node.is_decrypted() {
                exposed.push(node.clone());
            } else {
                pending.extend(node.children());
            }
        }
        exposed
    }

    /// The tree with only the selected services, and without the values of secrets.
    pub(crate) fn visible(&self) -> Node {
        let mut root = self.root.clone();
        root.slot("services").retain(&|name, _| self.is_selected(name));
        for secret in root.each_mut("secrets") {
            secret.remove("content");
        }
        root.retain(&|key, value| key != "version" && !value.is_empty());
        root
    }
}

pub(crate) fn model(
    options: &Options,
    given: Option<Source>,
    files: &Files,
    report: &mut Report,
) -> Result<Model, Problems> {
    let discover::Input { name, directory, environment, documents } =
        discover::input(options, given, files, report)?;
    let mut root = assemble::Assembler::new(files, &environment, report).project(documents, &directory);
    report.check()?;
    match root.at("services").entries().count() {
        0 => report.error(&root, "the project has no services"),
        1..=MAX_SERVICES => defaults::complete(&mut root, &name),
        count => {
            report.error(root.at("services"), format!("too many services: {count}, at most {MAX_SERVICES}"))
        }
    }
    report.check()?;
    let mut profiles = options.profiles.clone();
    if profiles.is_empty() {
        profiles = discover::list(&environment, "COMPOSE_PROFILES", ",");
    }
    report.sources.profiles.clone_from(&profiles);
    report.sources.project_name.clone_from(&name);
    let selected = select::services(root.at("services"), &options.services, profiles, report);
    if selected.is_empty() && options.services.is_empty() {
        let means = if files.enabled { "--profile" } else { "the variable COMPOSE_PROFILES" };
        report.error(root.at("services"), format!("every service has a profile: enable one with {means}"));
    }
    let whole = (selected.len() < root.at("services").entries().count()).then(|| root.clone());
    let mut model = Model { name, directory, root, selected, environment, whole };
    model.narrow(files, report);
    report.check()?;
    Ok(model)
}
