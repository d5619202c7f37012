//! What a job spec, or the value of a secret or config, must pass before it is written or planned. Every handler that
//! takes one calls this module and nothing else, so that none can leave a check out.
//!
//! The state machine repeats the checks that concurrent writes could get around.

use quorate_model::{InvalidList, JobSpec, JobStatus};
use quorate_pki::keyring::DataKey;
use quorate_state::{Rejection, State, access::change, secret::DataId};
use quorate_wire::status::ApiError;

use crate::{access, keys::sites};

/// Admits a spec as the newest version of its job. `key` opens the certificates of its routes; a locked manager has none.
///
/// # Errors
/// The caller lacks a permission, the spec publishes a port of Quorate's or names a wrong certificate, or the namespace
/// would exceed a cap.
pub(crate) fn job(view: &State, spec: &JobSpec, key: impl Fn() -> Option<DataKey>) -> Result<(), ApiError> {
    if let Err(invalid) = change::check(view, spec)
        && !change::keeps_tasks(view, spec)
    {
        return Err(Rejection::JobInvalid(InvalidList::from(invalid)).into());
    }
    access::check_spec(view, spec)?;
    sites::check_spec(view, spec, key)?;
    // A spec that changes nothing is not stored, even if its job has ended or the namespace is full.
    let is_stored = || {
        let job = view.job_named(&spec.namespace, &spec.name).filter(|job| job.status != JobStatus::Stopped);
        job.and_then(|job| job.spec()).is_some_and(|stored| stored.kind == spec.kind)
            && change::keeps_tasks(view, spec)
    };
    view.check_job_caps(spec, access::author())
        .or_else(|refusal| if is_stored() { Ok(()) } else { Err(refusal.into()) })
}

/// Admits a new value of a secret or config. The jobs in `resubmitted` are admitted with it afterwards, so their present
/// routes do not matter.
///
/// # Errors
/// The caller may not control a job that uses it, or it cannot serve a route that does.
pub(crate) fn data(
    view: &State,
    id: DataId<'_>,
    value: &[u8],
    resubmitted: &[JobSpec],
) -> Result<(), ApiError> {
    access::check_users_of(view, id)?;
    sites::check_rotation(view, id, value, |job| resubmitted.iter().any(|spec| spec.name.as_str() == job))
}

#[cfg(test)]
mod tests {
    use quorate_model::{JobKind, Port};
    use quorate_state::{
        access::{Permission, spec::missing},
        lab::{self, Lab},
    };
    use serde_json::{from_value, json};

    #[test]
    fn a_list_of_users_needs_the_permission_to_use_secrets() {
        let mut spec = lab::spec("web", JobKind::Service { replicas: 1 }).unwrap();
        spec.ports.insert("http".parse().unwrap(), Port { container: 80, ..Port::default() });
        spec.job_options
            .routes
            .push(from_value(json!({"rules": [{"basicAuth": {"secret": "staff"}}]})).unwrap());
        let needed = missing(&Lab::new().state, &spec, |permission, _| permission != Permission::UseSecret);
        assert_eq!(needed.unwrap().field, "routes[0].rules[0].basicAuth.secret");
    }
}
