//! The checks from which rules are built. Pure logic.

use quorate_model::{Job, JobSpec, JobVersion, Name, secret::DataKind};
use quorate_state::{
    State,
    access::{Grants, Permission, audit_log::clip, backups, change, spec},
    pb::AuditContext,
    secret::DataId,
    volume::reach,
};
use quorate_wire::{
    api::namespace,
    status::{ApiError, Reason, missing_permissions, with_missing_permissions},
};

use super::caller::{Caller, Credential};
use crate::request::lookup::find_task;

/// How a call gets into the audit log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Audit {
    /// It is a read or a dry run.
    No,
    /// One event, in the same log entry as its command if it has one.
    Once,
    /// It acts outside the state machine, so one event is committed before it runs and another one afterwards.
    Around,
}

/// Evaluates the rule of one request. It keeps the first failure, and describes the request even if it is denied.
pub(super) struct Check<'a> {
    pub(super) view: &'a State,
    caller: &'a Caller,
    pub(super) verdict: Verdict,
}

/// The result of a rule.
pub(crate) struct Verdict {
    pub(crate) error: Option<ApiError>,
    pub(crate) audit: Audit,
    /// An empty namespace means all of them.
    pub(crate) context: AuditContext,
}

impl<'a> Check<'a> {
    pub(super) fn new(view: &'a State, caller: &'a Caller, audit: Audit) -> Self {
        Self { view, caller, verdict: Verdict { error: None, audit, context: AuditContext::default() } }
    }

    pub(super) fn require(&mut self, result: Result<(), ApiError>) -> &mut Self {
        if self.verdict.error.is_none() {
            self.verdict.error = result.err();
        }
        self
    }

    /// The request is about this cluster-wide object.
    pub(super) fn target(&mut self, name: &str) -> &mut Self {
        self.verdict.context.target = clip(name);
        self
    }

    /// The request is about this object. An empty namespace is the default one.
    pub(super) fn object(&mut self, space: &str, name: &str) -> &mut Self {
        match namespace(space) {
            Ok(space) => self.verdict.context.namespace = space.to_string(),
            Err(_) if self.caller.grants.is_admin() => {}
            Err(invalid) => return self.require(Err(invalid)),
        }
        self.target(name)
    }

    /// The request lists a namespace, or all of them if it names neither a namespace nor a job.
    pub(super) fn listing(&mut self, space: &str, job: &str) -> &mut Self {
        if space.is_empty() && job.is_empty() { self } else { self.object(space, job) }
    }

    /// Describes the request in the audit log. Never pass a value that may be secret.
    pub(super) fn detail(&mut self, text: impl AsRef<str>) -> &mut Self {
        self.verdict.context.detail = clip(text.as_ref());
        self
    }

    /// A dry run needs the same permissions, but is not audited.
    pub(super) fn dry_run(&mut self, dry_run: bool) -> &mut Self {
        if dry_run {
            self.verdict.audit = Audit::No;
        }
        self
    }

    /// Any authenticated user may make the request.
    pub(super) fn anyone(&mut self) -> &mut Self {
        self
    }

    /// Requires a permission in the request's namespace.
    pub(super) fn needs(&mut self, permission: Permission) -> &mut Self {
        self.needs_because(permission, "")
    }

    /// Like [`Self::needs`], with a clause that follows the permission in a denial.
    pub(super) fn needs_because(&mut self, permission: Permission, cause: &str) -> &mut Self {
        let space = Some(self.verdict.context.namespace.as_str()).filter(|space| !space.is_empty());
        if self.caller.grants.allows(permission, space) {
            return self;
        }
        let advice =
            if space.is_none() && permission.is_namespaced() { ": specify a namespace" } else { cause };
        let error = denied(self.caller, permission, space, advice);
        self.require(Err(error))
    }

    /// Requires every permission, because the request could be used to gain them.
    pub(super) fn admin(&mut self) -> &mut Self {
        self.only(self.caller.grants.is_admin(), "needs the admin policy")
    }

    /// Requires a manager's own certificate.
    pub(super) fn manager(&mut self) -> &mut Self {
        self.only(matches!(self.caller.credential, Credential::Manager(_)), "is only for managers")
    }

    fn only(&mut self, allowed: bool, why: &str) -> &mut Self {
        let text = || format!("permission denied for {}: this operation {why}", self.caller.name);
        let result = if allowed { Ok(()) } else { Err(ApiError::new(Reason::PermissionDenied, text())) };
        self.require(result)
    }

    /// Requires what the request's job needs in every version that runs or can return: controlling a job amounts to
    /// running it, and a failed update can bring back an earlier version.
    pub(super) fn controls_job(&mut self) -> &mut Self {
        if self.caller.grants.is_admin() {
            return self;
        }
        let AuditContext { namespace, target, .. } = &self.verdict.context;
        let key = namespace.parse::<Name>().ok().zip(target.parse::<Name>().ok());
        let Some(job) = key.and_then(|(space, name)| self.view.job_named(&space, &name)) else { return self };
        let result = self.view.runnable_specs(job).try_for_each(|(version, spec)| {
            check_spec(self.view, self.caller, spec, Rules::Stored)
                .map_err(|error| of_version(error, job, version))
        });
        self.require(result)
    }

    /// See [`check_users_of`].
    pub(super) fn controls_users_of(&mut self, kind: DataKind, name: &str) -> &mut Self {
        let id = DataId { kind, namespace: &self.verdict.context.namespace, name };
        let result = check_users_of(self.view, self.caller, id, Rules::Stored);
        self.require(result)
    }

    /// Requires the root-equivalent permissions of the jobs that mount a volume, which can hold a script.
    pub(super) fn writes_volume(&mut self, name: &str) -> &mut Self {
        let caller = self.caller;
        let Ok(space) = self.verdict.context.namespace.parse::<Name>() else { return self };
        let allows = |permission: Permission, space: Option<&str>| caller.grants.allows(permission, space);
        let Some((permission, job)) = change::missing_for_upload(self.view, &space, name, allows) else {
            return self;
        };
        let why = format!(
            ", which job {job} needs: that job mounts the volume, and could run what is copied there"
        );
        self.require(Err(denied(caller, permission, Some(space.as_str()), &why)))
    }

    /// Requires `use host-mount` if the volume `name`, or one that is copied with it, stands for a path.
    pub(super) fn reaches_paths(&mut self, name: &str) -> &mut Self {
        let is_path =
            !name.is_empty() && reach::involves_paths(self.view, &self.verdict.context.namespace, name);
        if is_path { self.needs(Permission::UseHostMount) } else { self }
    }

    /// Requires a permission in the namespace of a task. Unless it only reads, the task's spec is checked too.
    pub(super) fn task(&mut self, reference: &str, permission: Permission) -> &mut Self {
        let view = self.view;
        let caller = self.caller;
        let found = find_task(view, reference);
        let job: Option<&Job> = found.as_ref().ok().and_then(|task| view.job(task.job)).map(|job| &**job);
        if let Some((slot, _)) = reference.split_once('[') {
            let space = slot.split_once('/').map_or("", |(space, _)| space);
            self.object(space, reference).needs(permission);
        } else if !caller.grants.allows(permission, job.map(|job| job.namespace.as_str())) {
            // The same error for a foreign and a missing task, and without the namespace.
            let text = format!(
                "task {:?} does not exist, or {} lacks the permission \"{permission}\" in its namespace",
                clip(reference),
                caller.name
            );
            self.require(Err(denial(text, permission)));
        }
        match (&found, job) {
            (Ok(task), Some(job)) => {
                self.object(job.namespace.as_str(), &format!("{}[{}] {}", job.name, task.slot, task.id))
            }
            _ => self.target(reference),
        };
        if permission.verb() == "read" || caller.grants.is_admin() {
            return self;
        }
        // A command does whatever the task can, while stopping or restarting it changes nothing that it runs.
        let rules = if permission == Permission::ExecTask { Rules::Inputs } else { Rules::Stored };
        // The handler's newer view might find a task that is missing here, so that is an error too.
        self.require(found.and_then(|task| {
            view.spec_of(&task).map_or(Ok(()), |spec| check_spec(view, caller, spec, rules))
        }))
    }

    /// Requires all of `grants`: nobody grants or takes away more than they hold.
    pub(super) fn holds(&mut self, grants: &Grants) -> &mut Self {
        let excess =
            grants.iter().find(|(permission, space)| !self.caller.grants.allows(*permission, *space));
        let why = ", and cannot grant or revoke it";
        self.require(
            excess.map_or(Ok(()), |(permission, space)| Err(denied(self.caller, permission, space, why))),
        )
    }
}

/// The rules that a spec is checked against.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rules {
    /// Those that every stored job was admitted by.
    Stored,
    /// Also the rule for the volumes that its tasks write, for a caller who puts a command or a file into them.
    Inputs,
    /// Also those for a change of what its tasks run.
    All,
}

/// Checks a spec that the caller submits.
pub(super) fn check_submission(view: &State, caller: &Caller, spec: &JobSpec) -> Result<(), ApiError> {
    check_until_first(view, caller, spec).map_err(|error| with_all_missing(error, view, caller, spec))
}

fn check_until_first(view: &State, caller: &Caller, spec: &JobSpec) -> Result<(), ApiError> {
    check_spec(view, caller, spec, Rules::All).or_else(|error| {
        // A hook is a command in the tasks that stay.
        let rules = if backups::changes_hooks(view, spec) { Rules::Inputs } else { Rules::Stored };
        if change::keeps_tasks(view, spec) { check_spec(view, caller, spec, rules) } else { Err(error) }
    })?;
    if caller.grants.is_admin() {
        return Ok(());
    }
    let missing = backups::missing(view, spec, |permission, space| caller.grants.allows(permission, space));
    missing.map_or(Ok(()), |missing| Err(lacking(caller, spec, &missing)))
}

/// A secret or config can be a script, so writing it needs the root-equivalent permissions of the jobs that use it, in any
/// version that runs or can return.
pub(super) fn check_users_of(
    view: &State,
    caller: &Caller,
    id: DataId<'_>,
    rules: Rules,
) -> Result<(), ApiError> {
    let Some(space) = id.namespace.parse::<Name>().ok().filter(|_| !caller.grants.is_admin()) else {
        return Ok(());
    };
    let uses = |spec: &JobSpec| {
        let mut references = spec.containers.values().flat_map(|container| container.references());
        references.any(|reference| reference.kind == id.kind && reference.name() == id.name)
    };
    let allows = |permission: Permission, space: Option<&str>| {
        !permission.is_root_equivalent() || caller.grants.allows(permission, space)
    };
    for job in view.jobs_by_name(Some(&space), None).filter(|job| job.specs.values().any(|spec| uses(spec))) {
        for (version, spec) in view.runnable_specs(job).filter(|(_, spec)| uses(spec)) {
            check_spec_with(view, caller, spec, rules, allows)
                .map_err(|error| of_version(error, job, version))?;
        }
    }
    Ok(())
}

/// Says so if it is an earlier version that needs the permission.
fn of_version(mut error: ApiError, job: &Job, version: JobVersion) -> ApiError {
    if version != job.version {
        error.message.push_str(&format!(
            " (in version {version}, which still runs or to which a failed update would return: wait until version {} \
             is deployed, or purge the job)",
            job.version
        ));
    }
    error
}

fn check_spec(view: &State, caller: &Caller, spec: &JobSpec, rules: Rules) -> Result<(), ApiError> {
    if caller.grants.is_admin() {
        return Ok(());
    }
    check_spec_with(view, caller, spec, rules, |permission, space| caller.grants.allows(permission, space))
}

fn check_spec_with(
    view: &State,
    caller: &Caller,
    spec: &JobSpec,
    rules: Rules,
    allows: impl Fn(Permission, Option<&str>) -> bool,
) -> Result<(), ApiError> {
    let missing = first_missing(view, spec, rules, allows);
    missing.map_or(Ok(()), |missing| Err(lacking(caller, spec, &missing)))
}

fn first_missing<'a>(
    view: &State,
    spec: &'a JobSpec,
    rules: Rules,
    allows: impl Fn(Permission, Option<&str>) -> bool,
) -> Option<spec::Requirement<'a>> {
    spec::missing(view, spec, &allows)
        .or_else(|| (rules == Rules::All).then(|| change::missing(view, spec, &allows))?)
        .or_else(|| (rules != Rules::Stored).then(|| change::missing_for_volumes(view, spec, &allows))?)
}

/// Completes the refusal of a submission with the other permissions that it needs, so that one correction is enough.
fn with_all_missing(mut error: ApiError, view: &State, caller: &Caller, spec: &JobSpec) -> ApiError {
    let mut missing: Vec<spec::Requirement<'_>> = Vec::new();
    loop {
        let allows = |permission: Permission, space: Option<&str>| {
            caller.grants.allows(permission, space) || missing.iter().any(|one| one.permission == permission)
        };
        let next =
            first_missing(view, spec, Rules::All, allows).or_else(|| backups::missing(view, spec, allows));
        // A requirement that no permission meets would be found for ever.
        match next.filter(|next| missing.iter().all(|one| one.permission != next.permission)) {
            Some(next) => missing.push(next),
            None => break,
        }
    }
    let named: Vec<String> = missing_permissions(&error).map(str::to_owned).collect();
    missing.retain(|one| !named.contains(&one.permission.to_string()));
    let others: Vec<String> =
        missing.iter().map(|one| format!("\"{}\" for {}", one.permission, one.field)).collect();
    if !others.is_empty() {
        error.message.push_str(&format!(". It also lacks {}", others.join(", and ")));
    }
    with_missing_permissions(
        error,
        named.into_iter().chain(missing.iter().map(|one| one.permission.to_string())),
    )
}

fn lacking(caller: &Caller, spec: &JobSpec, missing: &spec::Requirement<'_>) -> ApiError {
    let mut why = format!(", which {} of job {}/{} needs", missing.field, spec.namespace, spec.name);
    if missing.permission == Permission::UseHostPort {
        why.push_str(
            ": remove the port if only other jobs use it, or see the open ports in quorate network status",
        );
    } else if missing.permission.is_root_equivalent() {
        why.push_str(": it amounts to root on the node");
    } else if missing.namespace != Some(spec.namespace.as_str()) {
        why.push_str(&format!(
            ": start the volume's source with {}_ to keep it in this namespace",
            spec.namespace
        ));
    }
    denied(caller, missing.permission, missing.namespace, &why)
}

fn denied(caller: &Caller, permission: Permission, space: Option<&str>, why: &str) -> ApiError {
    let space = space.filter(|_| permission.is_namespaced());
    let place = match space {
        Some(space) => format!(" in namespace {space}"),
        None if permission.is_namespaced() => " across all namespaces".to_owned(),
        None => String::new(),
    };
    let error =
        denial(format!("{} lacks the permission \"{permission}\"{place}{why}", caller.name), permission);
    space.into_iter().fold(error, |error, space| error.with("namespace", space))
}

fn denial(text: String, permission: Permission) -> ApiError {
    let error = ApiError::new(Reason::PermissionDenied, text)
        .with("verb", permission.verb())
        .with("resource", permission.resource());
    with_missing_permissions(error, [permission.to_string()])
}
