//! Checks whether placed tasks would fit on other nodes.

use quorate_model::{Explanation, NodeId, Task};
use quorate_state::State;

use crate::{
    claims::Claims,
    explain::explain,
    group::{Affinity, Group, Need, Scope},
    ledger::Ledger,
    place::place,
};

/// A trial placement in which each task uses up capacity for the next.
pub struct Relocation<'a> {
    view: &'a State,
    suspected: &'a [NodeId],
    ledger: Option<Ledger<'a>>,
}

impl<'a> Relocation<'a> {
    /// Starts from the free capacity of `view`. Costs nothing until it is used.
    #[must_use]
    pub fn new(view: &'a State) -> Self {
        Self::avoiding(view, &[])
    }

    /// Like [`Self::new`], without the `suspected` nodes, on which nothing is placed.
    #[must_use]
    pub fn avoiding(view: &'a State, suspected: &'a [NodeId]) -> Self {
        Self { view, suspected, ledger: None }
    }

    /// Like [`Self::new`], without the room that preemption has freed for other tasks than those of `own`.
    #[must_use]
    pub fn beside_nominees(view: &'a State, own: &[&Task]) -> Self {
        let mut ledger = Ledger::new(view);
        let others = view.nominees().map(|task| task.id).filter(|id| own.iter().all(|task| task.id != *id));
        Claims::new(view).hold_nominated(&mut ledger, others);
        Self { view, suspected: &[], ledger: Some(ledger) }
    }

    /// Reserves room for a copy of `task` on another node.
    ///
    /// # Errors
    /// Why no other node fits.
    pub fn reserve(&mut self, task: &Task) -> Result<(), Explanation> {
        self.reserve_in(task, task.node.map_or(Scope::Any, Scope::Except))
    }

    /// Reserves room for a copy of `task` on this node.
    ///
    /// # Errors
    /// Why it does not fit.
    pub fn reserve_on(&mut self, task: &Task, node: NodeId) -> Result<(), Explanation> {
        self.reserve_in(task, Scope::Only { node, global: false, returns: false })
    }

    fn reserve_in(&mut self, task: &Task, scope: Scope) -> Result<(), Explanation> {
        let spec = self.view.placement_spec(task).ok_or_else(Explanation::default)?;
        let affinity = Affinity {
            scope,
            volume_slot: crate::volumes::slot(self.view, spec, task.slot),
            replacing: crate::rules::replacing(self.view, spec, task),
            ..Affinity::default()
        };
        let group = Group { job: task.job, spec, priority: spec.priority, affinity, tasks: vec![task.id] };
        let ledger = self.ledger.get_or_insert_with(|| {
            let mut ledger = Ledger::new(self.view);
            ledger.suspected.extend(self.suspected);
            ledger
        });
        let need = Need::of(self.view, ledger, &group);
        if place(ledger, &group, &need, &mut Vec::new()) == 0 { Err(explain(ledger, &need)) } else { Ok(()) }
    }
}
