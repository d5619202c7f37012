//! A queue in which callers take turns by cost: weighted fair queuing. Pure logic.
//!
//! Each caller's first item is due at the virtual time at which it would finish if all callers were served at once, at
//! equal rates. The earliest goes first, so a small item overtakes large ones. Virtual time advances with every item
//! that is taken, so a large one is not overtaken for ever.

use std::collections::{BTreeMap, VecDeque};

use super::cost::Cost;

/// Virtual time per unit of cost. It is divided among the callers, so it must exceed their number.
const TICKS: u128 = 1 << 32;

/// What to do with the item whose turn it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Choice {
    Take,
    /// Leave it and its caller's later items, and go on with the other callers.
    SkipCaller,
    /// Leave it and everything else.
    Stop,
}

/// When a caller's first item is due. Ties go to the earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Turn {
    due: u128,
    number: u64,
}

/// The items of one caller, in order. Never empty.
struct Flow<T> {
    items: VecDeque<(Cost, T)>,
    cost: Cost,
}

pub(super) struct FairQueue<K, T> {
    flows: BTreeMap<K, Flow<T>>,
    /// One for each flow.
    turns: BTreeMap<Turn, K>,
    turns_given: u64,
    now: u128,
    cost: Cost,
}

impl<K, T> Default for FairQueue<K, T> {
    fn default() -> Self {
        Self { flows: BTreeMap::new(), turns: BTreeMap::new(), turns_given: 0, now: 0, cost: 0 }
    }
}

impl<K: Ord + Clone, T> FairQueue<K, T> {
    pub(super) fn is_empty(&self) -> bool {
        self.flows.is_empty()
    }

    /// The cost of all items.
    pub(super) fn cost(&self) -> Cost {
        self.cost
    }

    /// The cost of one caller's items.
    pub(super) fn cost_of(&self, caller: &K) -> Cost {
        self.flows.get(caller).map_or(0, |flow| flow.cost)
    }

    /// The oldest item of each caller.
    pub(super) fn heads(&self) -> impl Iterator<Item = &T> {
        self.flows.values().filter_map(|flow| flow.items.front()).map(|(_, item)| item)
    }

    pub(super) fn push(&mut self, caller: K, cost: Cost, item: T) {
        if !self.flows.contains_key(&caller) {
            self.give_turn(caller.clone(), self.now, cost);
        }
        let flow = self.flows.entry(caller).or_insert_with(|| Flow { items: VecDeque::new(), cost: 0 });
        flow.items.push_back((cost, item));
        flow.cost += cost;
        self.cost += cost;
    }

    /// Offers items to `choose` in turn, and returns those that it takes.
    pub(super) fn take(&mut self, mut choose: impl FnMut(Cost, &T) -> Choice) -> Vec<T> {
        let mut taken = Vec::new();
        let mut left = Vec::new();
        while let Some((turn, caller)) = self.turns.pop_first() {
            let Some((cost, item)) = self.flows.get(&caller).and_then(|flow| flow.items.front()) else {
                continue;
            };
            match choose(*cost, item) {
                Choice::Take => taken.extend(self.pop(turn, caller)),
                Choice::SkipCaller => left.push((turn, caller)),
                Choice::Stop => {
                    left.push((turn, caller));
                    break;
                }
            }
        }
        self.turns.extend(left);
        taken
    }

    /// Removes and returns the items that match, wherever they are.
    pub(super) fn extract(&mut self, matches: impl Fn(&T) -> bool) -> Vec<T> {
        let mut extracted = Vec::new();
        let affected =
            self.flows.values_mut().filter(|flow| flow.items.iter().any(|(_, item)| matches(item)));
        for flow in affected {
            for (cost, item) in std::mem::take(&mut flow.items) {
                if matches(&item) {
                    flow.cost -= cost;
                    self.cost -= cost;
                    extracted.push(item);
                } else {
                    flow.items.push_back((cost, item));
                }
            }
        }
        if !extracted.is_empty() {
            self.flows.retain(|_, flow| !flow.items.is_empty());
            self.turns.retain(|_, caller| self.flows.contains_key(caller));
        }
        extracted
    }

    /// Removes the first item of the caller whose turn it was.
    fn pop(&mut self, turn: Turn, caller: K) -> Option<T> {
        let callers = self.flows.len() as u128;
        let flow = self.flows.get_mut(&caller)?;
        let (cost, item) = flow.items.pop_front()?;
        flow.cost -= cost;
        self.cost -= cost;
        self.now += cost as u128 * TICKS / callers;
        match flow.items.front().map(|(next, _)| *next) {
            // A caller that was skipped for a while has saved up nothing.
            Some(next) => self.give_turn(caller, turn.due.max(self.now), next),
            None => drop(self.flows.remove(&caller)),
        }
        Some(item)
    }

    fn give_turn(&mut self, caller: K, from: u128, cost: Cost) {
        self.turns_given += 1;
        self.turns.insert(Turn { due: from + cost as u128 * TICKS, number: self.turns_given }, caller);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Its items are their caller and a sequence number.
    type Queue = FairQueue<usize, (usize, usize)>;

    fn fill(queue: &mut Queue, caller: usize, cost: Cost, count: usize) {
        (0..count).for_each(|number| queue.push(caller, cost, (caller, number)));
    }

    fn take(queue: &mut Queue, count: usize) -> Vec<(usize, usize)> {
        let mut offered = 0;
        queue.take(|_, _| {
            offered += 1;
            if offered <= count { Choice::Take } else { Choice::Stop }
        })
    }

    #[test]
    fn a_newcomer_does_not_wait_for_a_flood() {
        let mut queue = Queue::default();
        fill(&mut queue, 0, 4, 1_000);
        take(&mut queue, 100);
        fill(&mut queue, 1, 4, 1);
        assert_eq!(take(&mut queue, 3), [(0, 100), (1, 0), (0, 101)]);
    }

    #[test]
    fn callers_get_equal_cost_and_keep_their_order() {
        let mut queue = Queue::default();
        fill(&mut queue, 0, 100, 100);
        fill(&mut queue, 1, 10, 1_000);
        let taken = take(&mut queue, 110);
        for (caller, count) in [(0, 10), (1, 100)] {
            let numbers = taken.iter().filter(|(by, _)| *by == caller).map(|(_, number)| *number);
            assert!(numbers.eq(0..count), "{taken:?}");
        }
        assert_eq!((queue.cost_of(&0), queue.cost()), (9_000, 18_000));
    }

    #[test]
    fn a_small_item_overtakes_the_large_ones_of_many_callers() {
        let mut queue = Queue::default();
        (1..5_000).for_each(|caller| fill(&mut queue, caller, 200, 1));
        take(&mut queue, 10);
        fill(&mut queue, 0, 3, 1);
        assert_eq!(take(&mut queue, 1), [(0, 0)]);
    }

    #[test]
    fn a_large_item_is_not_overtaken_for_ever() {
        let mut queue = Queue::default();
        fill(&mut queue, 0, 100, 1);
        let served = (1..=200).any(|newcomer| {
            fill(&mut queue, newcomer, 1, 1);
            take(&mut queue, 1) == [(0, 0)]
        });
        assert!(served);
    }

    #[test]
    fn a_skipped_caller_holds_up_only_its_own_items() {
        let mut queue = Queue::default();
        fill(&mut queue, 0, 1, 2);
        fill(&mut queue, 1, 1, 2);
        let taken = queue.take(|_, item| if *item == (0, 0) { Choice::SkipCaller } else { Choice::Take });
        assert_eq!(taken, [(1, 0), (1, 1)]);
        assert_eq!(take(&mut queue, 9), [(0, 0), (0, 1)]);
        assert!(queue.is_empty());
    }

    #[test]
    fn extracted_items_leave_no_trace() {
        let mut queue = Queue::default();
        fill(&mut queue, 0, 5, 1);
        fill(&mut queue, 1, 5, 3);
        assert_eq!(queue.extract(|(_, number)| *number != 1), [(0, 0), (1, 0), (1, 2)]);
        assert_eq!((queue.cost(), queue.turns.len()), (5, 1));
        assert_eq!(take(&mut queue, 9), [(1, 1)]);
    }
}
