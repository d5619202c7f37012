//! Puts the scheduler's verdicts on one task into words.

use quorate_model::{NodeId, Task};
use quorate_scheduler::{Score, Term, Verdict, assess};
use quorate_state::State;

/// How many feasible nodes, and how many excluded ones, a report lists.
const MAX_LISTED: usize = 10;

/// Why a task is where it is.
#[derive(Debug, Clone, PartialEq)]
pub struct TaskReport {
    /// The conclusion, as a sentence without its subject.
    pub summary: String,
    /// The number of nodes.
    pub evaluated: u32,
    /// How many of them pass every filter.
    pub feasible: u32,
    /// Some of the nodes, best first. Always includes the task's own.
    pub nodes: Vec<NodeReport>,
}

/// One node of a [`TaskReport`].
#[derive(Debug, Clone, PartialEq)]
pub struct NodeReport {
    /// The node.
    pub node: NodeId,
    /// Its position among the feasible nodes, from 1.
    pub rank: Option<u32>,
    /// The filter that excludes it, or how it compares with the task's node.
    pub reason: String,
    /// Empty if it is excluded.
    pub scores: Vec<Term>,
}

/// Ranks the nodes for a task as if it were placed now. With `only`, lists just that node and the task's own.
#[must_use]
pub fn explain_task(view: &State, task: &Task, only: Option<NodeId>) -> TaskReport {
    let verdicts = assess(view, task);
    let feasible = verdicts.partition_point(|verdict| verdict.outcome.is_ok());
    let own = verdicts[..feasible].iter().position(|verdict| Some(verdict.node) == task.node);
    let base = own.unwrap_or(0);
    let listed = |(at, verdict): &(usize, &Verdict)| {
        let early = at.checked_sub(feasible).unwrap_or(*at) < MAX_LISTED;
        Some(verdict.node) == task.node || only.map_or(early, |node| node == verdict.node)
    };
    let report = |(at, verdict): (usize, &Verdict)| {
        let reason = match (&verdict.outcome, &verdicts[base].outcome) {
            (Err(why), _) => why.detail.clone(),
            (Ok(score), Ok(other)) if at != base => {
                compare(score, other, name(view, verdicts[base].node), at < base)
            }
            (Ok(_), _) if own.is_some() => "the task's node".to_owned(),
            (Ok(_), _) => "the best node".to_owned(),
        };
        let scores = verdict.outcome.as_ref().map(|score| score.terms.clone()).unwrap_or_default();
        NodeReport { node: verdict.node, rank: (at < feasible).then_some(at as u32 + 1), reason, scores }
    };
    TaskReport {
        summary: summary(view, task, &verdicts, feasible),
        evaluated: verdicts.len() as u32,
        feasible: feasible as u32,
        nodes: verdicts.iter().enumerate().filter(listed).map(report).collect(),
    }
}

/// Why a pending task has no node.
#[must_use]
pub fn pending_reason(view: &State, task: &Task) -> String {
    let preparation = || crate::preparation::status(view, task).map(|(text, _)| text);
    let explanation = || task.explanation.as_ref().map(ToString::to_string);
    let known = view.waiting_reason(task).or_else(preparation).or_else(explanation);
    let backs_off = task.not_before > view.now();
    let wait = if backs_off {
        "waiting for the reschedule delay after a failure"
    } else {
        "waiting for the scheduler"
    };
    known.unwrap_or_else(|| wait.to_owned())
}

fn name(view: &State, node: NodeId) -> &str {
    view.node(node).map_or("a removed node", |node| node.name.as_str())
}

fn summary(view: &State, task: &Task, verdicts: &[Verdict], feasible: usize) -> String {
    if !task.is_live() {
        let place = task.node.map(|node| format!(" on {}", name(view, node))).unwrap_or_default();
        let what = if task.status.state.is_terminal() { "has ended" } else { "is stopping" };
        return format!("{what}{place}; the ranking is for another task like it");
    }
    let Some((at, own)) = verdicts.iter().enumerate().find(|(_, verdict)| Some(verdict.node) == task.node)
    else {
        return format!("is pending: {}", pending_reason(view, task));
    };
    let node = name(view, own.node);
    let best = name(view, verdicts[0].node);
    let global = view.spec_of(task).is_some_and(|spec| spec.kind.is_global());
    let pinned =
        view.spec_of(task).is_some_and(|spec| spec.stays_on_node()) || view.has_undeclared_data(task);
    match (&own.outcome, &verdicts[0].outcome) {
        (Err(why), _) => format!("is on {node}, but would not be placed there now: {}", why.detail),
        _ if global => format!("is on {node}, because a global job has one task for each node"),
        _ if pinned => format!("is on {node}, and stays there with its volume"),
        _ if feasible == 1 => format!("is on {node}, the only node that fits"),
        _ if at == 0 => format!("is on {node}, the best of {feasible} nodes that fit"),
        (Ok(score), Ok(first)) if score == first => {
            format!("is on {node}, tied for the best of {feasible} nodes that fit")
        }
        _ => format!(
            "is on {node}, ranked {} of {feasible} nodes that fit; a new task would now go to {best}",
            at + 1
        ),
    }
}

fn is_points(term: &Term) -> bool {
    matches!(term.name, "affinity" | "job-affinity" | "weighted-spread")
}

/// Names the term that decides between a node and the node `other`. Points decide by their sum.
fn compare(score: &Score, base: &Score, other: &str, better: bool) -> String {
    let points =
        |score: &Score| score.terms.iter().filter(|term| is_points(term)).map(|term| term.value).sum::<f64>();
    let lead = points(score) - points(base);
    let decides = |(own, theirs): &(&Term, &Term)| {
        if is_points(own) {
            lead.abs() > 1e-9 && (own.value - theirs.value) * lead > 0.0
        } else {
            own.value != theirs.value
        }
    };
    let Some((own, theirs)) = score.terms.iter().zip(&base.terms).find(decides) else {
        return format!("tied with {other}; the node that joined first wins");
    };
    let contrast = match own.name {
        _ if is_points(own) => format!("{lead:+.1} points against {other}"),
        "history" => format!("{other}: {}", theirs.detail),
        "load" => format!("{other}: {:.1}%", theirs.value),
        _ => format!("{other}: {}", theirs.value),
    };
    format!("{}: {} ({contrast})", if better { "better" } else { "worse" }, own.detail)
}
