//! Opens a target as soon as it is configured, so that a problem shows before a backup is due.

use std::{sync::Arc, time::Duration};

use futures::FutureExt as _;
use quorate_model::options::BackupOptions;
use quorate_orchestrator::volumes::{backups::checks, first_name};
use quorate_state::{
    State,
    pb::backup_report::Outcome,
    volume::{self, groups::Group, transfers},
};
use quorate_wire::{
    agent::{BackupCheck, backup_order::Action},
    common::TargetCheck,
    status::Reason,
};

use super::{is_new, names, report};
use crate::{
    leader::volumes::duty::Duty,
    relay::copies::{Progress, location},
};

/// The pause after a check has had no result.
const RETRY: Duration = Duration::from_secs(10);

pub(super) fn plan(
    duty: &Arc<Duty>,
    view: &State,
    namespace: &str,
    group: &Group<'_>,
    options: &BackupOptions,
) {
    let node = group.node().and_then(|name| volume::node(view, name));
    let node = node.filter(|node| volume::is_ready(view, node.name.as_str()));
    let due = checks::due(view, namespace, group, options, duty.moment().now);
    let Some((node, settings_hash)) = node.zip(due) else { return };
    // A first backup may be creating the repository.
    if transfers::active(view, namespace, first_name(group)).is_some() {
        return;
    }
    let node = node.name.to_string();
    let check = BackupCheck { may_be_missing: is_new(view, namespace, &location(&options.target, &node)) };
    let key = format!("check {namespace}/{}", first_name(group));
    let namespace = namespace.to_owned();
    let options = options.clone();
    let names = names(group);
    duty.spawn(key, move |duty| {
        async move {
            // Each check costs the node half a second of a core, so they take turns.
            let turn = duty.repository(&format!("check {node}")).write_owned().await;
            let progress = Progress::default();
            let work = duty.copies.backup(&node, (&namespace, &options), Action::Check(check), &progress);
            let checked = duty.watch(&[&node], &|_| true, work.boxed()).await;
            drop(turn);
            let blank = TargetCheck { settings_hash, ..TargetCheck::default() };
            let found = match checked {
                Ok(result) => TargetCheck { warning: result.warnings.join("; "), ..blank },
                Err(error) if error.reason == Reason::TransferFailed => {
                    TargetCheck { error: error.message, ..blank }
                }
                Err(_) => return duty.sleep(RETRY).await,
            };
            duty.propose(report(&namespace, names, Outcome::Checked(found))).await;
        }
        .boxed()
    });
}
