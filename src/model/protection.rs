//! The rules and defaults of backups and standby copies, which jobs and volume policies share.

pub mod endpoint;

use std::time::Duration;

use quorate_base::time::format_duration;
use quorate_proto::common::VolumePolicy;

use crate::{
    Invalid, InvalidList, JobSpec, Name,
    options::{self, BackupOptions, StandbyOptions, check::check_field, format::duration, set_fields},
    quantity,
    volume::{MAX_NAME, check_name},
};

/// Below this rate, the buffers along the way would drain too slowly for the managers' time limits.
pub const MIN_RATE: u64 = 16 << 10;
const DEFAULT_PAUSE: Duration = Duration::from_secs(10);
const MIN_PAUSE: Duration = Duration::from_millis(100);
const MAX_PAUSE: Duration = Duration::from_secs(600);
const DEFAULT_HOOK_TIMEOUT: Duration = Duration::from_secs(600);
/// Each update of a standby copy is a write to the Raft log.
pub(crate) const MIN_INTERVAL: Duration = Duration::from_secs(5);
const MAX_TARGET_BYTES: usize = 1024;
const MAX_WORD_BYTES: usize = 255;

/// The value of a `maxPause` field.
#[must_use]
pub fn max_pause(text: &str) -> Duration {
    duration(text).unwrap_or(DEFAULT_PAUSE)
}

/// The time limit of each hook.
#[must_use]
pub fn hook_timeout(options: &BackupOptions) -> Duration {
    duration(&options.hook_timeout).unwrap_or(DEFAULT_HOOK_TIMEOUT)
}

/// How often a backup is read back in full. If `None`, the repository is checked in daily shares instead.
#[must_use]
pub fn verify_every(options: &BackupOptions) -> Option<Duration> {
    duration(&options.verify_every)
}

/// Whether backups are made without a request.
#[must_use]
pub fn is_scheduled(options: &BackupOptions) -> bool {
    !options.disabled && !options.schedule.is_empty()
}

/// Whether the target is a path on a node, as opposed to S3.
#[must_use]
pub fn is_directory(target: &str) -> bool {
    target.starts_with('/')
}

/// The names of the secrets that backups read.
pub fn secrets(options: &BackupOptions) -> impl Iterator<Item = &str> {
    [&options.password_secret, &options.credentials_secret]
        .into_iter()
        .map(String::as_str)
        .filter(|name| !name.is_empty())
}

/// Only the fields that say where the repository is and how to open it.
#[must_use]
pub fn repository(options: &BackupOptions) -> BackupOptions {
    BackupOptions {
        target: options.target.clone(),
        password_secret: options.password_secret.clone(),
        credentials_secret: options.credentials_secret.clone(),
        region: options.region.clone(),
        ..BackupOptions::default()
    }
}

/// How often the standby copy is updated. `None` if there is to be none.
#[must_use]
pub fn standby_interval(options: &StandbyOptions) -> Option<Duration> {
    duration(&options.every).filter(|_| !options.disabled)
}

/// The age up to which the standby copy is promoted automatically. `None` if it never is.
#[must_use]
pub fn promotion_limit(options: &StandbyOptions) -> Option<Duration> {
    duration(&options.max_age).filter(|_| options.auto_promote && !options.disabled)
}

fn fill<T: Clone + Default + PartialEq>(own: &mut T, wider: &T) {
    if *own == T::default() {
        own.clone_from(wider);
    }
}

/// Completes `own` from a wider policy. Hooks belong to their job, and are not inherited.
pub fn inherit_backup(own: &mut BackupOptions, wider: &BackupOptions) {
    // One target's credentials must never be sent to another.
    if own.target.is_empty() {
        own.target.clone_from(&wider.target);
        own.password_secret.clone_from(&wider.password_secret);
        own.credentials_secret.clone_from(&wider.credentials_secret);
        own.region.clone_from(&wider.region);
    }
    // A schedule of its own overrides a wider `disabled`.
    if own.schedule.is_empty() {
        own.disabled |= wider.disabled;
    }
    fill(&mut own.schedule, &wider.schedule);
    fill(&mut own.time_zone, &wider.time_zone);
    fill(&mut own.keep, &wider.keep);
    fill(&mut own.max_pause, &wider.max_pause);
    fill(&mut own.verify_every, &wider.verify_every);
    fill(&mut own.limit_rate, &wider.limit_rate);
}

/// Completes `own` from a wider policy.
pub fn inherit_standby(own: &mut StandbyOptions, wider: &StandbyOptions) {
    // Whoever sets the interval also decides whether data may be given up automatically.
    if own.every.is_empty() {
        own.disabled |= wider.disabled;
        own.auto_promote |= wider.auto_promote;
    }
    own.sync |= wider.sync;
    fill(&mut own.every, &wider.every);
    fill(&mut own.node, &wider.node);
    fill(&mut own.max_age, &wider.max_age);
    fill(&mut own.max_pause, &wider.max_pause);
    fill(&mut own.limit_rate, &wider.limit_rate);
}

/// Checks a limit in bytes per second, where 0 means none.
///
/// # Errors
/// It is too low.
pub fn check_rate(path: &str, rate: u64) -> Result<(), Invalid> {
    if (1..MIN_RATE).contains(&rate) {
        return Err(Invalid::new(path, format!("too low: at least {}", quantity::memory(MIN_RATE))));
    }
    Ok(())
}

pub(crate) fn check(spec: &JobSpec, out: &mut InvalidList) {
    if let Some(backup) = &spec.job_options.backup {
        check_backup(backup, out);
    }
    let Some(standby) = &spec.job_options.standby else { return };
    if spec.survives_node_loss() {
        let mut completed = StandbyOptions::clone(standby);
        crate::survival::complete_standby(&mut completed);
        return check_standby(&completed, out);
    }
    check_standby(standby, out);
    // A default for all services of a stack also reaches those without data.
    let has_volumes = spec.volume_requests().next().is_some();
    if standby.auto_promote && has_volumes && !spec.single_instance() {
        let reason =
            "a task on a node that is only cut off would go on writing: set onNodeLoss.singleInstance";
        out.push("standby.autoPromote", reason);
    }
}

/// Gives a policy's options their canonical form.
pub fn normalize(policy: &mut VolumePolicy) {
    policy.backup.iter_mut().for_each(options::normalize);
    policy.standby.iter_mut().for_each(options::normalize);
    policy.backup = policy.backup.as_ref().and_then(options::if_set);
    policy.standby = policy.standby.as_ref().and_then(options::if_set);
}

/// What a policy is for, in words.
#[must_use]
pub fn scope(policy: &VolumePolicy) -> String {
    let VolumePolicy { namespace, stack, volume, .. } = policy;
    match (stack.as_str(), volume.as_str()) {
        ("", "") => format!("namespace {namespace}"),
        (stack, "") => format!("stack {namespace}/{stack}"),
        (_, volume) => format!("volume {namespace}/{volume}"),
    }
}

/// Checks what a policy is for.
pub fn check_scope(policy: &VolumePolicy, out: &mut InvalidList) {
    out.0.extend(Name::parse("namespace", &policy.namespace).err());
    if !policy.stack.is_empty() {
        out.0.extend(Name::parse("stack", &policy.stack).err());
    }
    if !policy.volume.is_empty() {
        out.0.extend(check_name("volume", &policy.volume, MAX_NAME).err());
    }
    if !policy.stack.is_empty() && !policy.volume.is_empty() {
        out.push("volume", "a policy is for a stack or for a volume: remove one of them");
    }
}

/// Checks a policy, apart from its schedule: see [`crate::batch::Schedule::of_backup`].
///
/// # Errors
/// Everything that is wrong with it.
pub fn check_policy(policy: &VolumePolicy) -> Result<(), InvalidList> {
    let mut out = InvalidList::default();
    check_scope(policy, &mut out);
    let backup = policy.backup.clone().unwrap_or_default();
    let standby = policy.standby.clone().unwrap_or_default();
    for field in [set_fields("backup.", &backup), set_fields("standby.", &standby)].concat() {
        check_field(&field, false, &mut out);
    }
    // The rules between fields would report a malformed value a second time.
    out.into_result()?;

    let mut out = InvalidList::default();
    check_backup(&backup, &mut out);
    check_standby(&standby, &mut out);
    if !backup.before.is_empty() || !backup.after.is_empty() {
        out.push("backup.before", "hooks run in a job's tasks: set them in that job");
    }
    if policy.backup.is_none() && policy.standby.is_none() {
        out.push("backup", "the policy sets nothing: give it a target, a schedule or a standby interval");
    }
    let is_for_namespace = policy.stack.is_empty() && policy.volume.is_empty();
    let is_complete = !backup.target.is_empty() && !backup.schedule.is_empty();
    if policy.cluster_state && !(is_for_namespace && is_complete) {
        out.push("clusterState", "needs the policy of a whole namespace, with a target and a schedule");
    }
    out.into_result()
}

fn check_backup(options: &BackupOptions, out: &mut InvalidList) {
    let BackupOptions { target, password_secret, credentials_secret, region, .. } = options;
    if target.is_empty() {
        if repository(options) != BackupOptions::default() {
            out.push(
                "backup.target",
                "is missing: secrets and a region are inherited only with their target",
            );
        }
    } else if let Err(reason) = check_target(target) {
        out.push("backup.target", reason);
    } else if password_secret.is_empty() {
        out.push("backup.passwordSecret", "is missing: name the secret with the repository's password");
    } else if !is_directory(target) && credentials_secret.is_empty() {
        out.push("backup.credentialsSecret", "is missing: name the secret with the S3 access key");
    }
    for (path, word) in [
        ("backup.passwordSecret", password_secret),
        ("backup.credentialsSecret", credentials_secret),
        ("backup.region", region),
    ] {
        if word.len() > MAX_WORD_BYTES {
            out.push(path, format!("too long: at most {MAX_WORD_BYTES} bytes"));
        }
    }
    check_pause("backup.maxPause", &options.max_pause, out);
    out.0.extend(check_rate("backup.limitRate", options.limit_rate).err());
}

/// The endpoint is always explicit, so that data never goes to a library's default.
fn check_target(target: &str) -> Result<(), String> {
    if target.len() > MAX_TARGET_BYTES || target.chars().any(char::is_control) {
        return Err(format!("must have at most {MAX_TARGET_BYTES} bytes and no control characters"));
    }
    if is_directory(target) {
        return Ok(());
    }
    let expected = || "expected s3:https://HOST/BUCKET/PREFIX or an absolute path".to_owned();
    let url = target.strip_prefix("s3:").ok_or_else(expected)?;
    let address =
        url.strip_prefix("https://").or_else(|| url.strip_prefix("http://")).ok_or_else(expected)?;
    if address.contains('@') {
        return Err(
            "must not contain credentials: put them in a secret, and set credentialsSecret".to_owned()
        );
    }
    let (host, path) = address.split_once('/').ok_or_else(expected)?;
    let has_bucket = path.split('/').next().is_some_and(|bucket| !bucket.is_empty());
    let is_plain = !address.contains([' ', '?', '#']);
    if host.is_empty() || !has_bucket || !is_plain { Err(expected()) } else { Ok(()) }
}

fn check_standby(options: &StandbyOptions, out: &mut InvalidList) {
    let every = duration(&options.every);
    if every.is_some_and(|every| every < MIN_INTERVAL) {
        out.push("standby.every", format!("too short: at least {}", format_duration(MIN_INTERVAL)));
    }
    match duration(&options.max_age) {
        None if options.auto_promote && !options.sync => {
            out.push(
                "standby.maxAge",
                "is missing: say how much an automatic promotion may lose, such as 5m",
            );
        }
        Some(limit) if every.is_some_and(|every| limit <= every) => {
            out.push("standby.maxAge", "must be longer than standby.every, or the copy would be too old");
        }
        _ => {}
    }
    check_pause("standby.maxPause", &options.max_pause, out);
    out.0.extend(check_rate("standby.limitRate", options.limit_rate).err());
}

fn check_pause(path: &str, text: &str, out: &mut InvalidList) {
    if !(MIN_PAUSE..=MAX_PAUSE).contains(&max_pause(text)) {
        let range = format!("{} to {}", format_duration(MIN_PAUSE), format_duration(MAX_PAUSE));
        out.push(path, format!("out of range: use {range}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn s3(target: &str) -> BackupOptions {
        BackupOptions {
            target: target.into(),
            password_secret: "password".into(),
            credentials_secret: "key".into(),
            ..BackupOptions::default()
        }
    }

    fn problems(backup: BackupOptions) -> Vec<String> {
        let policy = VolumePolicy { namespace: "shop".into(), backup: Some(backup), ..Default::default() };
        check_policy(&policy).err().into_iter().flat_map(|list| list.0).map(|one| one.path).collect()
    }

    #[test]
    fn a_target_names_its_endpoint_and_its_secrets() {
        for target in
            ["s3:https://s3.example.com/bucket", "s3:http://10.0.0.1:9000/b/prefix", "/mnt/my backups"]
        {
            assert_eq!(problems(s3(target)), [""; 0], "{target}");
        }
        for target in
            ["s3:bucket/a", "s3://bucket", "s3:https://host", "s3:https://a:b@host/c", "sftp:a:/b", "dir"]
        {
            assert_eq!(problems(s3(target)), ["backup.target"], "{target}");
        }
        let anonymous = BackupOptions { credentials_secret: String::new(), ..s3("s3:https://host/bucket") };
        assert_eq!(problems(anonymous), ["backup.credentialsSecret"]);
        assert_eq!(problems(s3("")), ["backup.target"]);
    }

    #[test]
    fn a_narrower_policy_inherits_a_target_only_as_a_whole() {
        let wider =
            BackupOptions { schedule: "@daily".into(), disabled: true, ..s3("s3:https://host/bucket") };
        let mut own =
            BackupOptions { target: "/mnt".into(), password_secret: "own".into(), ..Default::default() };
        inherit_backup(&mut own, &wider);
        assert_eq!(Vec::from_iter(secrets(&own)), ["own"]);
        assert!(!is_scheduled(&own));

        let mut own = BackupOptions { schedule: "@hourly".into(), ..Default::default() };
        inherit_backup(&mut own, &wider);
        assert_eq!(repository(&own), repository(&wider));
        assert!(is_scheduled(&own));
    }
}
