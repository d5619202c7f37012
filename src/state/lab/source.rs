//! Drives the source `default/shop` and its stack.

use std::sync::Arc;

use quorate_model::{JobKind, JobSpec};
use quorate_proto::api::{SourceRunState, SourceSettings, StackOrigin};

use super::{Lab, LabError, spec, with_image};
use crate::{
    Command, Receipt, pb,
    source::{self, Action},
    stack::write_of,
};

/// A service of the stack.
pub fn shop_service(name: &str, image: &str) -> Result<JobSpec, LabError> {
    let mut spec = with_image(spec(name, JobKind::Service { replicas: 1 })?, image);
    spec.job_options.stack = "shop".to_owned();
    Ok(spec)
}

impl Lab {
    /// Creates the data key `k` and the source, which has a token.
    pub fn add_source(&mut self, settings: SourceSettings) -> Result<Receipt, LabError> {
        let init = pb::SecretKeyringInit { key_id: "k".into(), ..Default::default() };
        self.done(pb::secret_operation::Action::InitKeyring(init).into())?;
        let keys =
            pb::SourceKeys { key_id: "k".into(), credential_kind: "token".into(), ..Default::default() };
        self.on_source(Action::Create(pb::SourceCreate {
            settings: Some(settings),
            keys: Some(keys),
            paused: false,
            ..Default::default()
        }))
    }

    /// The source's record, or an empty one.
    #[must_use]
    pub fn source(&self) -> pb::SourceRecord {
        self.state.source("default", "shop").cloned().unwrap_or_default()
    }

    /// Applies an action to the source.
    pub fn on_source(&mut self, action: Action) -> Result<Receipt, LabError> {
        self.done(source::command("default", "shop", action))
    }

    /// Begins a run with a token, and returns its origin.
    pub fn begin_run(&mut self, commit: &str) -> Result<Option<StackOrigin>, LabError> {
        let source = self.source();
        let number = source.runs.first().map_or(1, |run| run.number + 1);
        self.on_source(Action::Begin(pb::SourceBegin {
            generation: source.generation,
            number,
            commit: commit.to_owned(),
            node: "n1".to_owned(),
            token_id: number.to_string(),
            ..Default::default()
        }))?;
        Ok(self.origin())
    }

    /// The origin of the run in progress.
    #[must_use]
    pub fn origin(&self) -> Option<StackOrigin> {
        source::running(&self.source()).map(|run| StackOrigin { run_id: run.id })
    }

    /// Ends the run in progress.
    pub fn end_run(&mut self, state: SourceRunState) -> Result<Receipt, LabError> {
        let progress =
            self.origin().map(|origin| pb::SourceProgress { run_id: origin.run_id, ..Default::default() });
        self.on_source(Action::End(pb::SourceEnd {
            progress,
            state: state.into(),
            message: "why".to_owned(),
            ..Default::default()
        }))
    }

    /// Writes one job of the stack, as a rollback unless `restores` is 0.
    pub fn apply_shop(
        &mut self,
        spec: JobSpec,
        origin: Option<StackOrigin>,
        restores: u32,
    ) -> Result<Receipt, LabError> {
        let change = pb::StackApply {
            namespace: "default".to_owned(),
            stack: "shop".to_owned(),
            writes: Vec::from_iter(write_of(&Command::ApplyJob { spec: Arc::new(spec), expect: None }, None)),
            origin,
            restores,
            ..Default::default()
        };
        self.done(pb::stack_operation::Action::Apply(change).into())
    }

    /// A whole run that succeeds.
    pub fn deploy_commit(&mut self, commit: &str, spec: JobSpec) -> Result<Receipt, LabError> {
        let origin = self.begin_run(commit)?;
        self.apply_shop(spec, origin, 0)?;
        self.end_run(SourceRunState::Succeeded)
    }
}
