//! Placement explanations, outage plans and rebalances.

use quorate_wire::api::{NodeVerdict, PlanOutageResponse, Rebalance, RebalanceStatus, TaskMove};

use super::style::Tint;
use super::table::{Align, Cell, Column, Keep, column};
use super::words::{ago, job_name, printable, task_count, word};

pub(crate) const VERDICTS: &[Column<NodeVerdict>] = &[
    column("node", "NODE", Align::Left, Keep::Always, |one, _| one.node.as_str().into()),
    column("rank", "RANK", Align::Left, Keep::Always, |one, _| match one.rank {
        0 => Cell::from("excluded").tint(Tint::Bad),
        rank => Cell::number(rank),
    }),
    column("reason", "REASON", Align::Left, Keep::Always, |one, _| one.reason.as_str().into()),
    column("scores", "SCORES", Align::Left, Keep::Wide, |one, _| {
        one.scores.iter().map(|score| score.detail.as_str()).collect::<Vec<_>>().join("; ").into()
    }),
];

pub(crate) const MOVES: &[Column<TaskMove>] = &[
    column("task", "TASK", Align::Left, Keep::Always, |one, _| slot(one).into()),
    column("from", "FROM", Align::Left, Keep::Always, |one, _| one.from_node.as_str().into()),
    column("to", "TO", Align::Left, Keep::Always, |one, _| match one.to_node.as_str() {
        "" => Cell::from("nowhere").tint(Tint::Bad),
        node => node.into(),
    }),
    column("reason", "REASON", Align::Left, Keep::Always, |one, _| one.detail.as_str().into()),
];

pub(crate) const REBALANCES: &[Column<Rebalance>] = &[
    column("job", "JOB", Align::Left, Keep::Always, |one, _| job(one).into()),
    column("status", "STATUS", Align::Left, Keep::Always, |one, _| {
        Cell::from(status(one)).tint(if one.status() == RebalanceStatus::Failed {
            Tint::Bad
        } else {
            Tint::None
        })
    }),
    column("moved", "MOVED", Align::Right, Keep::Always, |one, _| Cell::number(one.moved)),
    column("by", "BY", Align::Left, Keep::Until(2), |one, _| match one.author.as_str() {
        "" => "(automatic)".into(),
        author => author.into(),
    }),
    column("updated", "UPDATED", Align::Left, Keep::Until(1), |one, now| ago(one.update_time.as_ref(), now)),
    column("detail", "DETAIL", Align::Left, Keep::Always, |one, _| {
        one.moves.first().map_or_else(|| one.reason.clone(), move_line).into()
    }),
];

/// `web[3]`
pub(crate) fn slot(one: &TaskMove) -> String {
    format!("{}[{}]", job_name(&one.namespace, &one.job), one.slot)
}

pub(crate) fn job(one: &Rebalance) -> String {
    job_name(&one.namespace, &one.job)
}

fn status(one: &Rebalance) -> String {
    word(one.status().as_str_name(), "REBALANCE_STATUS")
}

fn move_line(one: &TaskMove) -> String {
    format!("{} from {} to {}: {}", slot(one), one.from_node, one.to_node, one.detail)
}

/// One line for each move in progress, or for what has stopped the rebalance.
pub(crate) fn progress(one: &Rebalance) -> Vec<String> {
    match one.reason.as_str() {
        "" => one.moves.iter().map(move_line).collect(),
        reason => vec![format!("{}: {}", job(one), printable(reason))],
    }
}

/// The conclusion of an outage plan.
pub(crate) fn outage(plan: &PlanOutageResponse) -> String {
    let [moved, unplaced] = [plan.moved, plan.unplaced].map(|count| task_count(count as usize));
    let nodes = quorate_model::explain::abbreviate(&plan.nodes);
    let mut lines = vec![if plan.fits {
        format!("Everything fits without {nodes}: {moved} would move.")
    } else {
        format!("Not everything fits without {nodes}: {unplaced} would not run, and {moved} would move.")
    }];
    if plan.quorum_lost {
        let lost = plan.voters_lost;
        let all = plan.voters;
        lines.push(format!(
            "Quorum would be lost ({lost} of {all} voters down). No task is replaced until it is restored."
        ));
    }
    if plan.already_pending > 0 {
        lines.push(format!("Not counted: {} already pending.", task_count(plan.already_pending as usize)));
    }
    lines.join("\n")
}
