//! Commands on the source of the stack `shop`, and the writes of its runs.

use quorate_proto::{
    agent::SourceResult,
    api::{SourceRunState, SourceSettings, StackOrigin},
};
use quorate_state::{
    Command, pb,
    source::{Action, command, running},
};

use super::Generator;

/// One in so many seeds creates the source, so that most scripts have none.
const CREATION_ODDS: u64 = 1_009;
/// One in so many acts on it once it exists.
const STEP_ODDS: u64 = 7;

impl Generator<'_> {
    /// A command on the source, for some seeds.
    pub(super) fn source_command(&mut self, seed: u64) -> Option<Command> {
        let state = self.state;
        let key_id = state.keyring()?.key_id.clone();
        let settings = Some(SourceSettings::default());
        let Some(source) = state.source("default", "shop") else {
            let keys = Some(pb::SourceKeys { key_id, ..Default::default() });
            let create =
                Action::Create(pb::SourceCreate { settings, keys, paused: false, ..Default::default() });
            return seed.is_multiple_of(CREATION_ODDS).then(|| command("default", "shop", create));
        };
        if !seed.is_multiple_of(STEP_ODDS) {
            return None;
        }
        let generation = source.generation;
        let run_id = running(source).map_or(0, |run| run.id);
        let log_offset = self.rng.below(12);
        let progress =
            pb::SourceProgress { run_id, log: "línea\n".into(), log_offset, ..Default::default() };
        let action = match self.rng.below(32) {
            0 => Action::Update(pb::SourceUpdate { settings, ..Default::default() }),
            1 => Action::Sync(pb::SourceSync {}),
            2 => Action::Pause(pb::SourcePause {}),
            3..=5 => Action::Resume(pb::SourceResume {}),
            6 => Action::Delete(pb::SourceDelete {}),
            7 => Action::Prompt(pb::SourcePrompt {}),
            8 => Action::Problem(pb::SourceProblem { generation, message: self.text(&["", "refused"]) }),
            9..=13 => Action::Begin(pb::SourceBegin {
                generation,
                number: source.runs.first().map_or(1, |run| run.number + 1),
                commit: self.text(&["a", "b"]),
                token_id: self.text(&["", "run-a", "run-b"]),
                ..Default::default()
            }),
            14..=15 => Action::Progress(progress),
            16..=21 => Action::End(self.end_of_run(progress)),
            22..=25 => {
                Action::Approve(pb::SourceApprove { run: source.runs.first().map_or(0, |run| run.number) })
            }
            26 => Action::Refusal(pb::SourceRefusal {}),
            _ => return Some(self.stack_of_run(run_id)),
        };
        Some(command("default", "shop", action))
    }

    fn end_of_run(&mut self, progress: pb::SourceProgress) -> pb::SourceEnd {
        let waits = self.rng.chance(0.4);
        let result = SourceResult {
            is_in_effect: self.rng.chance(0.5),
            untouched_jobs: vec![self.text(&["web", "db"])],
            approval: waits.then(Default::default),
            is_retryable: self.rng.chance(0.5),
            ..Default::default()
        };
        let state =
            if waits { SourceRunState::AwaitingApproval.into() } else { self.enum_value::<SourceRunState>() };
        let result = (waits || self.rng.chance(0.5)).then_some(result);
        pb::SourceEnd { progress: Some(progress), state, message: "why".into(), result }
    }

    fn stack_of_run(&mut self, run_id: u64) -> Command {
        let mut action = self.stack();
        if let pb::stack_operation::Action::Apply(change) = &mut action {
            change.origin = self.rng.chance(0.8).then_some(StackOrigin { run_id });
            change.restores = self.one_of(&[0, 0, 1]);
        }
        action.into()
    }
}
