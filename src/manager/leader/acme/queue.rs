//! Decides which due certificates are ordered next.
//!
//! All namespaces share one account, so each gets its own slots and its own allowance of orders.

use std::collections::{BTreeMap, BTreeSet};

use quorate_state::pb::{AcmeCertificate, AcmeSettings};

/// Beyond this many running orders, only a namespace that has none starts one.
const SHARED_SLOTS: usize = 8;
const MAX_RUNNING: usize = 64;
/// The period in which an allowance refills. Let's Encrypt takes 300 orders of an account in this time.
const PERIOD_MS: u64 = 3 * 3_600_000;
const NEW_ORDERS: u64 = 100;
/// The same for an authority of the operator's own.
const PRIVATE_NEW_ORDERS: u64 = 2_000;
const FAILED_RETRIES: u64 = 30;

/// Why a host is due, most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cause {
    /// Its certificate is ageing. Earlier orders bound these, so they need no allowance.
    Renewal,
    /// It has no certificate, or a user asked for another.
    New,
    Retry,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Order {
    pub(super) namespace: String,
    pub(super) host: String,
    cause: Cause,
    /// Whether the host is served with a certificate that will expire.
    is_in_use: bool,
    due_ms: u64,
}

impl Order {
    pub(super) fn new(namespace: &str, host: &str, stored: Option<&AcmeCertificate>) -> Self {
        let due_ms = stored.map_or(0, |stored| stored.due_ms);
        let cause = match stored {
            _ if due_ms == 0 => Cause::New,
            Some(stored) if stored.failures > 0 => Cause::Retry,
            _ => Cause::Renewal,
        };
        let is_in_use = stored.is_some_and(|stored| stored.issued.is_some());
        Self { namespace: namespace.to_owned(), host: host.to_owned(), cause, is_in_use, due_ms }
    }

    pub(super) const fn is_due(&self, now_ms: u64) -> bool {
        self.due_ms <= now_ms
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Issued,
    Failed,
    /// The directory could not be used, so it saw no order.
    NotSent,
}

#[derive(Clone, Debug)]
pub(super) struct Queue {
    new_orders: u64,
    /// The namespace of each host that is being ordered.
    running: BTreeMap<String, String>,
    /// When each allowance is full again.
    refilled_ms: BTreeMap<(String, Cause), u64>,
}

impl Queue {
    pub(super) fn new(settings: &AcmeSettings) -> Self {
        let new_orders = if settings.ca_pem.is_empty() { NEW_ORDERS } else { PRIVATE_NEW_ORDERS };
        Self { new_orders, running: BTreeMap::new(), refilled_ms: BTreeMap::new() }
    }

    /// Starts the orders among `due` that may run now. Namespaces take turns.
    pub(super) fn start(&mut self, mut due: Vec<Order>, now_ms: u64) -> Vec<Order> {
        self.refilled_ms.retain(|_, refilled_ms| *refilled_ms > now_ms);
        due.retain(|order| !self.running.contains_key(&order.host));
        due.sort_by_key(|order| (!order.is_in_use, order.cause, order.due_ms));
        let mut started = Vec::new();
        while let Some(index) = self.next(&due, now_ms) {
            let order = due.remove(index);
            let cost_ms = self.cost_ms(order.cause);
            *self.refilled_ms.entry((order.namespace.clone(), order.cause)).or_insert(now_ms) += cost_ms;
            self.running.insert(order.host.clone(), order.namespace.clone());
            started.push(order);
        }
        started
    }

    /// A retry that succeeds is free, so that an outage of the authority is followed by a quick recovery.
    pub(super) fn finish(&mut self, order: &Order, outcome: Outcome) {
        self.running.remove(&order.host);
        let is_free =
            outcome == Outcome::NotSent || (outcome == Outcome::Issued && order.cause == Cause::Retry);
        let refund_ms = if is_free { self.cost_ms(order.cause) } else { 0 };
        if let Some(refilled_ms) = self.refilled_ms.get_mut(&(order.namespace.clone(), order.cause)) {
            *refilled_ms = refilled_ms.saturating_sub(refund_ms);
        }
    }

    /// The most urgent order of the namespace that has the fewest running.
    fn next(&self, due: &[Order], now_ms: u64) -> Option<usize> {
        let mut seen = BTreeSet::new();
        let allowed = due.iter().enumerate().filter(|(_, order)| self.has_allowance(order, now_ms));
        let heads = allowed.filter(|(_, order)| seen.insert(order.namespace.as_str()));
        let own = |order: &Order| self.running.values().filter(|one| **one == order.namespace).count();
        let (running, index) = heads.map(|(index, order)| (own(order), index)).min()?;
        let slots = if running == 0 { MAX_RUNNING } else { SHARED_SLOTS };
        (self.running.len() < slots).then_some(index)
    }

    fn has_allowance(&self, order: &Order, now_ms: u64) -> bool {
        let refilled_ms = self.refilled_ms.get(&(order.namespace.clone(), order.cause));
        refilled_ms.is_none_or(|refilled_ms| refilled_ms + self.cost_ms(order.cause) <= now_ms + PERIOD_MS)
    }

    /// The time in which an allowance regains one order.
    const fn cost_ms(&self, cause: Cause) -> u64 {
        match cause {
            Cause::Renewal => 0,
            Cause::New => PERIOD_MS / self.new_orders,
            Cause::Retry => PERIOD_MS / FAILED_RETRIES,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_000;

    fn orders(namespace: &str, count: usize, stored: Option<&AcmeCertificate>) -> Vec<Order> {
        (0..count)
            .map(|number| Order::new(namespace, &format!("{number}.{namespace}.test"), stored))
            .collect()
    }

    /// How many of `due` are started, if each ends at once.
    fn drain(queue: &mut Queue, mut due: Vec<Order>, outcome: Outcome, now_ms: u64) -> usize {
        let all = due.len();
        loop {
            let started = queue.start(due.clone(), now_ms);
            if started.is_empty() {
                return all - due.len();
            }
            due.retain(|order| !started.contains(order));
            started.iter().for_each(|order| queue.finish(order, outcome));
        }
    }

    #[test]
    fn slow_hosts_do_not_delay_another_namespace() {
        let mut queue = Queue::new(&AcmeSettings::default());
        let slow = queue.start(orders("a", 50, None), NOW_MS);
        assert_eq!(slow.len(), SHARED_SLOTS);
        let both = [orders("a", 50, None), orders("z", 5, None)].concat();
        assert_eq!(queue.start(both.clone(), NOW_MS), orders("z", 1, None));
        slow[..2].iter().for_each(|order| queue.finish(order, Outcome::Failed));
        assert_eq!(queue.start(both, NOW_MS), orders("z", 2, None)[1..]);
    }

    #[test]
    fn each_namespace_has_its_own_allowances() {
        let mut queue = Queue::new(&AcmeSettings::default());
        let failed = AcmeCertificate { due_ms: 1, failures: 1, ..AcmeCertificate::default() };
        let ageing = AcmeCertificate { due_ms: 1, ..AcmeCertificate::default() };
        for (namespace, stored, outcome, now_ms, expected) in [
            ("a", None, Outcome::NotSent, NOW_MS, 120),
            ("a", None, Outcome::Failed, NOW_MS, 100),
            ("a", Some(&failed), Outcome::Issued, NOW_MS, 120),
            ("a", Some(&failed), Outcome::Failed, NOW_MS, 30),
            ("a", Some(&ageing), Outcome::Issued, NOW_MS, 120),
            ("b", None, Outcome::Issued, NOW_MS, 100),
            ("a", None, Outcome::Failed, NOW_MS + PERIOD_MS / 10, 10),
        ] {
            assert_eq!(drain(&mut queue, orders(namespace, 120, stored), outcome, now_ms), expected);
        }
    }
}
