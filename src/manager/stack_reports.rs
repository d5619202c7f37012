//! The status of stacks, for the API, the metrics and the notifications.

use quorate_model::{Job, Name};
use quorate_orchestrator::{
    alerts::Validity,
    conditions::{self, Inputs, Report, SecretCertificate},
};
use quorate_state::State;
use quorate_wire::common::HttpRoute;

use crate::{
    core::{Core, scans},
    keys::{
        self,
        sites::{certificate_for, open, secret},
    },
};

/// The reports of this many jobs take about as long as a large scan of tasks.
const MANY_JOBS: usize = 100;

/// `None` if there is no such stack.
pub(crate) fn one(
    core: &Core,
    view: &State,
    namespace: &Name,
    name: &str,
    since_revision: u64,
) -> Option<Report> {
    let read_certificate = |route: &HttpRoute| certificate(core, view, namespace.as_str(), route);
    let inputs = Inputs { now: core.clock.now(), since_revision, read_certificate: &read_certificate };
    conditions::report(view, namespace, name, inputs)
}

pub(crate) fn of_job(core: &Core, view: &State, job: &Job) -> Report {
    let read_certificate = |route: &HttpRoute| certificate(core, view, job.namespace.as_str(), route);
    let inputs = Inputs { now: core.clock.now(), since_revision: 0, read_certificate: &read_certificate };
    conditions::report_on_job(view, job, inputs)
}

/// Opens the certificate in the secret of a route.
pub(crate) fn certificate(
    core: &Core,
    view: &State,
    namespace: &str,
    route: &HttpRoute,
) -> SecretCertificate {
    let Ok(key) = keys::data_key(core) else { return SecretCertificate::Locked };
    let pem = open(view, &key, secret(namespace, &route.tls_secret)).unwrap_or_default();
    match certificate_for(&route.host, &pem) {
        Ok(found) => {
            SecretCertificate::Issued(Validity { start: found.leaf.not_before, end: found.leaf.not_after })
        }
        Err(why) => SecretCertificate::Unusable(why),
    }
}

pub(crate) fn all(core: &Core, view: &State) -> impl Iterator<Item = Report> {
    view.stack_names(None, None).filter_map(|(namespace, name)| one(core, view, &namespace, &name, 0))
}

/// Whether [`one`] would hold up an async worker.
pub(crate) fn is_large(view: &State, namespace: &Name, name: &str) -> bool {
    let jobs = || view.stack_jobs(namespace, name).map(|job| job.id);
    jobs().nth(MANY_JOBS).is_some() || scans::are_large(view, jobs())
}

/// Whether [`all`] may hold up an async worker.
pub(crate) fn are_large(view: &State) -> bool {
    scans::is_large(view) || view.jobs().nth(MANY_JOBS).is_some()
}
