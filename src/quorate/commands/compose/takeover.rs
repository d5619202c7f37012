//! The part of `compose up` that replaces a project of Docker Compose: finding it, and agreeing on what becomes of it.

mod describe;
mod steps;

use quorate_compose::{Project, Upload};
use quorate_model::files::MAX_BYTES;
use quorate_wire::api::{
    GetStackTakeoverRequest, GetStackTakeoverResponse, OutsideWriter, StackSpec, StackTakeover, TakeoverData,
    TakeoverTreatment as Treatment,
};
use quorate_wire::common::{ComposeContainer, TakeoverPhase as Phase, TakeoverStep as Step};

use super::data_directories::{DataDirectories, is_first_copy};
use super::deployed::{Deployed, Stack};
use super::plan;
use super::up::UpArgs;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::print::{print, say};
use crate::commands::job::warn;
use crate::project_files::data::has_files;
use crate::render::words::printable;

/// A project that the stack is to replace.
pub(super) struct Takeover {
    stack: Stack,
    found: StackTakeover,
}

/// The stack as far as a takeover needs it.
fn spec_of(stack: &Stack, project: Option<&Project>) -> StackSpec {
    let services = project.into_iter().flat_map(|project| &project.services);
    let jobs = services.map(|service| (&service.spec).into()).collect();
    StackSpec { namespace: stack.namespace.clone(), name: stack.name.clone(), jobs, ..StackSpec::default() }
}

async fn ask(
    context: &Context,
    request: GetStackTakeoverRequest,
) -> Result<GetStackTakeoverResponse, Failure> {
    Ok(context.client.get_stack_takeover(request).await?)
}

/// What the nodes have of a stack's project.
pub(super) struct Search {
    pub(super) takeover: Option<Takeover>,
    writers: Vec<OutsideWriter>,
}

impl Search {
    /// Asks the cluster, and first settles what an interrupted command has left behind.
    pub(super) async fn run(
        context: &Context,
        loaded: &Project,
        deployed: &Deployed,
        args: &UpArgs,
    ) -> Result<Self, Failure> {
        if !args.takes_over() {
            return Ok(Self { takeover: None, writers: Vec::new() });
        }
        let is_new = |upload: &&Upload| is_first_copy(loaded, deployed, &upload.source);
        let path_of = |upload: &Upload| upload.path.to_str().map(str::to_owned);
        let spec =
            StackSpec { ignore_compose_project: args.no_take_over, ..spec_of(&Stack::of(loaded), None) };
        let request = GetStackTakeoverRequest {
            spec: Some(spec),
            paths: loaded.uploads.iter().filter(is_new).filter_map(path_of).collect(),
            ..Default::default()
        };
        let mut response = ask(context, request.clone()).await?;
        let adopt = |found| Takeover { stack: Stack::of(loaded), found };
        let left_over =
            response.takeover.clone().map(adopt).and_then(|one| Some((one.due_step(deployed, args)?, one)));
        if let Some((step, takeover)) = left_over {
            if args.dry_run {
                response.takeover = None;
            } else {
                Box::pin(takeover.settle(context, step)).await?;
                response = ask(context, request).await?;
            }
        }
        if !response.silent_nodes.is_empty() && deployed.0.is_empty() && response.takeover.is_none() {
            let nodes = response.silent_nodes.join(", ");
            warn(
                &context.global,
                &format!("{nodes} did not respond, and may have a Docker Compose project of this name"),
            );
        }
        let takeover = response.takeover.filter(|_| !args.no_take_over).map(adopt);
        Ok(Self { takeover, writers: response.writers })
    }

    /// Refuses to send a directory that a container on a node is writing under the same path, as when this is that node.
    pub(super) fn check_writers(
        &self,
        project: &Project,
        is_sent: impl Fn(&Upload) -> bool,
    ) -> Result<(), Failure> {
        let stopped: Vec<&ComposeContainer> = self.takeover.iter().flat_map(Takeover::containers).collect();
        let mut problems = Vec::new();
        for upload in project.uploads.iter().filter(|upload| is_sent(upload) && has_files(&upload.path)) {
            let writes = |writer: &&OutsideWriter| {
                upload.path.as_os_str() == &*writer.path
                    && stopped.iter().all(|own| own.name != writer.container)
            };
            problems.extend(self.writers.iter().find(writes).map(|OutsideWriter { node, path, container }| {
                upload.origin.problem(format!(
                    "container {container} on {node} writes {path}, so a copy could be inconsistent: stop that \
                     container, or take its project over by giving the stack the project's name with -p"
                ))
            }));
        }
        plan::undeployable(project, exit::CONFLICT, problems)
    }
}

impl Takeover {
    fn phase(&self) -> Phase {
        self.found.status.as_ref().map_or(Phase::Unspecified, |status| status.phase())
    }

    fn containers(&self) -> impl Iterator<Item = &ComposeContainer> {
        self.found.project.iter().flat_map(|project| &project.containers)
    }

    fn name(&self) -> String {
        printable(self.found.project.as_ref().map_or("", |project| &project.name))
    }

    /// Whether the project has been stopped for the stack, or is being stopped.
    pub(super) fn has_switched(&self) -> bool {
        matches!(self.phase(), Phase::Switching | Phase::Switched)
    }

    /// The step that must end an earlier attempt before this command can go on.
    fn due_step(&self, deployed: &Deployed, args: &UpArgs) -> Option<Step> {
        match self.phase() {
            Phase::Unspecified | Phase::Finished => None,
            _ if args.no_take_over => Some(Step::Abandon),
            Phase::Reverting => Some(Step::Revert),
            // The stack was removed since, and its volumes have the data.
            Phase::Switched if deployed.0.is_empty() => Some(Step::Finish),
            _ => None,
        }
    }

    /// Has the cluster say what becomes of the project's data, if the stack has the jobs of `project`.
    pub(super) async fn plan(&mut self, context: &Context, project: &Project) -> Result<(), Failure> {
        if self.has_switched() {
            return Ok(());
        }
        let request =
            GetStackTakeoverRequest { spec: Some(spec_of(&self.stack, Some(project))), ..Default::default() };
        let changed = || {
            Failure::new(exit::UNAVAILABLE, format!("node {} no longer reports the project", self.found.node))
        };
        let found = ask(context, request).await.and_then(|response| response.takeover.ok_or_else(changed));
        self.found = found.map_err(|failure| self.untouched(failure))?;
        Ok(())
    }

    /// Adds the paths whose data is the node's alone. Others are copied too, and then also get this machine's files.
    pub(super) fn add_data(&self, project: &Project, data: &mut DataDirectories) {
        for TakeoverData { directory, holds_data, source, treatment, .. } in &self.found.data {
            let Some(upload) = project.uploads.iter().find(|upload| upload.source == *directory) else {
                continue;
            };
            let source = source.clone().unwrap_or_default();
            let is_copied = *treatment == i32::from(Treatment::Copy);
            let can_get_volume =
                is_copied || (*treatment == i32::from(Treatment::Sent) && !source.single_file);
            let is_only_on_node = source.has_content && !has_files(&upload.path);
            let is_large = source.size_bytes > MAX_BYTES || data.all.contains(directory);
            if can_get_volume && (*holds_data || is_only_on_node || is_large) {
                data.take_from_node(directory);
            }
        }
    }

    /// Whether it would stop a container or copy data. Otherwise the stack can start as if the project did not exist.
    fn is_needed(&self) -> bool {
        let has_begun = !matches!(self.phase(), Phase::Unspecified | Phase::Finished);
        let copies = self.found.data.iter().any(|data| data.treatment() == Treatment::Copy);
        has_begun || copies || self.containers().any(|container| container.running)
    }

    /// Drops a takeover that would change only restart policies, unless the user has agreed to everything already.
    pub(super) fn if_needed(self, context: &Context) -> Option<Self> {
        let returning = self.containers().filter(|container| container.restart == "always");
        let returning: Vec<String> = returning.map(|container| printable(&container.name)).collect();
        if self.is_needed() || (context.global.yes && !returning.is_empty()) {
            return Some(self);
        }
        if !returning.is_empty() {
            let warning = format!(
                "Docker on {} starts {} again at its next boot, beside this stack: run docker compose down there",
                self.found.node,
                returning.join(", ")
            );
            warn(&context.global, &warning);
        }
        None
    }

    /// Refuses the flags with which a part of the application would stay down.
    pub(super) fn check_flags(&self, args: &UpArgs) -> Result<(), Failure> {
        if args.services.is_empty() && !args.attach.is_attached() {
            return Ok(());
        }
        let message = format!("node {} has the Docker Compose project {}", self.found.node, self.name());
        Err(Failure::new(exit::USAGE, message)
            .detail("a takeover replaces all its services, and waits until they are healthy")
            .hint("quorate compose up    take it over first")
            .hint("add --no-take-over to start beside it"))
    }

    /// Shows what was found. It goes to standard error if the output is a document.
    pub(super) fn show(&self, context: &Context, data: &DataDirectories) -> Result<(), Failure> {
        let text = describe::plan(&self.found, &data.all);
        if context.json() || context.names_only() {
            say(&text);
            return Ok(());
        }
        print(&text)
    }

    /// What the user is asked, unless the project has been stopped already.
    pub(super) fn question(&self) -> Option<String> {
        let question =
            format!("Take over the Docker Compose project {} on {}?", self.name(), self.found.node);
        (!self.has_switched()).then_some(question)
    }

    /// Adds to a failure that the application is not affected.
    pub(super) fn untouched(&self, failure: Failure) -> Failure {
        if self.has_switched() {
            return failure;
        }
        failure.detail(format!(
            "the Docker Compose project {} on {} was not touched",
            self.name(),
            self.found.node
        ))
    }
}
