//! The permissions for the backup settings of a job or a policy.
//!
//! The settings of a job need them only when they change. A caller who may not export volumes can thus deploy a stack
//! whose backups an admin has set up.

use quorate_model::{JobSpec, options::BackupOptions, protection::is_directory};

use super::{
    Permission,
    change::{is_stored, named_volumes},
    spec::Requirement,
};
use crate::{
    State,
    volume::{backups::targets, reach},
};

/// A permission, and the field that needs it.
type Need = (Permission, &'static str);

/// The permissions that backup options need, apart from their hooks.
#[must_use]
pub fn of_options(state: &State, options: &BackupOptions) -> Vec<Need> {
    let BackupOptions {
        target,
        schedule,
        disabled,
        keep,
        // Only a target can have secrets.
        password_secret: _,
        credentials_secret: _,
        region: _,
        time_zone: _,
        max_pause: _,
        // See `changes_hooks`.
        before: _,
        after: _,
        hook_timeout: _,
        verify_every: _,
        limit_rate: _,
    } = options;
    let fields = [
        // Either can override the schedule of a policy.
        (!schedule.is_empty(), Permission::ExportVolume, "backup.schedule"),
        (*disabled, Permission::ExportVolume, "backup.disabled"),
        (!target.is_empty(), Permission::ExportVolume, "backup.target"),
        (!target.is_empty(), Permission::UseSecret, "backup.passwordSecret"),
        (is_directory(target), Permission::UseHostMount, "backup.target"),
        // restic runs in the network of the node.
        (targets::names_node(state, target), Permission::UseHostNamespace, "backup.target"),
        (keep.is_some(), Permission::DeleteVolume, "backup.keep"),
    ];
    fields
        .into_iter()
        .filter(|(is_used, ..)| *is_used)
        .map(|(_, permission, field)| (permission, field))
        .collect()
}

/// The first requirement of what submitting `spec` changes, for which `allows` is false.
#[must_use]
pub fn missing<'a>(
    state: &State,
    spec: &'a JobSpec,
    allows: impl Fn(Permission, Option<&str>) -> bool,
) -> Option<Requirement<'a>> {
    let stored = stored(state, spec);
    let wanted = settings(spec);
    let replaced = stored.map(settings).filter(|old| *old != wanted);
    let mut needs = Vec::new();
    if !is_established(state, spec, &wanted) {
        needs.extend(of_options(state, &wanted));
    }
    // Whoever may not give a job these settings may not take them away.
    needs.extend(replaced.iter().flat_map(|old| of_options(state, old)));
    if changes_hooks(state, spec) {
        needs.push((Permission::ExecTask, "a change of backup.before or backup.after"));
    }
    let changes_standby = stored.is_some_and(|old| {
        let changes_promise = old.promises_data() != spec.promises_data() && !spec.volumes.is_empty();
        changes_promise || old.job_options.standby != spec.job_options.standby
    });
    // Settings reach the paths of the stack through any volume that the job mounts, even read-only.
    let has_settings = wanted != BackupOptions::default() || spec.has_standby_settings();
    let may_join = stored
        .is_none_or(|old| old.job_options.stack != spec.job_options.stack || old.volumes != spec.volumes);
    if (replaced.is_some() || changes_standby || (has_settings && may_join))
        && reach::stack_writes_paths(state, spec)
    {
        needs.push((Permission::UseHostMount, "a change of backup or standby"));
    }
    let namespace = Some(spec.namespace.as_str());
    let (permission, field) = needs.into_iter().find(|(permission, _)| !allows(*permission, namespace))?;
    Some(Requirement { permission, namespace, field: field.to_owned() })
}

/// Whether `spec` gives an existing job a new hook. It would run in containers that the caller has not started.
#[must_use]
pub fn changes_hooks(state: &State, spec: &JobSpec) -> bool {
    let Some((stored, new)) = stored(state, spec).zip(spec.job_options.backup.as_deref()) else {
        return false;
    };
    let old = stored.job_options.backup.as_deref().cloned().unwrap_or_default();
    [(&old.before, &new.before), (&old.after, &new.after)]
        .iter()
        .any(|(old, new)| !new.is_empty() && old != new)
}

fn stored<'a>(state: &'a State, spec: &JobSpec) -> Option<&'a JobSpec> {
    state.job_named(&spec.namespace, &spec.name)?.spec().map(|stored| &**stored)
}

/// The backup options of a job, without its hooks.
fn settings(spec: &JobSpec) -> BackupOptions {
    let options = spec.job_options.backup.as_deref().cloned().unwrap_or_default();
    BackupOptions { before: Vec::new(), after: Vec::new(), hook_timeout: String::new(), ..options }
}

/// Whether the job or its stack has these settings already, and they reach no further volume that exists.
fn is_established(state: &State, spec: &JobSpec, wanted: &BackupOptions) -> bool {
    if *wanted == BackupOptions::default() {
        return true;
    }
    let stack = &spec.job_options.stack;
    let is_peer = |other: &&JobSpec| {
        other.name == spec.name || (!stack.is_empty() && other.job_options.stack == *stack)
    };
    let specs =
        state.jobs_by_name(Some(&spec.namespace), None).filter_map(|job| job.spec().map(|one| &**one));
    let alike: Vec<&JobSpec> = specs.filter(is_peer).filter(|other| settings(other) == *wanted).collect();
    let covered: Vec<_> = alike.iter().flat_map(|other| named_volumes(other)).collect();
    let reaches_further = named_volumes(spec).any(|(_, name)| {
        is_stored(state, spec, &name) && !covered.iter().any(|(_, theirs)| theirs.overlaps(&name))
    });
    !alike.is_empty() && !reaches_further
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_model::{JobKind, Volume, VolumeOptions, options::RetentionOptions, secret::DataKind};
    use quorate_proto::state::AuditContext;

    use super::*;
    use crate::{
        Actor, Command, Envelope,
        lab::{self, Lab},
        pb::{
            SecretContent, SecretKeyringInit, SecretWrite, VolumeCreate, secret_operation,
            volume_operation::Action,
        },
        secret::DataId,
    };

    const TARGET: &str = "s3:https://s3.example.com/backups";

    fn job(name: &str, edit: impl FnOnce(&mut BackupOptions)) -> JobSpec {
        let mut backup = BackupOptions {
            target: TARGET.into(),
            password_secret: "restic".into(),
            credentials_secret: "restic".into(),
            schedule: "@daily".into(),
            keep: Some(RetentionOptions { daily: 14, ..Default::default() }),
            before: vec!["dump".into()],
            ..BackupOptions::default()
        };
        edit(&mut backup);
        let mut spec = lab::spec(name, JobKind::Service { replicas: 1 }).unwrap();
        spec.job_options.stack = "shop".into();
        spec.job_options.backup = Some(Box::new(backup));
        spec
    }

    fn deployed() -> Lab {
        let mut lab = Lab::new();
        let keyring = SecretKeyringInit { key_id: "k".into(), wrapped: "w".into(), ..Default::default() };
        lab.done(secret_operation::Action::InitKeyring(keyring).into()).unwrap();
        let id = DataId { kind: DataKind::Secret, namespace: "default", name: "restic" };
        let content = Some(SecretContent { data: "sealed".into(), size: 1, ..Default::default() });
        let write = SecretWrite { id: Some(id.stored()), content, key_id: "k".into(), ..Default::default() };
        lab.done(secret_operation::Action::Create(write).into()).unwrap();
        lab.job(job("db", |_| {})).unwrap();
        lab
    }

    /// What a deploy token lacks.
    fn lacks(lab: &Lab, spec: &JobSpec) -> Option<Permission> {
        missing(&lab.state, spec, |permission, _| permission == Permission::UseSecret)
            .map(|one| one.permission)
    }

    #[test]
    fn only_a_change_of_the_settings_needs_their_permissions() {
        let mut lab = deployed();
        assert_eq!(lacks(&lab, &job("db", |_| {})), None);
        assert_eq!(lacks(&lab, &job("db", |backup| backup.before.clear())), None);
        assert_eq!(lacks(&lab, &job("new", |backup| backup.after.push("own".into()))), None);
        assert_eq!(
            lacks(&lab, &job("db", |backup| backup.after.push("sh".into()))),
            Some(Permission::ExecTask)
        );
        let changes: [fn(&mut BackupOptions); 3] = [
            |backup| backup.target.push('2'),
            |backup| backup.keep = None,
            |backup| *backup = BackupOptions::default(),
        ];
        for change in changes {
            assert_eq!(lacks(&lab, &job("db", change)), Some(Permission::ExportVolume));
        }

        let mut mounting = job("db", |_| {});
        let options = VolumeOptions { managed: true, ..VolumeOptions::default() };
        mounting.volumes.insert("data".parse().unwrap(), Volume::Named { source: "other".into(), options });
        assert_eq!(lacks(&lab, &mounting), None);
        let create =
            VolumeCreate { namespace: "default".into(), name: "other".into(), ..VolumeCreate::default() };
        lab.done(Action::Create(create).into()).unwrap();
        assert_eq!(lacks(&lab, &mounting), Some(Permission::ExportVolume), "its retention would apply there");
    }

    #[test]
    fn a_target_on_a_node_needs_the_network_of_the_node() {
        let mut lab = Lab::new();
        let node = lab.node(1, quorate_model::Resources { cpu_millis: 1000, memory_bytes: 1 << 30 }).unwrap();
        let name = lab.state.node(node).unwrap().name.to_string();
        for (host, is_restricted) in [("127.0.0.1", true), (name.as_str(), true), ("s3.example.com", false)] {
            let options =
                BackupOptions { target: format!("s3:http://{host}:9000/b"), ..BackupOptions::default() };
            let needs = of_options(&lab.state, &options);
            assert_eq!(
                needs.contains(&(Permission::UseHostNamespace, "backup.target")),
                is_restricted,
                "{host}"
            );
        }
    }

    #[test]
    fn a_target_stays_confined_if_a_confined_caller_has_introduced_it() {
        let mut lab = deployed();
        let own = format!("{TARGET}2");
        for spec in [job("same", |_| {}), job("own", |backup| backup.target.clone_from(&own))] {
            lab.push(&Envelope {
                proposed_at: lab.now,
                fence: None,
                actor: Actor::User("ci".into()),
                request: None,
                trace: None,
                audit: Some(Arc::new(AuditContext { confined: true, ..AuditContext::default() })),
                command: Command::ApplyJob { spec: Arc::new(spec), expect: None },
            });
        }
        lab.job(job("of-admin", |backup| backup.target.clone_from(&own))).unwrap();
        assert!(!targets::is_confined(&lab.state, "default", TARGET));
        assert!(targets::is_confined(&lab.state, "default", &own));
    }
}
