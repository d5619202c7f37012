//! Limits on open streams: a total, and a share of it for each credential.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use quorate_base::sync::lock;

/// One credential may hold this fraction of a manager's slots.
const SHARES: usize = 4;

/// A pool of slots. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct Slots {
    total: usize,
    share: usize,
    used: Arc<Mutex<Used>>,
}

#[derive(Debug, Default)]
struct Used {
    total: usize,
    by_holder: BTreeMap<Arc<str>, usize>,
}

/// The limit that a request ran into.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Limit {
    Total(usize),
    Share(usize),
}

impl Limit {
    /// The refusal, for slots that are called `what` in the plural.
    pub(crate) fn describe(self, what: &str) -> String {
        match self {
            Self::Total(total) => format!("this manager has reached its limit of {total} {what}"),
            Self::Share(share) => format!(
                "this credential has reached its limit of {share} {what}: close some, or use another credential"
            ),
        }
    }
}

impl Slots {
    /// A pool of `total` slots.
    pub(crate) fn new(total: usize) -> Self {
        Self { total, share: total.div_ceil(SHARES), used: Arc::default() }
    }

    /// A pool that limits only its holders, because the total is enforced elsewhere.
    pub(crate) fn per_holder(share: usize) -> Self {
        Self { total: usize::MAX, share, used: Arc::default() }
    }

    /// Takes a slot. Only the total applies without a holder.
    pub(crate) fn acquire(&self, holder: Option<Arc<str>>) -> Result<Slot, Limit> {
        let mut used = lock(&self.used);
        if used.total >= self.total {
            return Err(Limit::Total(self.total));
        }
        if let Some(holder) = &holder {
            let count = used.by_holder.entry(holder.clone()).or_default();
            if *count >= self.share {
                return Err(Limit::Share(self.share));
            }
            *count += 1;
        }
        used.total += 1;
        Ok(Slot { used: self.used.clone(), holder })
    }

    /// The number of slots in use.
    pub(crate) fn in_use(&self) -> usize {
        lock(&self.used).total
    }
}

/// Frees its slot when dropped.
#[derive(Debug)]
pub(crate) struct Slot {
    used: Arc<Mutex<Used>>,
    holder: Option<Arc<str>>,
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut used = lock(&self.used);
        used.total -= 1;
        if let Some(holder) = &self.holder
            && let Some(count) = used.by_holder.get_mut(holder)
        {
            *count -= 1;
            if *count == 0 {
                used.by_holder.remove(holder);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_credential_gets_a_quarter_and_an_administrator_the_rest() {
        let slots = Slots::new(8);
        let acquire = |holder: Option<&str>| slots.acquire(holder.map(Arc::from));
        let mut open = vec![acquire(Some("eve")).unwrap(), acquire(Some("eve")).unwrap()];
        assert_eq!(acquire(Some("eve")).unwrap_err(), Limit::Share(2));
        open.push(acquire(Some("shop")).unwrap());
        open.extend((0..5).map(|_| acquire(None).unwrap()));
        assert_eq!(acquire(None).unwrap_err(), Limit::Total(8));

        drop(open.remove(0));
        open.push(acquire(Some("eve")).unwrap());
        drop(open);
        assert_eq!(slots.in_use(), 0);
        assert!(lock(&slots.used).by_holder.is_empty());
    }
}
