//! The files and variables of a `PlanComposeFile` request, or those that are stored with a revision.

use quorate_compose::{Edit, Given, Options, Project};
use quorate_jobfile::document::{Format, Problems, Source};
use quorate_model::Invalid;
use quorate_wire::{api as pb, status::ApiError};

use super::{check_lengths, optional_namespace};
use crate::request::invalid;

/// The name of the request's variables in messages.
pub(super) const VARIABLES: &str = "<variables>";
const MAX_FILES: usize = 256;
const MAX_PATH_BYTES: usize = 1024;

/// All that a project is loaded from.
#[derive(Clone)]
pub(super) struct Text {
    pub(super) given: Given,
    pub(super) options: Options,
}

impl Text {
    pub(super) fn accept(request: &pb::PlanComposeFileRequest) -> Result<Self, ApiError> {
        let longest_name = request.files.iter().map(|file| file.name.len()).max().unwrap_or(0);
        check_lengths([
            ("file_name", request.file_name.len(), 255),
            ("project_name", request.project_name.len(), 255),
            ("variables", request.variables.len(), 1000),
            ("variables", request.variables.iter().map(String::len).sum(), 1 << 20),
            ("files", request.files.len(), MAX_FILES),
            ("files.name", longest_name, MAX_PATH_BYTES),
            ("files.content", request.files.iter().map(|file| file.content.len()).sum(), 2 << 20),
            ("override_files", request.override_files.len(), 32),
            ("profiles", request.profiles.len(), 100),
            ("profiles", request.profiles.iter().map(String::len).sum(), 16 << 10),
        ])?;
        let refuse = |field: String, reason: &str| Err(invalid(Invalid::new(field, reason)));
        if request.base_revision.is_some_and(|base| base > 0) && request.project_name.is_empty() {
            return refuse("project_name".to_owned(), "is required with base_revision: name the stack");
        }
        let main = if request.file_name.is_empty() { "compose.yaml" } else { &request.file_name };
        let mut given = Given { files: [(main.to_owned(), request.content.clone())].into(), edit: None };
        for (index, file) in request.files.iter().enumerate() {
            let field = format!("files[{index}].name");
            if file.name.is_empty() || file.name.contains(char::is_control) {
                return refuse(field, "must be a path, such as web.env");
            }
            if given.files.insert(file.name.clone(), file.content.clone()).is_some() {
                return refuse(field, "is the name of another file: remove or rename one");
            }
        }
        if let Some(index) = request.override_files.iter().position(|name| !given.files.contains_key(name)) {
            return refuse(format!("override_files[{index}]"), "must be the name of one of the files");
        }
        let options = Options {
            files: [main.to_owned()].into_iter().chain(request.override_files.clone()).collect(),
            project_name: Some(request.project_name.clone()).filter(|name| !name.is_empty()),
            profiles: request.profiles.clone(),
            env_text: Some(variables(request.variables.join("\n").trim_start_matches('\u{feff}'))),
            namespace: optional_namespace(&request.namespace)?,
            ..Options::default()
        };
        Ok(Self { given, options })
    }

    /// The name of the first Compose file.
    pub(super) fn main(&self) -> &str {
        self.options.files.first().map_or("", String::as_str)
    }

    pub(super) fn load(&self) -> Result<Project, Problems> {
        quorate_compose::load_given(&self.given, &self.options)
    }

    /// The text that this one is an edit of. An earlier release stored neither the profiles nor which files it merged, so
    /// those of the edit stand in.
    pub(super) fn before(&self, stored: &pb::StackSources, edit: &Edit) -> Self {
        let lines: Vec<String> =
            stored.variables.iter().map(|(name, value)| format!("{name}={}", quoted(value))).collect();
        let mut options = Options { env_text: Some(variables(&lines.join("\n"))), ..self.options.clone() };
        if stored.compose_files.is_empty() {
            options.files.retain(|name| edit.files.contains_key(name));
        } else {
            options.files.clone_from(&stored.compose_files);
            options.profiles.clone_from(&stored.profiles);
        }
        Self { given: Given { files: edit.files.clone(), edit: Some(edit.clone()) }, options }
    }
}

fn variables(text: &str) -> Source {
    Source { name: VARIABLES.to_owned(), text: text.to_owned(), format: Format::Yaml }
}

/// A value as a `.env` file has it.
fn quoted(value: &str) -> String {
    let escaped = value.replace('\\', r"\\").replace('"', "\\\"").replace('$', r"\$").replace('\r', r"\r");
    format!("\"{escaped}\"")
}
