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

/// The number of running plans by namespace or caller.
#[derive(Clone, Default)]
pub(crate) struct Plans(Arc<Mutex<BTreeMap<Arc<str>, u64>>>);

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
        let view = view.clone();
        // The work holds the permit, because it goes on if the caller leaves.
        let done = tokio::task::spawn_blocking(move || (work(&view), permit).0).await;
        done.map_err(|_| ApiError::new(Reason::ShuttingDown, "the manager is stopping"))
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
        let mut running = lock(&self.0);
        let count = running.get(&holder).copied().unwrap_or(0);
        (count < limit).then(|| {
            running.insert(holder.clone(), count + 1);
            Permit { plans: self.clone(), holder }
        })
    }
}

fn overloaded(message: String) -> ApiError {
    ApiError::new(Reason::Overloaded, message).after(RETRY_AFTER)
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut running = lock(&self.plans.0);
        if let Some(count @ 2..) = running.remove(&self.holder) {
            running.insert(self.holder.clone(), count - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_holder_has_its_own_permits_until_it_drops_them() {
        let plans = Plans::default();
        let running = [plans.take("eve".into(), 2).unwrap(), plans.take("eve".into(), 2).unwrap()];
        assert!(plans.take("eve".into(), 2).is_none());
        assert!(plans.take("shop".into(), 2).is_some());
        drop(running);
        assert!(lock(&plans.0).is_empty());
    }
}
