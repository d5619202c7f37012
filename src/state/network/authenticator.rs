//! Finds the job that a route's `forwardAuth` names.

use quorate_model::JobId;

use crate::{State, pb::ServiceRecord};

impl State {
    /// The service that has the lower-case `name`, or has it as an alias in a network that it shares with `asker`. It is
    /// always of the same namespace. As in DNS, one of the asker's own stack comes first.
    #[must_use]
    pub fn authenticator(&self, asker: &ServiceRecord, name: &str) -> Option<&ServiceRecord> {
        let has_alias = |other: &ServiceRecord| {
            let shared =
                other.networks.iter().filter(|one| asker.networks.iter().any(|own| own.id == one.id));
            shared.flat_map(|network| &network.aliases).any(|alias| alias.eq_ignore_ascii_case(name))
        };
        let stack = |service: &ServiceRecord| {
            let spec = self.job(JobId(service.job))?.spec()?;
            Some(spec.job_options.stack.as_str()).filter(|stack| !stack.is_empty())
        };
        let own_stack = stack(asker);
        let is_of_own_stack = |other: &ServiceRecord| own_stack.is_some() && stack(other) == own_stack;
        let prefix = format!("{}/", asker.namespace);
        let named =
            self.list::<ServiceRecord>(&prefix).filter(|other| other.name == name || has_alias(other));
        named.min_by_key(|other| (!is_of_own_stack(other), other.name != name))
    }
}
