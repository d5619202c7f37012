//! `PlanStack`.

use quorate_base::time::Timestamp;
use quorate_state::State;
use quorate_wire::{
    api::{self as pb, StackAction},
    status::ApiError,
};

use super::{draft::Step, input::Stack, prepare::Writes, survey};
use crate::api::{JobApi, common::apply_to, jobs::plan};

impl JobApi {
    pub(super) async fn plan_whole(
        &self,
        request: pb::PlanStackRequest,
    ) -> Result<pb::PlanStackResponse, ApiError> {
        let stack =
            Stack { is_restore: request.for_restore, ..Stack::accept(request.spec, &Default::default())? };
        let view = self.core.view(request.read.as_ref()).await?;
        self.preview(stack, view).await
    }

    pub(super) async fn preview(&self, stack: Stack, view: State) -> Result<pb::PlanStackResponse, ApiError> {
        let meta = Some(self.core.meta(&view));
        let now = self.core.clock.now();
        let capabilities = survey::common_capabilities(&view);
        let mut prepared = self.prepare(stack, view, &[StackAction::Update]).await?;
        let Writes { steps, is_needed, after, .. } = prepared.writes(now)?;
        let survival = Box::pin(self.forecast(&prepared, after)).await?;
        let changes = if steps.iter().any(Step::writes) {
            let place = move |view: &State| with_placement(view.clone(), steps, now);
            self.core.plans.compute(&prepared.view, Some(&prepared.stack.namespace), place).await??
        } else {
            Step::changes(steps)
        };
        Ok(pb::PlanStackResponse { meta, changes, capabilities, needs_apply: is_needed, survival })
    }
}

/// Simulates the rollouts one after another, so that each job sees the capacity that the earlier ones leave.
fn with_placement(
    mut state: State,
    mut steps: Vec<Step>,
    now: Timestamp,
) -> Result<Vec<pb::StackChange>, ApiError> {
    let view = state.clone();
    let mut diff_bytes = pb::MAX_ITEMS_BYTES / 2;
    for step in steps.iter_mut().filter(|step| step.writes()) {
        for command in step.commands.drain(..) {
            apply_to(&mut state, now, command)?;
        }
        if let Some(spec) = &step.spec {
            let outcome = quorate_orchestrator::dry_run(&state, spec.clone(), now)?;
            let mut plan = plan::response(&view, spec, &outcome)?;
            // The diffs of all jobs share one message.
            pb::fit_diff(&mut plan.diff, diff_bytes);
            diff_bytes = diff_bytes.saturating_sub(plan.diff.iter().map(prost::Message::encoded_len).sum());
            step.change.plan = Some(plan);
            state = outcome.state;
        }
    }
    Ok(Step::changes(steps))
}
