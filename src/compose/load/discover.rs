//! Finds a project's files, variables and name.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_jobfile::document::{Format, Problem, Problems, Source};
use quorate_jobfile::sops;

use super::env_file::EnvFile;
use super::interpolate::{self, Environment};
use super::{dotenv, scalar, yaml};
use crate::files::{Files, join};
use crate::report::Report;
use crate::tree::{NULL, Node};
use crate::{Options, names};

const FILES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
const OVERRIDES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];
pub(crate) const PROJECT_NAME: &str = "COMPOSE_PROJECT_NAME";

/// A project's files, parsed but not interpreted.
pub(crate) struct Input {
    pub(crate) name: String,
    pub(super) directory: PathBuf,
    pub(crate) environment: Environment,
    pub(super) documents: Vec<Node>,
}

/// Reads the files that `options` select, or else the `given` text.
pub(crate) fn input(
    options: &Options,
    given: Option<Source>,
    files: &Files,
    report: &mut Report,
) -> Result<Input, Problems> {
    let here = &files.working_directory;
    let mut named = options.env_files.clone();
    if named.is_empty() {
        named = list(&options.environment, "COMPOSE_ENV_FILES", ",");
    }
    let env_files: Vec<Node> =
        named.iter().map(|path| NULL.with(join(here, path).display().to_string())).collect();
    let chosen = options.project_directory.as_ref().map(|path| join(here, path));
    let start = chosen.as_ref().unwrap_or(here);
    let mut variables = options.environment.clone();
    if files.enabled {
        variables.entry("PWD".to_owned()).or_insert_with(|| here.display().to_string());
    } else {
        report.sources.entered.extend(variables.keys().cloned());
    }
    if let Some(source) = &options.env_text {
        let mut values = BTreeMap::new();
        dotenv::parse(source, None, false, &|name| variables.get(name).cloned(), &mut values, report);
        for (name, node) in values {
            let value = files.given.entered(&name, node, report);
            variables.entry(name).or_insert(value);
        }
    }
    let mut paths = Vec::new();
    if !files.enabled {
        paths.extend(options.files.iter().map(|name| Some(join(here, name))));
    } else if given.is_none() {
        let mut named_at = Node::default();
        if options.files.is_empty() {
            // This `.env` can set COMPOSE_FILE.
            let values = read_variables(files, &variables, &env_files, start, report);
            // Without its variables, the wrong files would be looked for.
            report.check()?;
            named_at = values.get("COMPOSE_FILE").cloned().unwrap_or_default();
            variables = with_defaults(&variables, values);
        }
        paths = select(options, &variables, start, files, report)?;
        for path in &paths {
            files.admit(path.as_deref().unwrap_or(Path::new("/dev/stdin")), &named_at, report);
        }
        report.check()?;
    }
    let first = paths.iter().flatten().next().and_then(|path| path.parent());
    let directory = chosen.as_deref().or(first).unwrap_or(here).to_owned();
    let mut variables = environment(files, &variables, &env_files, &directory, report);
    let mut sources: Vec<Arc<Source>> = given.into_iter().map(Arc::new).collect();
    for path in &paths {
        match path {
            Some(path) => sources.extend(files.source(path, &NULL, report)),
            None => sources.extend(Source::read_all("-", Some(Format::Yaml))?.into_iter().map(Arc::new)),
        }
    }
    report.sources.compose_files = sources.iter().map(|source| source.name.clone()).collect();
    let mut documents: Vec<Node> = sources.iter().flat_map(|source| yaml::parse(source, report)).collect();
    if let Some(source) = &options.overlay {
        documents.extend(overlay(source, &variables, report));
    }
    let set = options
        .project_name
        .as_ref()
        .or(variables.get(PROJECT_NAME))
        .filter(|name| !name.is_empty())
        .cloned();
    let name = set.or_else(|| written_name(&documents, &variables, report));
    let of_directory = || Some(directory.file_name().filter(|_| files.enabled)?.display().to_string());
    let name = names::project(&name.or_else(of_directory).unwrap_or_default());
    report.check()?;
    let file = sources.first().map_or("compose", |source| &source.name);
    if documents.is_empty() {
        return Err(Problem::of_file(file, "the file is empty: add services").into());
    }
    if name.is_empty() {
        let other_way = if files.enabled { "pass -p" } else { "enter a stack name" };
        let message = format!(
            "the project needs a name with ASCII letters or digits: set a top-level `name: NAME`, or {other_way}"
        );
        return Err(Problem::of_file(file, message).into());
    }
    variables.insert(PROJECT_NAME.to_owned(), name.clone());
    Ok(Input { name, directory, environment: variables, documents })
}

/// Whether [`input`] has a Compose file to read.
pub(crate) fn has_files(options: &Options, files: &Files) -> bool {
    let report = &mut Report::default();
    let here = &files.working_directory;
    let start = options.project_directory.as_ref().map_or_else(|| here.clone(), |path| join(here, path));
    let variables = environment(files, &options.environment, &[], &start, report);
    let is_named = !options.files.is_empty() || variables.contains_key("COMPOSE_FILE");
    is_named || select(options, &variables, &start, files, report).is_ok()
}

/// In a file, a name without a value unsets the variable. As a flag, it leaves the file's value alone.
fn overlay(source: &Source, variables: &Environment, report: &mut Report) -> Vec<Node> {
    let mut documents = yaml::parse(&Arc::new(source.clone()), report);
    let services = documents.iter_mut().flat_map(|document| document.each_mut("services"));
    for list in services.filter_map(|service| service.entry_mut("environment")).filter(|node| node.is_list())
    {
        list.retain(&|_, item| item.text().contains('=') || variables.contains_key(item.text()));
    }
    documents
}

fn written_name(documents: &[Node], variables: &Environment, report: &mut Report) -> Option<String> {
    let node = documents.iter().rev().find_map(|document| document.get("name"))?;
    let name = interpolate::substitute(
        &node.with(node.scalar().ok()?),
        &|name| variables.get(name).cloned(),
        report,
    );
    // An encrypted Compose file is reported as a whole.
    if sops::is_encrypted(name.text()) && !documents.iter().any(|document| refuse_encrypted(document, report))
    {
        report.ciphertext_error(node, &needed_to_select("the name"));
    }
    Some(name.text().to_owned()).filter(|name| !name.is_empty())
}

/// Whether SOPS has encrypted a Compose file; an error if so.
pub(super) fn refuse_encrypted(document: &Node, report: &mut Report) -> bool {
    let is_encrypted = document.get("sops.mac").is_some();
    if is_encrypted {
        let remedy = "decrypt it, and move its confidential values to an encrypted .env or env_file";
        report.error(document.at("sops"), format!("a Compose file cannot be encrypted by SOPS: {remedy}"));
    }
    is_encrypted
}

fn needed_to_select(what: &str) -> String {
    format!(
        "{what} is still encrypted by SOPS: provide its file's key, leave it unencrypted, or name the stack with -p"
    )
}

/// The items of a variable that holds a list.
pub(super) fn list(variables: &Environment, name: &str, separator: &str) -> Vec<String> {
    let items = variables.get(name).into_iter().flat_map(|value| value.split(separator));
    items.map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect()
}

/// The files in merge order. `None` is standard input.
fn select(
    options: &Options,
    variables: &Environment,
    start: &Path,
    files: &Files,
    report: &mut Report,
) -> Result<Vec<Option<PathBuf>>, Problem> {
    let none = |directory: &Path, scope: &str| {
        let message = format!("no compose.yaml or docker-compose.yml in {scope}: name the file with -f");
        Problem::of_file(&directory.display().to_string(), message)
    };
    let separator =
        variables.get("COMPOSE_PATH_SEPARATOR").filter(|text| !text.is_empty()).map_or(":", String::as_str);
    let named = if options.files.is_empty() {
        list(variables, "COMPOSE_FILE", separator)
    } else {
        options.files.clone()
    };
    if named.is_empty() && files.root.is_some() {
        // The file of a directory above belongs to another project.
        let missing = "no compose.yaml or docker-compose.yml in this directory: add one, or correct the path";
        return standard(start, files, report).ok_or_else(|| Problem::of_file(&files.show(start), missing));
    }
    if named.is_empty() {
        let found = start.ancestors().find_map(|directory| standard(directory, files, report));
        return found.ok_or_else(|| none(start, "this directory or above it"));
    }
    let mut paths = Vec::new();
    for name in named {
        let path = join(&files.working_directory, &name);
        if files.is_directory(&path) {
            paths.extend(standard(&path, files, report).ok_or_else(|| none(&path, "this directory"))?);
        } else {
            paths.push((name != "-").then_some(path));
        }
    }
    Ok(paths)
}

/// The Compose file of a directory, and its override file.
fn standard(directory: &Path, files: &Files, report: &mut Report) -> Option<Vec<Option<PathBuf>>> {
    let mut first = |names: [&str; 4]| {
        let mut found =
            names.into_iter().map(|name| directory.join(name)).filter(|path| files.is_candidate(path));
        let path = found.next()?;
        for other in found {
            report.warn(
                &NULL,
                format!("{} is ignored, because {} exists", files.show(&other), files.show(&path)),
            );
        }
        Some(path)
    };
    Some([first(FILES)?].into_iter().chain(first(OVERRIDES)).map(Some).collect())
}

/// `outer`, with defaults from the `named` files or else from the `.env` of `directory`.
pub(super) fn environment(
    files: &Files,
    outer: &Environment,
    named: &[Node],
    directory: &Path,
    report: &mut Report,
) -> Environment {
    with_defaults(outer, read_variables(files, outer, named, directory, report))
}

fn with_defaults(outer: &Environment, defaults: BTreeMap<String, Node>) -> Environment {
    defaults.into_iter().map(|(name, node)| (name, node.text().to_owned())).chain(outer.clone()).collect()
}

fn read_variables(
    files: &Files,
    outer: &Environment,
    named: &[Node],
    directory: &Path,
    report: &mut Report,
) -> BTreeMap<String, Node> {
    let lookup = |name: &str| outer.get(name).cloned();
    let may_name_stack = !files.is_stack_named && !outer.contains_key(PROJECT_NAME);
    let disabled = outer
        .get("COMPOSE_DISABLE_ENV_FILE")
        .is_some_and(|text| text == "1" || scalar::flag(text) == Ok(true));
    let standard =
        Some(directory.join(".env")).filter(|path| named.is_empty() && !disabled && files.is_candidate(path));
    let standard = standard.map(|path| NULL.with(path.display().to_string()));
    let mut values = BTreeMap::new();
    let decrypted_before = report.decrypted.clone();
    for path in named.iter().chain(&standard) {
        // An edit has the variables of such a file, and not the file.
        if files.given.is_edit() && !files.is_candidate(Path::new(path.text())) {
            continue;
        }
        if let Some(source) = files.source(Path::new(path.text()), path, report) {
            let file =
                EnvFile { source: &source, reference: path, raw: false, outer: &lookup, may_name_stack };
            file.read(files, &mut values, report);
        }
    }
    for (name, node) in values.iter().filter(|(_, node)| !files.enabled && !node.is_decrypted()) {
        let is_hidden = outer.get(name).is_some_and(|value| value != node.text());
        if is_hidden && report.sources.entered.contains(name) {
            report.warn(
                node,
                format!("${{{name}}} is taken from the variables, where it differs: change both"),
            );
        }
    }
    // `sops exec-env` sets the same values. Making secrets of them would replace the tasks of an unchanged project.
    report.decrypted.retain(|one| decrypted_before.contains(one) || !outer.contains_key(&one.0));
    // These select the stack and its files, so no command can do without their values.
    for (name, node) in values.iter().filter(|(name, _)| name.starts_with("COMPOSE_")) {
        if sops::is_encrypted(node.text()) && !outer.contains_key(name) {
            report.ciphertext_error(node, &needed_to_select(name));
        }
    }
    values
}
