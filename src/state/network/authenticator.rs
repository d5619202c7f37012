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
        let is_meant = |other: &&ServiceRecord| other.name == name || has_alias(other);
        let spec = self.job(JobId(asker.job)).and_then(|job| job.spec());
        let siblings =
            spec.into_iter().flat_map(|spec| self.stack_jobs(&spec.namespace, &spec.job_options.stack));
        let sibling = siblings
            .filter_map(|job| self.service(job))
            .filter(is_meant)
            .min_by_key(|other| other.name != name);
        let named = || self.service(self.job_named(&asker.namespace.parse().ok()?, &name.parse().ok()?)?);
        // Only an alias in another stack takes a pass over the namespace.
        sibling
            .or_else(named)
            .or_else(|| self.list::<ServiceRecord>(&format!("{}/", asker.namespace)).find(is_meant))
    }
}
