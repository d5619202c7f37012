//! Limits how many simulations a manager computes at once for one namespace or one caller.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use quorate_base::sync::lock;
use quorate_model::{Name, caps::Cap};
use quorate_state::State;
use quorate_wire::status::{ApiError, Reason};

use crate::{access, request::RETRY_AFTER};

/// How many survival checks of one caller may run or wait.
const MAX_CHECKS: u64 = 8;

#[derive(Clone, Default)]
pub(crate) struct Plans {
    /// The number of running plans by namespace or caller.
    running: Arc<Mutex<BTreeMap<Arc<str>, u64>>>,
    /// Any reader may ask for a survival check, so they take turns on one thread.
    check_turn: Arc<tokio::sync::Mutex<()>>,
}

/// One running plan.
struct Permit {
    plans: Plans,
    holder: Arc<str>,
}

impl Plans {
    /// Runs `work` off the async workers. A plan without a namespace counts against its caller, with the default cap.
    ///
    /// # Errors
    /// `OVERLOADED` at the cap.
    pub(crate) async fn compute<T: Send + 'static>(
        &self,
        view: &State,
        namespace: Option<&Name>,
        work: impl FnOnce(&State) -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let permit = match namespace {
            Some(namespace) => self.for_namespace(view, namespace)?,
            None => self.for_caller()?,
        };
        run(view, work, permit).await
    }

    /// Like [`Self::compute`] for a survival check, which uses none of the permits that deployments need.
    pub(crate) async fn check<T: Send + 'static>(
        &self,
        view: &State,
        work: impl FnOnce(&State) -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let holder = format!("checks of {}", access::caller_key().unwrap_or_default());
        let refusal = || {
            overloaded(format!("a credential may have {MAX_CHECKS} checks in progress: wait for one to end"))
        };
        let permit = self.take(holder.into(), MAX_CHECKS).ok_or_else(refusal)?;
        let turn = self.check_turn.clone().lock_owned().await;
        run(view, work, (permit, turn)).await
    }

    fn for_namespace(&self, view: &State, namespace: &Name) -> Result<Option<Permit>, ApiError> {
        let Some(limit) = view.cap_for(namespace.as_str(), Cap::Plans, access::author()) else {
            return Ok(None);
        };
        let refusal = || overloaded(Cap::Plans.refusal(namespace.as_str(), limit + 1, limit));
        self.take(namespace.as_str().into(), limit).map(Some).ok_or_else(refusal)
    }

    fn for_caller(&self) -> Result<Option<Permit>, ApiError> {
        // A caller's key has a space, so it is no namespace's name.
        let Some(caller) = access::caller_key() else { return Ok(None) };
        let limit = Cap::Plans.default_value();
        let refusal =
            || overloaded(format!("a credential may run {limit} simulations at once: wait for one to end"));
        self.take(caller, limit).map(Some).ok_or_else(refusal)
    }

    fn take(&self, holder: Arc<str>, limit: u64) -> Option<Permit> {
        let mut running = lock(&self.running);
        let count = running.get(&holder).copied().unwrap_or(0);
        (count < limit).then(|| {
            running.insert(holder.clone(), count + 1);
            Permit { plans: self.clone(), holder }
        })
    }
}

/// The work holds the permit, because it goes on if the caller leaves.
async fn run<T: Send + 'static>(
    view: &State,
    work: impl FnOnce(&State) -> T + Send + 'static,
    permit: impl Send + 'static,
) -> Result<T, ApiError> {
    let view = view.clone();
    let done = tokio::task::spawn_blocking(move || (work(&view), permit).0).await;
    done.map_err(|_| ApiError::new(Reason::ShuttingDown, "the manager is stopping"))
}

fn overloaded(message: String) -> ApiError {
    ApiError::new(Reason::Overloaded, message).after(RETRY_AFTER)
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut running = lock(&self.plans.running);
        if let Some(count @ 2..) = running.remove(&self.holder) {
            running.insert(self.holder.clone(), count - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn waiting_checks_are_bounded_and_hold_up_no_plan() {
        let plans = Plans::default();
        let view = State::new();
        let turn = plans.check_turn.lock().await;
        let mut waiting = futures::future::try_join_all((0..MAX_CHECKS).map(|_| plans.check(&view, |_| ())));
        assert!(futures::FutureExt::now_or_never(&mut waiting).is_none());
        assert_eq!(plans.check(&view, |_| ()).await.unwrap_err().reason, Reason::Overloaded);
        assert_eq!(plans.compute(&view, Some(&Name::default_namespace()), |_| 7).await, Ok(7));
        drop(turn);
        waiting.await.unwrap();
    }

    #[test]
    fn each_holder_has_its_own_permits_until_it_drops_them() {
        let plans = Plans::default();
        let running = [plans.take("eve".into(), 2).unwrap(), plans.take("eve".into(), 2).unwrap()];
        assert!(plans.take("eve".into(), 2).is_none());
        assert!(plans.take("shop".into(), 2).is_some());
        drop(running);
        assert!(lock(&plans.running).is_empty());
    }
}
