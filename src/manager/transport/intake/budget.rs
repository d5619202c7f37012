//! The memory that a listener's requests and responses share.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use quorate_base::sync::lock;
use quorate_wire::status::{ApiError, Reason};

use crate::request::RETRY_AFTER;

/// Whatever the others hold, a caller gets one part in this many.
const LEAST_SHARE: usize = 32;

/// A number of bytes, of which each caller may hold half of what the others leave. No caller can therefore take all.
#[derive(Clone)]
pub(crate) struct Budget {
    total: usize,
    held: Arc<Mutex<Held>>,
}

#[derive(Default)]
struct Held {
    sum: usize,
    by_caller: BTreeMap<Arc<str>, usize>,
}

/// One caller's part of a budget.
#[derive(Clone)]
pub(crate) struct Account {
    budget: Budget,
    caller: Arc<str>,
}

/// Bytes that an account holds until this is dropped.
pub(crate) struct Charge {
    account: Account,
    bytes: usize,
}

impl Budget {
    pub(crate) fn new(total: usize) -> Self {
        Self { total, held: Arc::default() }
    }

    pub(crate) fn account(&self, caller: Arc<str>) -> Account {
        Account { budget: self.clone(), caller }
    }
}

impl Account {
    /// A charge of nothing, to be grown.
    pub(crate) fn open(&self) -> Charge {
        Charge { account: self.clone(), bytes: 0 }
    }

    /// Takes `bytes` from the budget.
    ///
    /// # Errors
    /// `OVERLOADED` if the caller would exceed its share.
    pub(crate) fn charge(&self, bytes: usize) -> Result<Charge, ApiError> {
        let mut charge = self.open();
        charge.grow(bytes).map(|()| charge)
    }

    /// Takes memory that is already allocated, even if that exceeds the caller's share by these `bytes`.
    ///
    /// # Errors
    /// As [`Self::check`].
    pub(crate) fn overdraw(&self, bytes: usize) -> Result<Charge, ApiError> {
        let mut held = lock(&self.budget.held);
        self.has_room(&held, 0)?;
        self.add(&mut held, bytes);
        Ok(Charge { account: self.clone(), bytes })
    }

    /// Checks that the caller is within its share.
    ///
    /// # Errors
    /// As [`Self::charge`].
    pub(crate) fn check(&self) -> Result<(), ApiError> {
        self.has_room(&lock(&self.budget.held), 0)
    }

    fn has_room(&self, held: &Held, more: usize) -> Result<(), ApiError> {
        let own = held.by_caller.get(&self.caller).copied().unwrap_or(0);
        let total = self.budget.total;
        let share = (total.saturating_sub(held.sum - own) / 2).max(total / LEAST_SHARE);
        if own.saturating_add(more) <= share {
            return Ok(());
        }
        let message = format!(
            "this caller's unfinished requests and unread responses would take more than its {} MiB of the manager's \
             memory: send fewer at once",
            share >> 20
        );
        Err(ApiError::new(Reason::Overloaded, message).after(RETRY_AFTER))
    }

    fn add(&self, held: &mut Held, bytes: usize) {
        held.sum += bytes;
        *held.by_caller.entry(self.caller.clone()).or_default() += bytes;
    }
}

impl Charge {
    /// Takes `bytes` more.
    ///
    /// # Errors
    /// As [`Account::charge`].
    pub(crate) fn grow(&mut self, bytes: usize) -> Result<(), ApiError> {
        if bytes > 0 {
            let mut held = lock(&self.account.budget.held);
            self.account.has_room(&held, bytes)?;
            self.account.add(&mut held, bytes);
            self.bytes += bytes;
        }
        Ok(())
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        if self.bytes == 0 {
            return;
        }
        let mut held = lock(&self.account.budget.held);
        held.sum -= self.bytes;
        if let Some(own) = held.by_caller.get_mut(&self.account.caller) {
            *own -= self.bytes;
            if *own == 0 {
                held.by_caller.remove(&self.account.caller);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caller_gets_half_of_what_the_others_leave() {
        let budget = Budget::new(100);
        let [eve, shop] = ["eve", "shop"].map(|name| budget.account(name.into()));
        let mut taken = eve.charge(50).unwrap();
        assert_eq!(taken.grow(1).unwrap_err().reason, Reason::Overloaded);
        assert!(shop.charge(26).is_err());
        assert!(shop.charge(25).is_ok());
        let unread = eve.overdraw(1000).unwrap();
        assert!(eve.check().is_err() && eve.overdraw(1).is_err());
        assert!(shop.charge(3).is_ok(), "nobody is locked out");
        drop((taken, unread));
        assert!(eve.check().is_ok());
        assert!(lock(&budget.held).by_caller.is_empty());
    }
}
