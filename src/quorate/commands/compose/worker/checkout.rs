//! Loads the Compose project of a commit.

use std::path::{Path, PathBuf};

use quorate_compose::{AccessLog, AgeIdentity, Options, Project};
use quorate_jobfile::document::{Problem, Problems};
use quorate_wire::agent::{SourceDeployment, SourceWork};

use super::unfetched::Uses;
use crate::cli::context::name;
use crate::cli::exit;
use crate::cli::failure::Failure;

/// The project has the source's name and namespace, and sees no variable or file of the node.
pub(super) fn load(work: &SourceWork, deployment: &SourceDeployment) -> Result<Project, Failure> {
    let (loaded, uses) = load_with_uses(work, deployment)?;
    // This comes first, because it explains a file that seems to be missing.
    uses.check(work)?;
    loaded
}

/// The submodules that the agent must fetch before the project can be deployed. [`load`] reports what fails here.
pub(super) fn wanted_submodules<'a>(work: &'a SourceWork, deployment: &SourceDeployment) -> Vec<&'a str> {
    if work.missing_submodules.is_empty() {
        return Vec::new();
    }
    let uses = load_with_uses(work, deployment).ok().filter(|(_, uses)| uses.check(work).is_ok());
    uses.map(|(_, uses)| uses.wanted(work)).unwrap_or_default()
}

fn load_with_uses(
    work: &SourceWork,
    deployment: &SourceDeployment,
) -> Result<(Result<Project, Failure>, Uses), Failure> {
    let root = Path::new(&work.checkout)
        .canonicalize()
        .map_err(|error| Failure::new(exit::ERROR, format!("cannot read the checkout: {error}")).local())?;
    let log = AccessLog::default();
    let loaded = read(work, deployment, root.clone(), log.clone());
    let uses = Uses::of(root, log, loaded.as_ref().ok());
    Ok((loaded, uses))
}

fn read(
    work: &SourceWork,
    deployment: &SourceDeployment,
    root: PathBuf,
    access_log: AccessLog,
) -> Result<Project, Failure> {
    let path = root.join(&deployment.path);
    // The project may be in a submodule.
    access_log.follow(&root, &path);
    let resolved = path.canonicalize().ok();
    let Some(working_directory) = resolved.filter(|path| path.starts_with(&root) && path.is_dir()) else {
        let path = &deployment.path;
        let message =
            format!("{path} is not a directory inside the repository: add it, or correct the source's path");
        return Err(Failure::new(exit::INVALID, message));
    };
    let identities = format!("{}\n{}", deployment.age_identity, deployment.other_age_identities);
    let options = Options {
        files: deployment.files.clone(),
        profiles: deployment.profiles.clone(),
        project_name: Some(work.name.clone()),
        namespace: Some(name("namespace", &work.namespace)?),
        env_files: deployment.env_files.clone(),
        environment: deployment.variables.clone(),
        working_directory,
        root: Some(root),
        access_log,
        // The stack may have what Git ignores.
        defer_missing_paths: true,
        age_identity: Some(AgeIdentity::new(identities.trim_end())),
        ..Options::default()
    };
    let project = quorate_compose::load(&options)?;
    if project.services.is_empty() {
        let file = project.sources().and_then(|sources| sources.files.first().map(|file| file.name.clone()));
        let message = "no service is enabled: add one, or enable a profile in the source";
        return Err(Problems::from(Problem::of_file(&file.unwrap_or_default(), message)).into());
    }
    Ok(project)
}

/// The path from the repository's root, for a name that is absolute or starts at the project's directory.
pub(super) fn repository_path(work: &SourceWork, deployment: &SourceDeployment, file: &str) -> String {
    let path = Path::new(&work.checkout).join(&deployment.path).join(file);
    let relative = path.strip_prefix(&work.checkout).unwrap_or(&path).display().to_string();
    if relative.is_empty() { ".".to_owned() } else { relative }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repository_cannot_choose_its_stack_or_read_the_nodes_variables() {
        let checkout = tempfile::tempdir().unwrap();
        let file = "name: bank\nservices: {web: {image: 'web:${PATH:-unset}'}}";
        std::fs::write(checkout.path().join("compose.yaml"), file).unwrap();
        std::fs::write(checkout.path().join(".env"), "COMPOSE_PROJECT_NAME=bank").unwrap();
        let work = SourceWork {
            namespace: "team".into(),
            name: "shop".into(),
            checkout: checkout.path().display().to_string(),
            ..SourceWork::default()
        };
        let project = load(&work, &SourceDeployment::default()).unwrap();
        let spec = &project.services[0].spec;
        assert_eq!((spec.namespace.as_str(), spec.name.as_str()), ("team", "shop-web"));
        assert_eq!(spec.containers.values().next().unwrap().image.as_deref(), Some("web:unset"));

        let foreign = format!("{file}\nx-quorate: {{namespace: bank}}");
        std::fs::write(checkout.path().join("compose.yaml"), foreign).unwrap();
        let refusal = load(&work, &SourceDeployment::default()).map(drop).unwrap_err().summary();
        assert!(refusal.contains("x-quorate.namespace"), "{refusal}");
    }
}
