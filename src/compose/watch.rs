//! The rules of `develop.watch`. They are checked only here, because a mistake in them must not prevent a deployment.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use quorate_jobfile::document::Problems;

use crate::files::{is_url, join};
use crate::report::Report;
use crate::tree::Node;
use crate::{Origin, Project, load};

/// What `compose watch` does when files change.
#[derive(Clone, Debug, Default)]
pub struct WatchRule {
    /// The service's name as written.
    pub service: String,
    /// The absolute path of the watched file or directory.
    pub path: PathBuf,
    /// The absolute path in the containers to which changes are copied, if they are.
    pub target: Option<PathBuf>,
    /// What follows the copy.
    pub action: WatchAction,
    /// Patterns of the paths to leave out, in the syntax of `.dockerignore`.
    pub ignore: Vec<String>,
    /// Patterns of the only paths that count, unless it is empty.
    pub include: Vec<String>,
    /// Whether all files are copied at the start.
    pub initial_sync: bool,
    /// The service's build context and Dockerfile, if they are on this machine.
    pub build: Option<(PathBuf, PathBuf)>,
    /// The paths of the project that the service mounts.
    pub mounted: Vec<PathBuf>,
    /// Where it is declared.
    pub origin: Origin,
}

impl WatchRule {
    /// Whether the containers get this path through a mount.
    #[must_use]
    pub fn is_mounted(&self, path: &Path) -> bool {
        self.mounted.iter().any(|source| path.starts_with(source))
    }
}

/// The part of a rule's action that is not `sync`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum WatchAction {
    /// Nothing more.
    #[default]
    None,
    /// Builds the image, and replaces the containers.
    Rebuild,
    /// Restarts the containers.
    Restart,
    /// Runs a command in each container.
    Exec(WatchCommand),
}

/// The command of `sync+exec`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchCommand {
    /// The program and its arguments.
    pub command: Vec<String>,
    /// Empty for the container's user.
    pub user: String,
    /// Empty for the container's directory.
    pub working_dir: String,
    /// Further variables.
    pub environment: BTreeMap<String, String>,
    /// Whether it gets all capabilities.
    pub privileged: bool,
}

impl Project {
    /// The rules of the selected services.
    ///
    /// # Errors
    /// What is wrong with them, with file and line.
    pub fn watch_rules(&self) -> Result<Vec<WatchRule>, Problems> {
        let Some(input) = &self.input else { return Ok(Vec::new()) };
        let mut report = Report::default();
        let mut rules = Vec::new();
        for name in &input.model.selected {
            let service = input.model.find("services", name);
            let develop = load::checked_develop(service, &input.model.directory, &mut report);
            report.check()?;
            for node in develop.at("watch").items() {
                match rule(name, service, node) {
                    Ok(rule) => rules.push(rule),
                    Err(why) => report.error(node, why),
                }
            }
        }
        report.check().map(|()| rules)
    }
}

fn rule(name: &str, service: &Node, node: &Node) -> Result<WatchRule, String> {
    let path = node.get("path").ok_or("path is missing: name the file or directory to watch")?;
    let written = node.at("action").text();
    let action = match written {
        "sync" => WatchAction::None,
        "restart" | "sync+restart" => WatchAction::Restart,
        "sync+exec" => WatchAction::Exec(command(node.at("exec"))?),
        "rebuild" if service.get("build").is_some() => WatchAction::Rebuild,
        "rebuild" => return Err("the action rebuild needs a service with build".to_owned()),
        _ => {
            return Err(format!(
                "invalid action {written:?}: use sync, sync+restart, sync+exec, restart or rebuild"
            ));
        }
    };
    let target = match node.get("target") {
        _ if !written.starts_with("sync") => None,
        Some(target) => Some(join(Path::new("/"), target.text())),
        None => return Err(format!("target is missing: {written} needs the path in the container")),
    };
    let context = service.get("build.context").map(Node::text).filter(|context| !is_url(context));
    let dockerfile = service.get("build.dockerfile").map_or("Dockerfile", Node::text);
    let binds = service.at("volumes").items().iter().filter(|mount| mount.at("type").text() == "bind");
    let sources = binds.map(|mount| mount.at("source")).filter(|source| source.relative);
    Ok(WatchRule {
        service: name.to_owned(),
        path: path.text().into(),
        target,
        action,
        ignore: node.at("ignore").strings(),
        include: node.at("include").strings(),
        initial_sync: node.at("initial_sync").is(true),
        build: context.map(|context| (context.into(), join(Path::new(context), dockerfile))),
        mounted: sources.map(|source| source.text().into()).collect(),
        origin: node.origin.clone(),
    })
}

fn command(exec: &Node) -> Result<WatchCommand, String> {
    Ok(WatchCommand {
        command: exec.get("command").ok_or("exec.command is missing: sync+exec needs one")?.strings(),
        user: exec.at("user").text().to_owned(),
        working_dir: exec.at("working_dir").text().to_owned(),
        environment: exec.at("environment").pairs(),
        privileged: exec.at("privileged").is(true),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Options, load_text};

    fn project(rules: &str) -> Project {
        let text = format!(
            "name: shop\nservices:\n  base: {{image: a, profiles: [x], develop: {{watch: [{{path: etc, action: restart}}]}}}}\n  \
             web: {{extends: base, profiles: !reset [], develop: {{watch: [{rules}]}}}}"
        );
        let options = Options { working_directory: "/shop".into(), ..Options::default() };
        load_text("compose.yaml", &text, &options).unwrap()
    }

    #[test]
    fn rules_are_merged_and_resolved() {
        let own = "{path: ./src/, action: sync+exec, target: app, include: '*.py', x-initialSync: true, \
                   exec: {command: kill -HUP 1, environment: [A=b]}}";
        let [inherited, own] = <[WatchRule; 2]>::try_from(project(own).watch_rules().unwrap()).unwrap();
        assert_eq!((inherited.action, inherited.target), (WatchAction::Restart, None));
        assert_eq!((own.path, own.target), ("/shop/src".into(), Some("/app".into())));
        assert!(own.initial_sync && own.include == ["*.py"]);
        let WatchAction::Exec(exec) = own.action else { panic!("{:?}", own.action) };
        assert_eq!(exec.command, ["kill", "-HUP", "1"]);
        assert_eq!(exec.environment["A"], "b");
    }

    #[test]
    fn a_bad_rule_is_reported_but_the_project_still_loads() {
        for (rule, why) in [
            ("{action: restart}", "path is missing"),
            ("{path: '', action: restart}", "path is missing"),
            ("{path: a, action: copy}", "invalid action"),
            ("{path: a, action: sync}", "target is missing"),
            ("{path: a, action: rebuild}", "needs a service with build"),
            ("{path: a, action: sync+exec, target: /a}", "exec.command is missing"),
            ("{path: a, action: restart, ignor: b}", "did you mean"),
            ("./src", "expected a mapping"),
        ] {
            let shown = project(rule).watch_rules().unwrap_err().0[0].to_string();
            assert!(shown.contains(why) && shown.contains("compose.yaml:4"), "{rule}: {shown}");
        }
    }
}
