//! Validates a stack's own consistency, and collects the errors of its objects.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message as _;
use quorate_model::{
    Invalid, InvalidList, JobSpec, Name, Revision,
    secret::{DataKind, MAX_VALUE_BYTES, check_object},
    stack::STACK_LABEL,
};
use quorate_state::{Command, secret::DataId};
use quorate_wire::{
    api::{self as pb, namespace, parse_etag},
    status::{ApiError, Reason, missing_permissions, with_missing_permissions},
};

use crate::request::{invalid, name};

/// The maximum number of objects in a stack.
const MAX_OBJECTS: usize = 1000;

/// A stack whose objects are valid on their own.
#[derive(Clone)]
pub(super) struct Stack {
    pub(super) namespace: Name,
    pub(super) name: Name,
    pub(super) jobs: Vec<JobSpec>,
    /// The deployed jobs that are started as they are.
    pub(super) kept: Vec<Name>,
    /// The revision that a rollback restores, or 0.
    pub(super) restores: u32,
    /// The jobs that a rollback restores without starting them.
    pub(super) stopped: BTreeSet<Name>,
    /// The last edit that the caller has seen of each job.
    pub(super) seen: BTreeMap<String, Revision>,
    /// Whether its data is about to be restored, and so need not exist.
    pub(super) is_restore: bool,
    /// Whether it only looks up the tags of deployed jobs again.
    pub(super) is_image_update: bool,
    /// The restores that start in the same write.
    pub(super) restore: Option<Command>,
    /// The rest of the request, with the stack's label added.
    pub(super) rest: pb::StackSpec,
}

impl Stack {
    pub(super) fn accept(
        sent: Option<pb::StackSpec>,
        etags: &BTreeMap<String, String>,
    ) -> Result<Self, ApiError> {
        let mut rest = sent.unwrap_or_default();
        let namespace = namespace(&rest.namespace)?;
        let name = name("spec.name", &rest.name)?;
        let objects = rest.jobs.len() + rest.networks.len() + rest.secrets.len() + rest.configs.len();
        let counts = [
            objects,
            rest.other_jobs.len(),
            rest.recreate.len(),
            rest.pull_jobs.len(),
            rest.fingerprints.len(),
            rest.keep_jobs.len(),
            rest.keep_replicas.len(),
            rest.renew_anonymous_volumes.len(),
        ];
        if counts.into_iter().any(|count| count > MAX_OBJECTS) {
            let reason = format!("a stack has at most {MAX_OBJECTS} objects: split it");
            return Err(invalid(Invalid::new("spec", reason)));
        }
        super::fingerprints::check(&rest).map_err(invalid)?;
        let kept = check_options(&rest).map_err(invalid)?;
        let data = rest.secrets.iter_mut().chain(&mut rest.configs).map(|data| &mut data.labels);
        for labels in data.chain(rest.networks.iter_mut().map(|network| &mut network.labels)) {
            labels.insert(STACK_LABEL.to_owned(), name.to_string());
        }
        let mut seen = BTreeMap::new();
        for (job, etag) in etags {
            seen.extend(parse_etag(etag)?.map(|etag| (job.clone(), etag.edited)));
        }
        let sent_jobs = std::mem::take(&mut rest.jobs);
        let mut stack = Self {
            namespace,
            name,
            jobs: Vec::new(),
            kept,
            restores: 0,
            stopped: BTreeSet::new(),
            seen,
            is_restore: false,
            is_image_update: false,
            restore: None,
            rest,
        };
        let mut errors = Errors::default();
        errors.duplicates("jobs", sent_jobs.iter().map(|job| &job.name));
        errors.duplicates("keepJobs", stack.rest.keep_jobs.iter());
        errors.duplicates("networks", stack.rest.networks.iter().map(|network| &network.name));
        errors.duplicates("secrets", stack.rest.secrets.iter().map(|data| &data.name));
        errors.duplicates("configs", stack.rest.configs.iter().map(|data| &data.name));
        for (index, sent) in sent_jobs.into_iter().enumerate() {
            match stack.job(sent) {
                Ok(spec) => stack.jobs.push(spec),
                Err(error) => errors.add(&format!("jobs[{index}]"), error),
            }
        }
        for (kind, index, data) in stack.data() {
            if let Err(list) = check_object(kind, &data.name, &data.labels, data.value.len()) {
                errors.add(
                    &format!("{kind}s[{index}]"),
                    ApiError::invalid(Reason::ArgumentInvalid, "it", list),
                );
            }
        }
        errors.into_result(&stack).map(|()| stack)
    }

    fn job(&self, mut sent: pb::JobSpec) -> Result<JobSpec, ApiError> {
        let stack = &mut sent.job_options.get_or_insert_default().stack;
        let fields = [("namespace", &mut sent.namespace, &self.namespace), ("stack", stack, &self.name)];
        for (field, value, wanted) in fields {
            if !value.is_empty() && value.as_str() != wanted.as_str() {
                return Err(invalid(Invalid::new(
                    field,
                    format!("must be {wanted}, as for the whole stack"),
                )));
            }
            *value = wanted.to_string();
        }
        pb::accept_spec(Some(sent))
    }

    /// The secrets and configs, each with its index in the request.
    pub(super) fn data(&self) -> impl Iterator<Item = (DataKind, usize, &pb::StackData)> {
        [(DataKind::Secret, &self.rest.secrets), (DataKind::Config, &self.rest.configs)]
            .into_iter()
            .flat_map(|(kind, all)| all.iter().enumerate().map(move |(index, data)| (kind, index, data)))
    }

    /// The keys of the secrets and configs that the stack writes or its jobs use.
    pub(super) fn data_keys(&self) -> Vec<String> {
        let own = self.data().map(|(kind, _, data)| (kind, data.name.as_str()));
        let containers = self.jobs.iter().flat_map(|spec| spec.containers.values());
        let used = containers.flat_map(|container| container.references()).map(|one| (one.kind, one.name()));
        let keys = own
            .chain(used)
            .map(|(kind, name)| DataId { kind, namespace: self.namespace.as_str(), name }.key());
        Vec::from_iter(keys.collect::<BTreeSet<_>>())
    }

    /// The jobs that the request applies or keeps.
    pub(super) fn job_names(&self) -> impl Iterator<Item = &Name> {
        self.jobs.iter().map(|spec| &spec.name).chain(&self.kept)
    }

    /// Whether the request wants one of its jobs to run.
    pub(super) fn starts(&self, job: &Name) -> bool {
        !self.rest.no_start && !self.stopped.contains(job)
    }

    pub(super) fn renews_volumes(&self, job: &Name) -> bool {
        self.rest.renew_anonymous_volumes.iter().any(|name| name == job.as_str())
    }

    pub(super) fn renewed_jobs(&self) -> Vec<Name> {
        self.job_names().filter(|job| self.renews_volumes(job)).cloned().collect()
    }

    pub(super) fn is_rollback(&self) -> bool {
        self.restores != 0
    }

    /// How an error refers to an object. The caller of a rollback has sent no list that an index could point into.
    pub(super) fn path(&self, kind: &str, index: usize, name: &str) -> String {
        if self.is_rollback() { format!("{kind}s.{name}") } else { format!("{kind}s[{index}]") }
    }

    /// The refusal of a rollback.
    pub(super) fn cannot_restore(&self, why: &str) -> ApiError {
        let Self { namespace, name, restores, .. } = self;
        let text = format!(
            "stack {namespace}/{name} cannot be rolled back to revision {restores}: {why}. Nothing was changed; choose \
             another revision, or deploy its files with quorate compose up"
        );
        ApiError::new(Reason::WrongState, text)
    }

    /// Fails unless an existing object, whose stack is `owner`, belongs to this one.
    pub(super) fn check_owner(&self, kind: &str, name: &str, owner: &str) -> Result<(), ApiError> {
        let what = format!("{kind} {}/{name}", self.namespace);
        let message = match owner {
            _ if owner == self.name.as_str() => return Ok(()),
            "" => {
                format!("{what} exists outside the stack: use another name, or run quorate {kind} rm {name}")
            }
            _ => format!("{what} belongs to stack {owner}: use another name or namespace"),
        };
        Err(ApiError::new(quorate_state::ErrorKind::AlreadyExists.into(), message))
    }
}

/// Checks the sources and the options that name jobs, and returns the jobs to keep.
fn check_options(request: &pb::StackSpec) -> Result<Vec<Name>, Invalid> {
    if request.sources.as_ref().is_some_and(|sources| sources.encoded_len() > MAX_VALUE_BYTES) {
        return Err(Invalid::new(
            "spec.sources",
            format!("exceed {} KiB: leave them out", MAX_VALUE_BYTES >> 10),
        ));
    }
    let is_applied = |name: &String| request.jobs.iter().any(|job| job.name == *name);
    if request.keep_jobs.iter().any(is_applied) {
        return Err(Invalid::new("spec.keepJobs", "must not name a job that is in jobs"));
    }
    if !request.keep_replicas.keys().all(|name| request.keep_jobs.contains(name)) {
        return Err(Invalid::new("spec.keepReplicas", "must name only jobs that are in keepJobs"));
    }
    if !request.renew_anonymous_volumes.iter().all(is_applied) {
        return Err(Invalid::new("spec.renewAnonymousVolumes", "must name only jobs that are in jobs"));
    }
    if request.origin.is_some() && !request.renew_anonymous_volumes.is_empty() {
        return Err(Invalid::new("spec.renewAnonymousVolumes", "a source never deletes data: leave it out"));
    }
    request.keep_jobs.iter().map(|name| Name::parse("spec.keepJobs", name)).collect()
}

/// Whether the request asks to resolve a job's image tags again.
pub(super) fn pulls(request: &pb::StackSpec, job: &Name) -> bool {
    request.pull || request.pull_jobs.iter().any(|name| name == job.as_str())
}

/// The errors of several objects. The first decides the reason.
#[derive(Default)]
pub(super) struct Errors {
    first: Option<ApiError>,
    violations: InvalidList,
    /// Those that the caller lacks for any of the objects.
    permissions: BTreeSet<String>,
}

impl Errors {
    /// Adds the error of the object at `path`.
    pub(super) fn add(&mut self, path: &str, error: ApiError) {
        for one in &error.violations.0 {
            self.violations.push(format!("{path}.{}", one.path), one.reason.as_str());
        }
        if error.violations.0.is_empty() {
            self.violations.push(path, error.message.as_str());
        }
        self.permissions.extend(missing_permissions(&error).map(str::to_owned));
        self.first.get_or_insert(error);
    }

    fn duplicates<'a>(&mut self, list: &str, names: impl Iterator<Item = &'a String>) {
        let mut seen = BTreeSet::new();
        for (index, _) in names.enumerate().filter(|(_, name)| !seen.insert(*name)) {
            self.add(&format!("{list}[{index}]"), invalid(Invalid::new("name", "is used twice")));
        }
    }

    pub(super) fn into_result(self, stack: &Stack) -> Result<(), ApiError> {
        let (Some(first), Some(cause)) = (self.first, self.violations.0.first()) else { return Ok(()) };
        let message = format!("stack {}/{} cannot be deployed: {cause}", stack.namespace, stack.name);
        let error = ApiError { message, violations: self.violations, ..first };
        Err(with_missing_permissions(error, self.permissions))
    }
}
