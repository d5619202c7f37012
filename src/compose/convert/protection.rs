//! The `backup` and `standby` of `x-quorate`. A volume may set them, but they are fields of the jobs that mount it.

use super::Context;
use crate::load::{BACKUP_SECRETS, merge};
use crate::tree::Node;

pub(crate) const FIELDS: [&str; 2] = ["backup", "standby"];
/// The keys within those fields that only a service can set.
pub(crate) const HOOKS: [&str; 2] = ["before", "after"];

/// Moves the fields from the job's volumes to the job.
pub(super) fn lift(cx: &mut Context<'_>, job: &mut Node) {
    let cluster_volumes = job.at("volumes").children().filter(|volume| volume.at("managed").is(true)).count();
    for field in FIELDS {
        let found =
            Vec::from_iter(job.each_mut("volumes").into_iter().filter_map(|volume| volume.remove(field)));
        let Some(first) = found.first() else { continue };
        if let Some(other) = found.iter().find(|other| other.to_json() != first.to_json()) {
            let reason = format!(
                "differs from {}, but the volumes of a service are copied together: set it once",
                first.origin.key()
            );
            cx.report.error(other, reason);
        }
        if first.at("disabled").is(true) && found.len() < cluster_volumes {
            cx.report.error(
                first.at("disabled"),
                "would also exempt the other volumes of a service, which are copied together",
            );
        }
        for hook in HOOKS.iter().filter_map(|hook| first.get(hook)) {
            cx.report.error(hook, "a hook runs in one service: move it to x-quorate.backup of that service");
        }
        merge::deep(job.slot(field), first.clone());
    }
}

/// Replaces the keys of the project's secrets with their names in the cluster. Any other name stays as it is.
pub(super) fn name_secrets(cx: &Context<'_>, job: &mut Node) {
    let Some(backup) = job.entry_mut("backup") else { return };
    for (_, reference) in backup.entries_mut().filter(|(field, _)| BACKUP_SECRETS.contains(field)) {
        if let Some(name) = cx.model.find("secrets", reference.text()).get("name") {
            *reference = reference.with(name.text());
        }
    }
}
