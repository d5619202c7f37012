//! The verdict on each node for one task, from the filters and scores that place it.

use quorate_model::{NodeId, Reason, Strategy, Task};
use quorate_state::State;

use crate::{
    claims::Claims,
    explain,
    group::{Affinity, CUT_OFF_RANK, Group, Need, UNPREPARED_RANK},
    ledger::{FULL, Ledger},
    place::Placer,
    score::{self, POINT, Preference, Rank},
    spread::{self, Level},
};

/// Whether a node fits a task, and how well.
#[derive(Debug, Clone, PartialEq)]
pub struct Verdict {
    /// The node.
    pub node: NodeId,
    /// Its score, or the first filter that it fails.
    pub outcome: Result<Score, Reason>,
}

/// What ranks a node that fits.
#[derive(Debug, Clone, PartialEq)]
pub struct Score {
    /// In order of precedence, except that the three kinds of points are added up. All nodes have the same terms.
    pub terms: Vec<Term>,
}

/// One criterion of a [`Score`].
#[derive(Debug, Clone, PartialEq)]
pub struct Term {
    /// `history`, `spread`, `affinity`, `job-affinity`, `weighted-spread`, `job-tasks`, `load` or `tasks`.
    pub name: &'static str,
    /// A rank, a number of tasks, points, or for `load` a percentage.
    pub value: f64,
    /// The same in words.
    pub detail: String,
}

/// Judges every node for `task` as if it were pending. The nodes that fit come first, in the scheduler's order.
#[must_use]
pub fn assess(view: &State, task: &Task) -> Vec<Verdict> {
    let Some(spec) = view.placement_spec(task) else { return Vec::new() };
    let affinity = Affinity::of(view, task);
    let group = Group { job: task.job, spec, priority: spec.priority, affinity, tasks: vec![task.id] };
    let state = view.with_task_on(task, None);
    let mut ledger = Ledger::new(&state);
    let mut claims = Claims::new(&state);
    claims.hold_nominated(&mut ledger, view.nominees().map(|other| other.id));
    claims.hold(&mut ledger, &view.claimants().map(|other| other.id).collect::<Vec<_>>());
    claims.release(&mut ledger, &group.tasks);
    let need = Need::of(&state, &ledger, &group);
    verdicts(&mut ledger, &group, &need)
}

fn verdicts(ledger: &mut Ledger<'_>, group: &Group<'_>, need: &Need) -> Vec<Verdict> {
    let placer = Placer::new(ledger, group, need);
    let preferences = score::preferences(ledger, group);
    let mut ranks: Vec<Rank> =
        placer.fitting(ledger).into_iter().map(|key| spread::rank(&placer.levels, key)).collect();
    ranks.sort_unstable();
    let mut verdicts = Vec::new();
    let mut fits = vec![false; ledger.nodes.len()];
    for rank in ranks {
        let at = rank.rest.position();
        let mut terms = Vec::from_iter(history(&group.affinity, rank, placer.scores.minds_cut_off));
        let spreads =
            |weighted: bool| placer.levels.iter().filter(move |one| one.rule.weight.is_some() == weighted);
        terms.extend(spreads(false).map(|level| spread_term(ledger, level, at)));
        terms.extend(preferences.iter().map(|preference| preference_term(preference, at)));
        terms.extend(spreads(true).map(|level| spread_term(ledger, level, at)));
        terms.extend(strategy_terms(ledger, &placer, need, at as usize));
        let score = Score { terms };
        verdicts.push(Verdict { node: ledger.nodes[at as usize].id, outcome: Ok(score) });
        fits[at as usize] = true;
    }
    for (at, _) in (0_u32..).zip(fits).filter(|(_, fits)| !fits) {
        let reason = explain::reasons(ledger, need, &placer.rules, at..at + 1).pop();
        verdicts.extend(reason.map(|why| Verdict { node: ledger.nodes[at as usize].id, outcome: Err(why) }));
    }
    verdicts
}

fn history(affinity: &Affinity<'_>, rank: Rank, minds_cut_off: bool) -> Option<Term> {
    let detail = match rank.history {
        0 if affinity.nominated.is_some() => "preemption made room here",
        1 if affinity.nominated.is_some() => "preemption made room elsewhere",
        0 if affinity.volume_node.is_none() => "was chosen to prepare for the task",
        0 => "has the task's volume",
        1 if affinity.steering.preferred.is_some() => "another node was chosen to prepare for the task",
        1 if affinity.volume_node.is_some() => "does not have the task's volume",
        1 if affinity.failed_on.is_empty() => minds_cut_off.then_some("most nodes can reach it")?,
        1 => "the slot has not failed here",
        UNPREPARED_RANK => "could not prepare for the task",
        CUT_OFF_RANK => "its tunnels to most nodes fail",
        _ => "the slot failed here recently",
    };
    Some(Term { name: "history", value: rank.history.into(), detail: detail.to_owned() })
}

fn preference_term(Preference { name, condition, weight, applies }: &Preference, at: u32) -> Term {
    let (points, word) = if applies[at as usize] { (*weight, "yes") } else { (0, "no") };
    Term { name, value: points.into(), detail: format!("{condition}: {word}") }
}

fn spread_term(ledger: &Ledger<'_>, level: &Level, at: u32) -> Term {
    let attribute = &level.rule.attribute;
    let tasks = level.tasks(at);
    let value = attribute.of(ledger.nodes[at as usize]);
    let target = value.as_deref().and_then(|value| level.rule.target(value));
    let detail = format!(
        "{} of the job where {attribute} is {}{}",
        others(tasks),
        value.as_deref().unwrap_or("unset"),
        target.map(|share| format!(", target {share}%")).unwrap_or_default()
    );
    match level.rule.weight {
        None => Term { name: "spread", value: tasks.into(), detail },
        Some(_) => Term { name: "weighted-spread", value: (-level.cost(at)) as f64 / POINT as f64, detail },
    }
}

fn strategy_terms(ledger: &Ledger<'_>, placer: &Placer<'_>, need: &Need, index: usize) -> Vec<Term> {
    let copies = placer.scores.wanted[index];
    let tasks = ledger.tasks[index];
    let load = f64::from(ledger.load[index]) * 100.0 / FULL as f64;
    let mut terms = Vec::new();
    if need.strategy == Strategy::Spread {
        let detail = format!("{} of the job on the node", others(copies));
        terms.push(Term { name: "job-tasks", value: copies.into(), detail });
    }
    if let Some(lacks) = placer.scores.lacks_images.get(index) {
        let detail = if *lacks { "must fetch the images" } else { "has the images" };
        terms.push(Term { name: "images", value: u8::from(*lacks).into(), detail: detail.to_owned() });
    }
    terms.push(Term {
        name: "load",
        value: load,
        detail: format!("{load:.0}% of CPU or memory is reserved"),
    });
    terms.push(Term { name: "tasks", value: tasks.into(), detail: format!("{} on the node", others(tasks)) });
    terms
}

fn others(tasks: u32) -> String {
    format!("{tasks} other {}", if tasks == 1 { "task" } else { "tasks" })
}
