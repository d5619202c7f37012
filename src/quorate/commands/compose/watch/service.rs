//! Carries out the rules of one service.

use std::collections::BTreeSet;
use std::mem::take;

use quorate_compose::{WatchAction, WatchRule};
use quorate_jobfile::document::Problems;
use quorate_wire::api::{JobStatus, TaskState};
use tokio::sync::Mutex;

use super::journal::Journal;
use super::patterns::Filter;
use super::replica::{Mapping, Replica};
use super::tree::Tree;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::print::say;
use crate::cli::wait::display::succeeded;
use crate::cli::watch::redraw::note;
use crate::commands::compose::deployed::Stack;
use crate::commands::compose::up::{self, UpArgs};
use crate::commands::compose::{containers, lifecycle};
use crate::images::engine::{self, LocalImage};
use crate::render::stack::container::{Container, State};
use crate::transfer::warn;

struct Watched {
    rule: WatchRule,
    tree: Tree,
    journal: Journal,
}

/// What the changes require besides copies.
#[derive(Default)]
struct Due {
    redeploy: bool,
    restart: bool,
    /// Whether a file has changed since the last deployment, which may thus repair a crashed container.
    has_edits: bool,
}

pub(super) struct WatchedService<'a> {
    context: &'a Context,
    stack: &'a Stack,
    name: String,
    rules: Vec<Watched>,
    /// The `up` that deploys only this service again.
    up: UpArgs,
    /// The tag whose earlier image is removed after a build.
    pruned_tag: Option<String>,
    due: Due,
    /// The errors since the last change, each of which is shown once.
    reported: BTreeSet<String>,
}

impl<'a> WatchedService<'a> {
    /// Takes the first listings. `rules` are those of one service.
    pub(super) fn new(
        context: &'a Context,
        stack: &'a Stack,
        name: &str,
        rules: &[WatchRule],
        up: &UpArgs,
        pruned_tag: Option<String>,
    ) -> Result<Self, Failure> {
        let up = UpArgs {
            services: vec![name.to_owned()],
            project: up.project.clone(),
            scale: up.scale.iter().filter(|(service, _)| service == name).cloned().collect(),
            pull: up.pull,
            detach: true,
            no_deps: true,
            force_recreate: true,
            skips_survival: true,
            ..UpArgs::default()
        };
        let rules = rules.iter().map(|rule| Watched::new(context, rule)).collect::<Result<_, _>>()?;
        Ok(Self {
            context,
            stack,
            name: name.to_owned(),
            rules,
            up,
            pruned_tag,
            due: Due::default(),
            reported: BTreeSet::new(),
        })
    }

    /// Looks for changes, and returns whether there are new ones.
    pub(super) fn scan(&mut self) -> bool {
        let mut has_changed = false;
        for Watched { rule, tree, journal } in &mut self.rules {
            for (path, change) in tree.scan(&|text| warn(self.context, text)) {
                has_changed = true;
                // The containers mount a copy, which only a deployment updates.
                if rule.is_mounted(&path) || rule.action == WatchAction::Rebuild {
                    self.due.redeploy = true;
                } else if rule.target.is_some() {
                    journal.record(path, change);
                } else {
                    self.due.restart = true;
                }
            }
        }
        if has_changed {
            self.due.has_edits = true;
            self.reported.clear();
        }
        has_changed
    }

    /// Does what is due. A failure is shown and ends nothing, because the next edit may fix it.
    pub(super) async fn reconcile(&mut self, deploying: &Mutex<()>) {
        let has_work =
            self.due.redeploy || self.due.restart || self.rules.iter().any(|one| !one.journal.is_empty());
        if has_work {
            let outcome = Box::pin(self.catch_up(deploying)).await;
            self.report(outcome);
        }
    }

    async fn catch_up(&mut self, deploying: &Mutex<()>) -> Result<(), Failure> {
        // While this fails, everything stays due. An action that was tried is not repeated before the next edit.
        let mut containers = self.containers().await?;
        if take(&mut self.due.redeploy) {
            // Concurrent builds would miss each other's cache, and mix their progress.
            let _turn = deploying.lock().await;
            Box::pin(self.redeploy()).await?;
            containers = self.containers().await?;
        }
        self.sync(&containers).await;
        if take(&mut self.due.restart) {
            Box::pin(lifecycle::restart_services(self.context, self.stack, vec![self.name.clone()])).await?;
        }
        Ok(())
    }

    /// Fails if somebody has removed, stopped or paused the service, which saving a file must not undo.
    async fn containers(&self) -> Result<Vec<Container>, Failure> {
        let services = self.stack.services(self.context, std::slice::from_ref(&self.name)).await?;
        let containers = containers::of_services(self.context, &services).await?;
        let is_stopped =
            services.iter().any(|one| matches!(one.job.status(), JobStatus::Stopped | JobStatus::Purging));
        let is_suspended =
            |one: &Container| one.state() == State::Paused || one.task.state() == TaskState::Shutdown;
        if is_stopped || (!containers.is_empty() && containers.iter().all(is_suspended)) {
            let message =
                format!("service {} is stopped or paused, so changes wait until it runs", self.name);
            return Err(Failure::new(exit::CONFLICT, message));
        }
        Ok(containers)
    }

    fn report(&mut self, outcome: Result<(), Failure>) {
        if let Err(failure) = outcome
            && !failure.quiet
            && self.reported.insert(failure.message().to_owned())
        {
            say(&failure.to_text(self.context.global.style()));
            note(self.context, &format!("still watching {}", self.name));
        }
    }

    async fn redeploy(&mut self) -> Result<(), Failure> {
        note(self.context, &format!("deploying {} again", self.name));
        self.due.has_edits = false;
        let earlier = match &self.pruned_tag {
            Some(tag) => LocalImage::inspect(tag).await.ok().and_then(Result::ok),
            None => None,
        };
        Box::pin(up::run(self.context, self.up.clone())).await?;
        self.due.restart = false;
        for Watched { rule, journal, .. } in &mut self.rules {
            if rule.build.is_some() && !rule.initial_sync {
                journal.forget_delivered();
            }
        }
        if let Some(image) = earlier {
            engine::remove_if_dangling(&image.id).await;
        }
        Ok(())
    }

    async fn sync(&mut self, containers: &[Container]) {
        for container in containers {
            let is_behind =
                self.rules.iter().any(|watched| !watched.journal.lacking(&container.task.id).is_empty());
            let has_crashed =
                container.state() == State::Restarting || container.task.state() == TaskState::Failed;
            if is_behind && container.state() == State::Running {
                let synced = Box::pin(self.sync_replica(container)).await;
                self.report(synced);
            } else if is_behind && has_crashed {
                // Only a running container takes files, so the fix for a crash needs a new one.
                self.due.redeploy |= self.due.has_edits;
            }
        }
    }

    async fn sync_replica(&mut self, container: &Container) -> Result<(), Failure> {
        let replica = Replica { context: self.context, container };
        let mut commands = Vec::new();
        let mut outcome = Ok(());
        for Watched { rule, journal, .. } in &mut self.rules {
            let changes = journal.lacking(&container.task.id);
            let Some(target) = rule.target.as_deref().filter(|_| !changes.is_empty()) else { continue };
            if let Err(failure) = Box::pin(replica.sync(Mapping { root: &rule.path, target }, &changes)).await
            {
                outcome = outcome
                    .and(Err(failure.detail(format!("{} lacks the latest changes", container.name()))));
                continue;
            }
            journal.confirm(&container.task.id);
            let noun = if changes.len() == 1 { "change" } else { "changes" };
            succeeded(self.context, &format!("synced {} {noun} to {}", changes.len(), container.name()));
            match &rule.action {
                WatchAction::Restart => self.due.restart = true,
                WatchAction::Exec(command) => commands.push(command.clone()),
                WatchAction::None | WatchAction::Rebuild => {}
            }
        }
        // A command may need the files of the other rules too.
        for command in commands {
            outcome = outcome.and(Box::pin(replica.run(&command)).await);
        }
        outcome
    }
}

impl Watched {
    fn new(context: &Context, rule: &WatchRule) -> Result<Self, Failure> {
        let filter = Filter::of(rule).map_err(|why| Problems::from(rule.origin.problem(why)))?;
        let mut tree = Tree::new(rule.path.clone(), filter);
        let existing = tree.scan(&|text| warn(context, text));
        if !rule.path.exists() {
            warn(context, &format!("{} does not exist yet", rule.path.display()));
        }
        let mut journal = Journal::default();
        if rule.initial_sync && rule.target.is_some() {
            let unmounted = existing.into_iter().filter(|(path, _)| !rule.is_mounted(path));
            unmounted.for_each(|(path, change)| journal.record(path, change));
        }
        Ok(Self { rule: rule.clone(), tree, journal })
    }
}
